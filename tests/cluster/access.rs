//! Access control and TLS on real processes. Who may do what is decided by tables that every replica has, so these
//! tests ask all replicas, and look at the tables afterwards.
//!
//! | file | shows |
//! | --- | --- |
//! | `modes` | access control is switched on and off under load, and only callers without a credential notice |
//! | `credentials` | `observe` lists what `enforced` refuses; revocation; no lockout; `chaos --observe` with credentials |
//! | `to_tls` | a cluster goes from plain text to TLS only, replica by replica |
//! | `bad_input` | unfinished handshakes, expired certificates, files that cannot be used or do not fit |

mod bad_input;
mod credentials;
mod modes;
mod to_tls;

use signpost_client::Client;
use signpost_client::types::{AccessMode, PutAccessMode};

use crate::support::cluster::{Cluster, Settings};
use crate::support::security::Certificates;

/// The owner of the administrator's certificate.
const OPS: &str = "client ops";

/// A cluster with certificates, and the client of an administrator who shows one.
async fn administered(settings: Settings) -> (Certificates, Cluster, Client) {
    let certificates = Certificates::create().await;
    let cluster = Cluster::upgraded(settings.certified(&certificates)).await;
    cluster.access("add ops --role admin --certificate-name ops.client.signpost").await.ok();
    let ops = cluster.encrypted_client(&certificates.issue(OPS).await);
    (certificates, cluster, ops)
}

/// Sets the mode, and returns the log index at which it takes effect.
async fn set_mode(by: &Client, mode: AccessMode, force: bool) -> Result<u64, String> {
    let set = PutAccessMode { mode, force, ..PutAccessMode::default() };
    Ok(by.set_access_mode(&set).await.map_err(|error| error.to_string())?.value.index)
}
