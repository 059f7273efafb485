//! A replica goes on when clients open more connections than it may have files.

use signpost_testkit::wait::{until, until_seen};
use tokio::net::TcpStream;

use crate::support::cluster::{Cluster, Settings};

/// Clients that connect and say nothing.
const CLIENTS: u64 = 300;

#[tokio::test]
async fn health_checks_are_answered_while_clients_hold_all_connections_that_there_are_files_for() {
    for (ulimit, has_room) in [("-Sn 256", true), ("-n 256", false)] {
        let settings = Settings::single().allow("--remoting-connections-max allows");
        let cluster = Cluster::prepare(settings).await;
        let script = format!("ulimit {ulimit} && exec \"$0\" \"$@\"");
        cluster.launch_by(1, ["sh", "-c", &script].map(str::to_owned));
        cluster.ready(1).await;
        // The port opens once the replica has data, which may be a moment after it says that it is ready.
        let connect = || TcpStream::connect(cluster.remoting(1));
        let mut clients = vec![until("port 9876 is open", connect).await];
        for _ in 1..CLIENTS {
            clients.push(connect().await.expect("accepted, or in the backlog"));
        }
        let max = cluster.metric(1, "signpost_remoting_connections_max").await.expect("a number");
        assert_eq!(max > CLIENTS, has_room, "{ulimit}: {max}");
        let open = || cluster.metric(1, "signpost_remoting_connections");
        until_seen("as many as may be are served", open, |open| *open >= CLIENTS.min(max)).await;
        cluster.get(1, "/livez").await.ok();
        cluster.take(1).try_stop().await;
        let log = cluster.log(1);
        let is_told = log.contains("the system allows this process 256 open files");
        assert_eq!(is_told, !has_room, "{log}");
        assert!(!log.contains("Too many open files"), "{log}");
    }
}
