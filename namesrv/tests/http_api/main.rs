//! The HTTP API (docs/HTTP.md) of one replica, whose log does what each test says.
//!
//! | file | holds |
//! | --- | --- |
//! | `fixture` | the replica, and a caller that checks what every answer must carry |
//! | `description` | checks each request and answer of that caller against `api/openapi.json` |
//! | `openapi` | that the description is complete, and promises nothing that the server does not do |
//! | `writes` | registration, heartbeat, patch, unregister, permission, topics, KV |
//! | `reads` | routes and lists, their consistency and freshness; reads that wait for a change |
//! | `drains` | drained brokers |
//! | `outcomes` | calls that fail or have an unknown outcome |
//! | `hostile` | wrong, odd and oversized input; names that only RocketMQ's protocol allows |
//! | `operation` | members, leadership, alarms, probes, metrics |
//! | `trouble` | a lost quorum, a slow network |
//! | `roles` | who may make which call, for every call in every mode |
//! | `access` | tokens, revocation, secrets in wrong bodies, the way to enforced access control |
//! | `tls` | ports that speak TLS, and certificates |
//! | `client` | signpost-client calls this API |
//! | `serving` | a real listener: limits, keep-alive, shutdown |

mod access;
mod client;
mod description;
mod drains;
mod fixture;
mod hostile;
mod openapi;
mod operation;
mod outcomes;
mod reads;
mod roles;
mod serving;
mod tls;
mod trouble;
mod writes;
