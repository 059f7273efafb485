//! The cluster of `dev` and `demo`: three replicas of the name service and some brokers on loopback, as child
//! processes of this executable. Starting and stopping them is [`signpost_local`]'s.
//!
//! | module | holds |
//! | --- | --- |
//! | [`plan`] | who listens where, and with which options each is started |
//! | [`cluster`] | the processes together |
//! | [`data_dir`] | their directory, and that of a chaos run |
//! | [`security`] | their certificates and credentials, if the cluster is to have access control |

pub(crate) mod cluster;
pub(crate) mod data_dir;
pub(crate) mod plan;
pub(crate) mod security;

pub(crate) const REPLICAS: [u64; 3] = [1, 2, 3];
pub(crate) const BROKERS: [&str; 2] = ["broker-a", "broker-b"];
