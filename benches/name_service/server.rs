//! Servers in processes of their own, to be measured beside the replicas, and a crowd of waiting clients.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::serve::ListenerExt as _;
use bytes::Bytes;
use clap::Args;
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

/// Starts a stock name server with a heap of 512 MB. Returns none when there is no folder of jars.
pub(crate) async fn stock(jars: &Path) -> Result<Option<Server>> {
    if !jars.is_dir() {
        return Ok(None);
    }
    let started = Server::start("stock", "boot success", |address, dir| {
        let config = dir.join("namesrv.conf");
        fs::write(&config, format!("listenPort={}\n", address.port()))?;
        let mut command = Command::new("java");
        command
            .args(["-Xms512m", "-Xmx512m", &format!("-Duser.home={}", dir.display())])
            .args(["-cp", &format!("{}/*", jars.display())])
            .args(["org.apache.rocketmq.namesrv.NamesrvStartup", "-c"])
            .arg(&config)
            .env("ROCKETMQ_HOME", dir);
        Ok(command)
    });
    started.await.map(Some)
}

/// A bare axum handler that returns fixed bytes: as much as a route read could cost at best.
#[derive(Debug, Args)]
pub(crate) struct BareArgs {
    /// Where to serve
    #[arg(long)]
    listen: SocketAddr,
    /// What to answer
    #[arg(long)]
    body: String,
    /// A header to answer with
    #[arg(long)]
    header: Vec<String>,
}

/// What a handler returns beside the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Headers {
    /// Its content type.
    ContentType,
    /// Every header of the answer that it stands beside: the same bytes on the wire.
    All,
}

/// Starts a handler that returns the same as `answer`, in a process of its own.
pub(crate) async fn bare(answer: &Answer<'_>, headers: Headers) -> Result<Server> {
    Server::start("bare", "serving", |address, _| {
        let wanted = |line: &&str| {
            let name = line.split(':').next().unwrap_or_default().to_ascii_lowercase();
            match headers {
                Headers::ContentType => name == "content-type",
                // The server adds these by itself.
                Headers::All => !["date", "content-length"].contains(&&*name),
            }
        };
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["bare", "--listen", &address.to_string()]);
        command.args(["--body", str::from_utf8(answer.body)?]);
        let lines = str::from_utf8(answer.head)?.lines().skip(1);
        command.args(lines.filter(wanted).flat_map(|line| ["--header", line]));
        Ok(command)
    })
    .await
}

pub(crate) async fn serve_bare(options: BareArgs) -> Result<()> {
    let (body, mut headers) = (Bytes::from(options.body), HeaderMap::new());
    for line in &options.header {
        let (name, value) = line.split_once(':').ok_or("a header without a colon")?;
        headers.insert(name.parse::<HeaderName>()?, value.trim().parse()?);
    }
    let listener = TcpListener::bind(options.listen).await?;
    let listener = listener.tap_io(|stream| {
        // A connection that refuses the option is about to fail by itself.
        let _ = stream.set_nodelay(true);
    });
    let answer = move || {
        let (body, headers) = (body.clone(), headers.clone());
        async move {
            let mut response = Response::new(Body::from(body));
            *response.headers_mut() = headers;
            response.into_response()
        }
    };
    println!("serving");
    axum::serve(listener, Router::new().route("/v1/routes/{topic}", get(answer))).await?;
    Ok(())
}

const READ_BYTES: usize = 64 * 1024;

/// A plain TCP server that answers so many bytes with so many others: as quick as a lookup could be at best.
#[derive(Debug, Args)]
pub(crate) struct EchoArgs {
    /// Where to serve
    #[arg(long)]
    listen: SocketAddr,
    /// Bytes of a request
    #[arg(long)]
    request_bytes: usize,
    /// What to answer to each
    #[arg(long)]
    answer: PathBuf,
}

/// Starts an echo that gives this answer to each request of this length, in a process of its own.
pub(crate) async fn echo(request_bytes: usize, answer: &[u8]) -> Result<Server> {
    Server::start("echo", "serving", |address, dir| {
        let path = dir.join("answer");
        fs::write(&path, answer)?;
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["echo", "--listen", &address.to_string()]);
        command.args(["--request-bytes", &request_bytes.to_string()]).arg("--answer").arg(&path);
        Ok(command)
    })
    .await
}

pub(crate) async fn serve_echo(options: EchoArgs) -> Result<()> {
    let answer = fs::read(&options.answer)?;
    let listener = TcpListener::bind(options.listen).await?;
    println!("serving");
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let answer = answer.clone();
        // A caller that goes away ends its echo, and nothing else.
        tokio::spawn(async move { reply(stream, options.request_bytes, &answer).await.ok() });
    }
}

async fn reply(mut stream: TcpStream, request_bytes: usize, answer: &[u8]) -> std::io::Result<()> {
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
            answers.extend_from_slice(answer);
        }
        stream.write_all(&answers[..wanted]).await?;
    }
}

/// How long each client of a crowd waits before it asks again.
const WAIT: &str = "60s";
/// Between the beginnings of two of them.
const PACE: Duration = Duration::from_micros(200);

/// Thousands of clients that wait for a topic to change, in a process of their own, so that their work is not taken
/// for that of whoever measures.
#[derive(Debug, Args)]
pub(crate) struct CrowdArgs {
    /// Whom to ask
    #[arg(long)]
    at: SocketAddr,
    /// Wait for this topic
    #[arg(long)]
    topic: String,
    /// How many wait
    #[arg(long)]
    clients: usize,
}

/// Starts so many clients that wait for a topic, again after each change. They may not all wait yet, and leave when the
/// process is dropped.
pub(crate) async fn crowd(at: SocketAddr, topic: &str, clients: usize) -> Result<Server> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["crowd", "--at", &at.to_string(), "--topic", topic]);
    command.args(["--clients", &clients.to_string()]);
    Server::start("crowd", "all have come", |_, _| Ok(command)).await
}

pub(crate) async fn wait_as_crowd(CrowdArgs { at, topic, clients }: CrowdArgs) -> Result<()> {
    let mut waiting = JoinSet::new();
    for _ in 0..clients {
        waiting.spawn(wait_for(at, topic.clone()));
        sleep(PACE).await;
    }
    println!("all have come");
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
