//! Stock producers and consumers of both versions, while access control changes.

use signpost_remoting::{Client, ClientOptions, response};
use signpost_testkit::requests;
use signpost_testkit::wait::until;

use crate::support::calls::ask;
use crate::support::cluster::Cluster;
use crate::support::security::signing_key;
use crate::support::stock::Version;
use crate::support::stock::clients::Clients;

/// The topic of all their messages.
pub(super) const TOPIC: &str = "orders";

/// Clients that do not sign, and send all the time.
pub(super) struct Traffic([Clients; 2]);

impl Traffic {
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let start = async |version, name| {
            let (servers, home) = (cluster.namesrv_addr(), cluster.directory(name));
            let mut clients = Clients::start_pair(version, &servers, TOPIC, name, &home).await;
            // A client that has no route yet tries one name server only, so that must not die now.
            clients.order(&["send", "4", name]).await;
            clients.begin(&["load", "20", "1"]).await;
            clients
        };
        Self(tokio::join!(start(Version::Five, "new"), start(Version::Four, "old")).into())
    }

    /// Ends them. No send has failed, and every message was received.
    pub(super) async fn end(mut self) {
        for clients in &mut self.0 {
            clients.order(&["halt"]).await;
            has_sent_and_received(clients).await;
        }
    }
}

/// Closes the cluster for anonymous readers. Clients that sign still find their routes.
pub(super) async fn signed_reads_pass_where_anonymous_ones_do_not(cluster: &Cluster) {
    let file = cluster.path("reader.key");
    let add = format!("add reader --role reader --mint signing-key --out {}", file.display());
    cluster.access(&add).await.ok();
    cluster.access("mode enforced --anonymous-reads off --force").await.ok();
    let anonymous = Client::new(ClientOptions::default());
    for server in cluster.name_servers() {
        until("an anonymous lookup is refused", || async {
            let code = ask(&anonymous, server, requests::route(TOPIC)).await?.code;
            if code == response::NO_PERMISSION { Ok(()) } else { Err(format!("code {code}")) }
        })
        .await;
    }
    let key = signing_key(&file);
    let work = async |version, name| {
        let (servers, home) = (cluster.namesrv_addr(), cluster.directory(name));
        let mut clients =
            Clients::start_signing_pair(version, &servers, TOPIC, (name, &key), &home).await;
        clients.order(&["send", "4", name]).await;
        has_sent_and_received(&clients).await;
    };
    tokio::join!(work(Version::Five, "new-signing"), work(Version::Four, "old-signing"));
}

async fn has_sent_and_received(clients: &Clients) {
    let heard = clients.heard();
    assert!(heard.failed.is_empty() && !heard.sent.is_empty(), "{:#?}", heard.failed);
    clients.receive_all_of(&[clients]).await;
}
