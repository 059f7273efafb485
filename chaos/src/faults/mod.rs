//! What goes wrong in a run.
//!
//! | module | holds |
//! | --- | --- |
//! | [`kind`] | the kinds of faults, and their names on the command line |
//! | `schedule` | which fault when, from the seed alone (pure) |
//! | `testbed` | the cluster and everything around it that faults act upon |
//! | `lanes`, `active` | makes the faults of each lane, one after the other; the fault that goes on |
//! | `processes`, `links`, `disks`, `logs`, `members`, `brokers`, `access` | the faults, by what they affect: how each begins and ends |
//! | [`record`] | which fault affected which replicas, and when |

mod access;
mod active;
mod brokers;
mod disks;
pub mod kind;
pub(crate) mod lanes;
mod links;
mod logs;
pub(crate) mod members;
mod processes;
pub mod record;
pub(crate) mod schedule;
pub(crate) mod testbed;
