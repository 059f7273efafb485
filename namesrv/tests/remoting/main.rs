//! RocketMQ's protocol over connections on loopback, served by a replica with a fake log.
//!
//! | file | shows |
//! | --- | --- |
//! | `replica` | the replica, and a client that checks what every answer must be |
//! | `brokers` | registrations, and queries of the data version |
//! | `routes` | routes: forms, zones, acting masters, order configuration; equality with HTTP |
//! | `lists` | lists of brokers and topics; the address server |
//! | `kv` | the KV configuration |
//! | `admin` | changes of topics and write permissions; the settings |
//! | `protocol` | unknown codes, bounds, the header of a load balancer, nonsense under every code but the controller's |
//! | `freshness` | fallback to local reads; writes that wait for a leader |
//! | `opening` | no connections before the replica has data, and after it is removed |
//! | `notices` | the notice to brokers that the smallest id in their group has changed |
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
