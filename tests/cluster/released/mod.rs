//! What the first release (1d7afd9) has offered and stored must work with every later one.

mod data;
mod libraries;
mod options;
