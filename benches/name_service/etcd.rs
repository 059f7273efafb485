//! Three processes of etcd (Debian package etcd-server), with its defaults, for comparison.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use h2::client::SendRequest;
use hyper::{HeaderMap, Method, StatusCode};
use itertools::Itertools as _;
use serde_json::json;
use signpost_local::cluster::START_TIMEOUT;
use signpost_local::http::{self, Request};
use signpost_local::ports::Ports;
use signpost_local::process::Process;
use signpost_local::retry;
use signpost_testkit::report;
use tempfile::TempDir;

use crate::Result;
use crate::load::{ClientConnection, connect};
use crate::server::attached;
use crate::support::settings::MEASURED_DISK;

/// A cluster of three; its processes die with it.
pub(crate) struct Etcd {
    members: Vec<(SocketAddr, Process)>,
    _dir: TempDir,
    _ports: Ports,
}

impl Etcd {
    /// Starts three members on the same file system as the replicas, and waits for a leader. Returns `None` if the
    /// program is not installed.
    pub(crate) async fn start(program: &Path) -> Result<Option<Self>> {
        if Command::new(program).arg("--version").output().is_err() {
            report::figure("etcd", "SKIPPED, no such program: apt-get install etcd-server");
            return Ok(None);
        }
        let (mut ports, dir) = (Ports::default(), tempfile::tempdir_in(MEASURED_DISK)?);
        let mut places = Vec::new();
        for n in 1..=3 {
            places.push((n, ports.take()?, ports.take()?));
        }
        let initial = places.iter().map(|(n, _, peer)| format!("n{n}=http://{peer}")).join(",");
        let mut members = Vec::new();
        for (n, client, peer) in places {
            let (client_url, peer_url) = (format!("http://{client}"), format!("http://{peer}"));
            let mut command = attached(program);
            command
                .args(["--name", &format!("n{n}"), "--initial-cluster", &initial])
                .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
                .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url])
                .args(["--logger", "zap", "--log-level", "warn", "--data-dir"])
                .arg(dir.path().join(format!("n{n}")));
            let log = dir.path().join(format!("n{n}.log"));
            members.push((client, Process::start("etcd", command, &log)?));
        }
        let etcd = Self { members, _dir: dir, _ports: ports };
        etcd.leader().await?;
        Ok(Some(etcd))
    }

    pub(crate) async fn leader(&self) -> Result<SocketAddr> {
        retry(START_TIMEOUT, Duration::from_millis(20), || async {
            for (address, _) in &self.members {
                let request = Request::new(Method::POST, "/v3/maintenance/status", Some(json!({})));
                let status = http::send(*address, &request, START_TIMEOUT).await?.json();
                let (leader, own) = (&status["leader"], &status["header"]["member_id"]);
                if leader.is_string() && leader == own {
                    return Ok(*address);
                }
            }
            Err("no member leads".into())
        })
        .await
    }

    pub(crate) fn addresses(&self) -> Vec<SocketAddr> {
        self.members.iter().map(|(address, _)| *address).collect()
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.members.iter().map(|(_, process)| process.pid()).collect()
    }
}

/// One gRPC connection, for one kind of call. The messages are written by hand, so that the caller is as cheap as the one
/// it is compared with.
pub(crate) struct EtcdConnection {
    requests: SendRequest<Bytes>,
    uri: String,
}

impl EtcdConnection {
    /// Connects. The method is `Put` or `Range`, which reads linearizably.
    pub(crate) async fn open(address: SocketAddr, method: &str) -> Result<Self> {
        let (requests, connection) = h2::client::handshake(connect(address).await?).await?;
        // The task ends when its last request handle is dropped. A broken connection fails the next call.
        tokio::spawn(connection);
        Ok(Self { requests, uri: format!("http://{address}/etcdserverpb.KV/{method}") })
    }
}

impl ClientConnection for EtcdConnection {
    async fn call(&mut self, message: Bytes) -> Result<()> {
        let request = hyper::Request::post(&self.uri)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        self.requests = self.requests.clone().ready().await?;
        let (response, mut body) = self.requests.send_request(request, false)?;
        body.send_data(message, true)?;
        let response = response.await?;
        let status = response.status();
        let early = grpc_status(response.headers());
        let mut answer = response.into_body();
        while let Some(chunk) = answer.data().await {
            answer.flow_control().release_capacity(chunk?.len())?;
        }
        let trailers = answer.trailers().await?;
        let grpc = trailers.as_ref().and_then(grpc_status).or(early);
        match (status, grpc.as_deref()) {
            (StatusCode::OK, Some("0")) => Ok(()),
            _ => Err(format!("status {status}, gRPC status {grpc:?}").into()),
        }
    }
}

fn grpc_status(headers: &HeaderMap) -> Option<String> {
    Some(headers.get("grpc-status")?.to_str().ok()?.to_owned())
}

/// A gRPC frame around a protobuf message with the string fields 1, 2, …: `PutRequest { key = 1, value = 2 }`,
/// `RangeRequest { key = 1 }`.
pub(crate) fn message(texts: &[&str]) -> Bytes {
    let mut message = BytesMut::new();
    for (text, number) in texts.iter().zip(1_u8..) {
        // The field number, and wire type 2 (length-delimited).
        message.put_u8(number << 3 | 2);
        put_varint(&mut message, text.len());
        message.put_slice(text.as_bytes());
    }
    let mut frame = BytesMut::with_capacity(5 + message.len());
    frame.put_u8(0);
    frame.put_u32(u32::try_from(message.len()).unwrap_or(u32::MAX));
    frame.put_slice(&message);
    frame.freeze()
}

fn put_varint(to: &mut BytesMut, mut number: usize) {
    while number >= 0x80 {
        to.put_u8((number & 0x7f) as u8 | 0x80);
        number >>= 7;
    }
    to.put_u8(number as u8);
}
