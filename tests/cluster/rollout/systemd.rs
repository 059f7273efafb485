//! What services tell systemd (`Type=notify`). A socket of the test stands in for systemd's.

use std::cell::RefCell;
use std::os::unix::net::UnixDatagram;

use crate::support::cluster::{Cluster, Settings};
use crate::support::patient::until;

const READY: &str = "READY=1";

/// The socket of one start, and all lines that have arrived there.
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

    fn lines(&self) -> Vec<String> {
        let mut message = [0; 4096];
        while let Ok(length) = self.socket.recv(&mut message) {
            let text = String::from_utf8_lossy(&message[..length]);
            self.lines.borrow_mut().extend(text.lines().map(str::to_owned));
        }
        self.lines.borrow().clone()
    }

    /// Waits for a line with these words, and returns the line before it.
    async fn until_told(&self, words: &str) -> String {
        until(&format!("systemd is told {words}"), || async {
            let lines = self.lines();
            match lines.iter().position(|line| line.contains(words)) {
                Some(at) => Ok(lines[..at].last().cloned().unwrap_or_default()),
                None => Err(lines),
            }
        })
        .await
    }
}

#[tokio::test]
async fn no_start_waits_for_another_machine_and_a_restart_ends_when_the_replica_serves() {
    let cluster = Cluster::prepare(Settings::calm()).await;
    // As an operator does who goes from one machine to the next.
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
    let client = cluster.client();
    until("a write", || client.put_kv("test", "missed", "yes", None)).await;
    let again = NotifySocket::launch(&cluster, 3, "again");
    assert_eq!(again.until_told(READY).await, "STATUS=ready");
    cluster.get(3, "/v1/kv/test/missed?consistency=local").await.ok();

    // Without a quorum it serves what it has.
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
