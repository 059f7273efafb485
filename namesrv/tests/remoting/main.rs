//! RocketMQ's protocol over connections on loopback, served by a replica with a fake log.
//!
//! | file | shows |
//! | --- | --- |
//! | `replica` | the replica, and a client that checks what every answer must be |
//! | `brokers` | 103, 322 |
//! | `routes` | 105: forms, zones, acting masters, order configuration; equality with HTTP |
//! | `lists` | 106, 206, 224, 304, 311 to 313, 901; the address server |
//! | `kv` | 100, 101, 102, 219 |
//! | `admin` | 205, 216, 217, 318, 319, 327 |
//! | `protocol` | unknown codes, bounds, the header of a load balancer, nonsense under every code |
//! | `freshness` | fallback to local reads; writes that wait for a leader |
//! | `opening` | no connections before the replica has data, and after it is removed |
//! | `notices` | 905, which is sent to brokers |
//! | `metrics` | counters, and what a request leaves in the log |

mod admin;
mod brokers;
mod freshness;
mod kv;
mod lists;
mod metrics;
mod notices;
mod opening;
mod protocol;
mod replica;
mod routes;
