//! The checkers' own tests: correct histories pass, and several violations of each claim are caught.

mod access;
mod agreement;
mod answers;
mod convergence;
mod durability;
mod harmless;
mod leases;
mod linearizable;
mod messages;
mod order;
mod outcomes;
mod stock;
mod story;
mod whole;
