//! `signpost health`, at replicas whose ports speak TLS alone.

use crate::support::cluster::{Cluster, Settings};
use crate::support::patient::until;
use crate::support::program::{Ended, signpost};
use crate::support::security::Certificates;

#[tokio::test]
async fn it_tells_live_from_ready_from_a_quorum_without_a_certificate() {
    let certificates = Certificates::create().await;
    let cluster =
        Cluster::prepare(Settings::calm().certified(&certificates).option("http-tls", "tls")).await;
    // As in a container: the variable that tells the replica where to listen.
    let listens = format!("0.0.0.0:{}", cluster.http(1).port());
    let health = async |words: &str| {
        signpost(&format!("health {words}"), &[("SIGNPOST_HTTP_ADDR", &listens)]).await
    };
    let until_it = async |words: &str, code: i32, says: &str| {
        until(&format!("`health {words}` says {says}"), || async {
            let ended: Ended = health(words).await;
            if ended.code == code && ended.stdout.contains(says) { Ok(()) } else { Err(ended) }
        })
        .await;
    };
    until_it("live", 1, &format!("not live\n  {} does not answer", cluster.http(1))).await;

    cluster.launch(1);
    until_it("live", 0, "live\n").await;
    until_it("", 1, "not ready\n  it has no data yet").await;

    cluster.start_all().await;
    until_it("quorum", 0, "ready with a quorum\n").await;
    until_it("-o json", 0, r#"{"ok":true,"#).await;
    assert_eq!(cluster.get(1, "/v1/cluster").await.status, 403, "the port speaks TLS alone");
    until_it(&format!("--http-addr {}", cluster.remoting(1)), 1, "check --http-addr").await;

    cluster.kill(2);
    cluster.kill(3);
    until_it("quorum --timeout 300ms", 1, "not ready with a quorum\n").await;
    until_it("ready", 0, "ready\n").await;
}
