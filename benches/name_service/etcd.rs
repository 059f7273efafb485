//! Three processes of etcd (Debian package etcd-server), with its defaults, for comparison.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use hyper::Method;
use serde_json::json;
use signpost_local::cluster::START_TIMEOUT;
use signpost_local::http::{self, Request};
use signpost_local::ports::Ports;
use signpost_local::process::Process;
use signpost_local::retry;
use signpost_testkit::report;
use tempfile::TempDir;

use crate::Result;

/// A cluster of three; its processes die with it.
pub(crate) struct Etcd {
    members: Vec<(SocketAddr, Process)>,
    _dir: TempDir,
    _ports: Ports,
}

impl Etcd {
    /// Three members with a leader, on the same file system as the replicas; None when the program
    /// is not there.
    pub(crate) async fn start(program: &Path) -> Result<Option<Self>> {
        if Command::new(program).arg("--version").output().is_err() {
            report::figure("etcd", "SKIPPED, no such program: apt-get install etcd-server");
            return Ok(None);
        }
        let (mut ports, dir) = (Ports::default(), tempfile::tempdir()?);
        let mut places = Vec::new();
        for n in 1..=3 {
            places.push((n, ports.take()?, ports.take()?));
        }
        let initial = places.iter().map(|(n, _, peer)| format!("n{n}=http://{peer}"));
        let initial = initial.collect::<Vec<_>>().join(",");
        let mut members = Vec::new();
        for (n, client, peer) in places {
            let (client_url, peer_url) = (format!("http://{client}"), format!("http://{peer}"));
            let mut command = Command::new(program);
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
