//! Servers in processes of their own, to be measured beside the replicas, and a crowd of waiting clients.

use std::ffi::OsStr;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName};
use axum::response::Response;
use axum::routing::get;
use axum::serve::ListenerExt as _;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use signpost_local::cluster::START_TIMEOUT;
use signpost_local::ports::Ports;
use signpost_local::process::Process;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Result;
use crate::http::{Answer, Connection, number_in, request};
use crate::support::stock::Version;

/// A running server; its process dies with it.
pub(crate) struct Server {
    pub(crate) address: SocketAddr,
    pub(crate) pid: u32,
    _process: Process,
    _dir: TempDir,
    _ports: Ports,
}

impl Server {
    /// Starts what `command` makes for an address and a directory, and waits until it logs `ready`.
    async fn start(
        name: &str,
        ready: &str,
        command: impl FnOnce(SocketAddr, &Path) -> Result<Command>,
    ) -> Result<Self> {
        let (mut ports, dir) = (Ports::default(), tempfile::tempdir()?);
        let address = ports.take()?;
        let command = command(address, dir.path())?;
        let mut process = Process::start(name, command, &dir.path().join("log"))?;
        process.until_logged(ready, START_TIMEOUT).await?;
        Ok(Self { address, pid: process.pid(), _process: process, _dir: dir, _ports: ports })
    }
}

/// A command whose process ends with the thread that starts it, also when the benchmark is killed.
pub(crate) fn attached(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    command
}

/// Starts a stock name server with a heap of 512 MB.
pub(crate) async fn stock() -> Result<Server> {
    let class_path = Version::Five.class_path().await;
    let started = Server::start("stock", "boot success", |address, dir| {
        let config = dir.join("namesrv.conf");
        fs::write(&config, format!("listenPort={}\n", address.port()))?;
        let mut command = attached("java");
        command
            .args(["-Xms512m", "-Xmx512m", &format!("-Duser.home={}", dir.display())])
            .args(["-cp", class_path, "org.apache.rocketmq.namesrv.NamesrvStartup", "-c"])
            .arg(&config)
            .env("ROCKETMQ_HOME", dir);
        Ok(command)
    });
    started.await
}

/// A job that this program runs in a child process, so that its CPU time is separate from that of the measuring process.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Job {
    /// A bare axum handler that returns fixed bytes: the least that a route read could cost.
    Bare { headers: Vec<String>, body: String },
    /// A plain TCP server that gives this answer to each request of this length: as quick as a lookup could be at best.
    Echo { request_bytes: usize, answer: Vec<u8> },
    /// Clients that wait for a topic to change, again after each change. They may not all wait yet when the job has started.
    Crowd { at: SocketAddr, topic: String, clients: usize },
}

/// What a job prints when it has started.
const STARTED: &str = "the job has started";

impl Job {
    /// Starts a child process that runs this job.
    pub(crate) async fn start(self) -> Result<Server> {
        let started = Server::start("job", STARTED, |address, _| {
            let mut command = attached(std::env::current_exe()?);
            command.args(["job", &address.to_string(), &serde_json::to_string(&self)?]);
            Ok(command)
        });
        started.await
    }

    /// Does the job in the child process.
    pub(crate) async fn run(listen: SocketAddr, json: &str) -> Result<()> {
        match serde_json::from_str(json)? {
            Self::Bare { headers, body } => serve_bare(listen, &headers, body.into()).await,
            Self::Echo { request_bytes, answer } => serve_echo(listen, request_bytes, answer).await,
            Self::Crowd { at, topic, clients } => wait_as_crowd(at, topic, clients).await,
        }
    }
}

/// What a handler returns beside the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Headers {
    ContentType,
    /// Every header of the replica's answer, so that the bytes on the wire are the same.
    All,
}

/// Starts a handler that returns the same as `answer`, in a process of its own.
pub(crate) async fn bare(answer: &Answer<'_>, headers: Headers) -> Result<Server> {
    let wanted = |line: &&str| {
        let name = line.split(':').next().unwrap_or_default().to_ascii_lowercase();
        match headers {
            Headers::ContentType => name == "content-type",
            // The server adds these by itself.
            Headers::All => !["date", "content-length"].contains(&&*name),
        }
    };
    let lines = str::from_utf8(answer.head)?.lines().skip(1).filter(wanted).map(str::to_owned);
    Job::Bare { headers: lines.collect(), body: str::from_utf8(answer.body)?.into() }.start().await
}

async fn serve_bare(listen: SocketAddr, header_lines: &[String], body: Bytes) -> Result<()> {
    let mut headers = HeaderMap::new();
    for line in header_lines {
        let (name, value) = line.split_once(':').ok_or("a header without a colon")?;
        headers.insert(name.parse::<HeaderName>()?, value.trim().parse()?);
    }
    let listener = TcpListener::bind(listen).await?.tap_io(|stream| {
        // A connection that refuses the option is about to fail by itself.
        let _ = stream.set_nodelay(true);
    });
    let answer = move || {
        let mut response = Response::new(Body::from(body.clone()));
        *response.headers_mut() = headers.clone();
        std::future::ready(response)
    };
    println!("{STARTED}");
    axum::serve(listener, Router::new().route("/v1/routes/{topic}", get(answer))).await?;
    Ok(())
}

const READ_BYTES: usize = 64 * 1024;

async fn serve_echo(listen: SocketAddr, request_bytes: usize, answer: Vec<u8>) -> Result<()> {
    let listener = TcpListener::bind(listen).await?;
    println!("{STARTED}");
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        // A caller that goes away ends its echo, and nothing else.
        tokio::spawn(reply(stream, request_bytes, answer.clone()));
    }
}

async fn reply(mut stream: TcpStream, request_bytes: usize, answer: Vec<u8>) -> Result<()> {
    let mut read = vec![0; READ_BYTES];
    let mut pending_bytes = 0;
    let mut answers = Vec::new();
    loop {
        match stream.read(&mut read).await? {
            0 => return Ok(()),
            bytes => pending_bytes += bytes,
        }
        let count = pending_bytes / request_bytes;
        pending_bytes %= request_bytes;
        let wanted = count * answer.len();
        while answers.len() < wanted {
            answers.extend_from_slice(&answer);
        }
        stream.write_all(&answers[..wanted]).await?;
    }
}

/// How long each client of a crowd waits before it asks again.
const WAIT: &str = "60s";
/// The pause between the starts of two clients of a crowd.
const PACE: Duration = Duration::from_micros(200);

async fn wait_as_crowd(at: SocketAddr, topic: String, clients: usize) -> Result<()> {
    let mut waiting = JoinSet::new();
    for _ in 0..clients {
        waiting.spawn(wait_for(at, topic.clone()));
        sleep(PACE).await;
    }
    println!("{STARTED}");
    while let Some(ended) = waiting.join_next().await {
        ended??;
    }
    Ok(())
}

async fn wait_for(at: SocketAddr, topic: String) -> Result<()> {
    let mut connection = Connection::open(at).await?;
    let mut seen = 0;
    loop {
        let path = format!("/v1/routes/{topic}?consistency=local&index={seen}&wait={WAIT}");
        let answer = connection.ask(&request("GET", &path, &[])).await?;
        seen = number_in(answer.head, "signpost-index:")?;
    }
}
