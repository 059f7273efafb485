//! How services tell that they are ready: to `signpost health`, and to systemd (`Type=notify`).

use std::cell::RefCell;
use std::os::unix::net::UnixDatagram;

use crate::support::cluster::{Cluster, Settings};
use crate::support::patient::{until, until_seen};
use crate::support::program::signpost;
use crate::support::security::Certificates;

const READY: &str = "READY=1";

/// Stands in for systemd's socket during one start, and keeps all lines that have arrived.
struct NotifySocket {
    socket: UnixDatagram,
    /// Words before a command that make it report here.
    launcher: [String; 2],
    lines: RefCell<Vec<String>>,
}

impl NotifySocket {
    fn open(cluster: &Cluster, name: &str) -> Self {
        let path = cluster.path(&format!("{name}.sock"));
        let socket = UnixDatagram::bind(&path).expect("a socket");
        socket.set_nonblocking(true).expect("a socket");
        let launcher = ["env".to_owned(), format!("NOTIFY_SOCKET={}", path.display())];
        Self { socket, launcher, lines: RefCell::default() }
    }

    /// Starts a replica that reports to a new socket.
    fn launch(cluster: &Cluster, id: u64, name: &str) -> Self {
        let socket = Self::open(cluster, name);
        cluster.launch_by(id, socket.launcher.clone());
        socket
    }

    /// Waits for a line with these words, and returns the line before it.
    async fn until_told(&self, words: &str) -> String {
        until(&format!("systemd is told {words}"), || async {
            let (mut lines, mut message) = (self.lines.borrow_mut(), [0; 4096]);
            while let Ok(length) = self.socket.recv(&mut message) {
                lines.extend(String::from_utf8_lossy(&message[..length]).lines().map(String::from));
            }
            match lines.iter().position(|line| line.contains(words)) {
                Some(at) => Ok(lines[..at].last().cloned().unwrap_or_default()),
                None => Err(lines.clone()),
            }
        })
        .await
    }
}

#[tokio::test]
async fn no_start_waits_for_another_machine_and_a_restart_ends_when_the_replica_serves() {
    let cluster = Cluster::prepare(Settings::calm()).await;
    // Start the replicas one by one, like an operator who goes from one machine to the next.
    let mut first = Vec::new();
    for id in cluster.ids() {
        let socket = NotifySocket::launch(&cluster, id, &format!("first-{id}"));
        socket.until_told(READY).await;
        if id < 3 {
            socket.until_told("replica 3 at").await;
        }
        first.push(socket);
    }
    for socket in &first {
        socket.until_told("STATUS=ready").await;
    }

    cluster.kill(3);
    cluster.put("missed", "yes").await;
    let again = NotifySocket::launch(&cluster, 3, "again");
    assert_eq!(again.until_told(READY).await, "STATUS=ready");
    cluster.get(3, "/v1/kv/test/missed?consistency=local").await.ok();

    // Without a quorum a replica is ready too, and serves local reads.
    cluster.kill_all();
    let alone = NotifySocket::launch(&cluster, 1, "alone");
    assert_eq!(alone.until_told(READY).await, "STATUS=ready");
    cluster.get(1, "/v1/topics?consistency=local").await.ok();
}

#[tokio::test]
async fn a_broker_is_started_when_it_listens_even_without_a_name_cluster() {
    let mut cluster = Cluster::prepare(Settings::calm()).await;
    let (address, socket) = (cluster.port(), NotifySocket::open(&cluster, "broker"));
    let _broker = cluster.start_broker_by(&socket.launcher, "a", address, &[]);
    assert_eq!(socket.until_told(READY).await, format!("STATUS=serving on {address}"));
    std::net::TcpStream::connect(address).expect("it listens");
}

#[tokio::test]
async fn a_broker_ends_although_a_thread_still_waits_for_systemd() {
    let mut cluster = Cluster::prepare(Settings::calm()).await;
    let (address, socket) = (cluster.port(), NotifySocket::open(&cluster, "broker"));
    let filler = UnixDatagram::unbound().expect("a socket");
    filler.set_nonblocking(true).expect("a socket");
    while filler.send_to(b"x", cluster.path("broker.sock")).is_ok() {}
    let mut broker = cluster.start_broker_by(&socket.launcher, "a", address, &[]);
    until("it listens", || tokio::net::TcpStream::connect(address)).await;
    broker.stop().await;
}

#[tokio::test]
async fn health_tells_live_from_ready_from_a_quorum_without_a_certificate() {
    let certificates = Certificates::create().await;
    let cluster =
        Cluster::prepare(Settings::calm().certified(&certificates).option("http-tls", "tls")).await;
    // As in a container: the variable that tells the replica where to listen.
    let listens = format!("0.0.0.0:{}", cluster.http(1).port());
    let variables = [("SIGNPOST_HTTP_ADDR", &*listens)];
    let until_it = async |words: &str, code: i32, says: &str| {
        let ask = async || Ok::<_, ()>(signpost(&format!("health {words}"), &variables).await);
        let what = format!("`health {words}` says {says}");
        until_seen(&what, ask, |ended| ended.code == code && ended.stdout.contains(says)).await;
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
