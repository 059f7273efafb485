//! `signpost migrate` on real processes. Replicas that are each a cluster of their own play the stock name servers: like
//! those, they know nothing of each other. The interop suite has the real ones.
//!
//! | file | shows |
//! | --- | --- |
//! | `check` | each step that the check asks for brings it nearer to its success; TLS and access control |
//! | `kv` | the KV configuration is copied whole or not at all, in both directions |
//! | `live` | a name server whose routes change, or that ends, while it is compared |

mod check;
mod kv;
mod live;

use std::net::SocketAddr;

use serde_json::Value;
use signpost_client::{Client, Options, ReadMode};
use signpost_testkit::wait::until;

use crate::support::cluster::Cluster;
use crate::support::process::Process;

const ORDER: &str = "ORDER_TOPIC_CONFIG";

/// For commands on a busy machine.
const PATIENT: &str = "--timeout 30s";

/// One of the name servers that the installation has had so far.
struct Old {
    address: SocketAddr,
    client: Client,
    process: Process,
}

impl Old {
    /// Starts it with further options, and waits until it serves.
    async fn start(cluster: &mut Cluster, name: &str, options: &str) -> Self {
        let [address, http, peer] = [(); 3].map(|()| cluster.port());
        let line = format!(
            "namesrv --node-id 1 --cluster-id {name} --data-dir {} --peers 1={peer} --peer-addr {peer} \
             --http-addr {http} --remoting-addr {address} --lease-ttl 1h {options}",
            cluster.path(name).display()
        );
        let process = Process::signpost(name, &line, &cluster.path(&format!("{name}.log")));
        let client = Client::new([http.to_string()], patient()).expect("an address");
        until("it leads", || client.clusters(ReadMode::Linearizable)).await;
        until("it serves stock programs", || tokio::net::TcpStream::connect(address)).await;
        Self { address, client, process }
    }
}

fn patient() -> Options {
    let patience = signpost_testkit::wait::PATIENCE;
    Options { call_timeout: patience, attempt_timeout: patience, ..Options::default() }
}

/// The exit code and the answer of `signpost migrate … -o json`.
async fn migrate(cluster: &Cluster, words: &str) -> (i32, Value) {
    let ended = cluster.signpost(&format!("migrate {words} {PATIENT} -o json")).await;
    let answer = serde_json::from_str(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"));
    (ended.code, answer)
}
