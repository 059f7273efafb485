//! Stock programs on a name cluster with access control. They are configured as their users would do it; nothing in them
//! is changed.
//!
//! | file | shows |
//! | --- | --- |
//! | `brokers` | 5.5.1 signs and 4.9.7 shows a certificate: each registers under its own name and under no other, from `open` to `enforced` and back; producers and consumers of both versions work meanwhile, with and without a signature |
//! | `tools` | `mqadmin` reads with the key that RocketMQ ships, writes with an administrator's, and is told what is wrong; the same over TLS, with and without certificates |

mod brokers;
mod tools;

use crate::support::cluster::{Cluster, Settings};
use crate::support::security::Certificates;
use crate::support::stock::start_cluster;

/// A name cluster whose replicas have certificates. `None` means that stock programs cannot run here, and the test is
/// skipped.
async fn start(settings: Settings) -> Option<(Cluster, Certificates)> {
    let certificates = Certificates::create().await;
    let cluster = start_cluster(settings.certified(&certificates)).await?;
    cluster.finish_upgrade().await;
    Some((cluster, certificates))
}

/// What turns on TLS in a stock program. It accepts any server then, and shows no certificate.
fn tls() -> Vec<String> {
    vec!["-Dtls.enable=true".to_owned()]
}
