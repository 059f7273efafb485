//! Stock brokers that register with three replicas, over connections in memory and a log in memory.

mod access;
mod closing;
mod dialled;
mod epochs;
mod load;
mod many_topics;
mod presence;
mod repeats;
mod scene;
