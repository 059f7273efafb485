//! Thousands of clients that wait for a topic to change, in a process of their own, so that their work is not taken
//! for that of whoever measures.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use signpost_local::cluster::START_TIMEOUT;
use signpost_local::process::Process;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Result;
use crate::http::{Connection, request};

/// How long each waits before it asks again.
const WAIT: &str = "60s";
/// Between the beginnings of two of them.
const PACE: Duration = Duration::from_micros(200);

/// Options of the process that waits.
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
pub(crate) async fn gather(
    at: SocketAddr,
    topic: &str,
    clients: usize,
    log: &Path,
) -> Result<Process> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["crowd", "--at", &at.to_string(), "--topic", topic]);
    command.args(["--clients", &clients.to_string()]);
    let mut process = Process::start("crowd", command, log)?;
    process.until_logged("all have come", START_TIMEOUT).await?;
    Ok(process)
}

pub(crate) async fn wait(options: CrowdArgs) -> Result<()> {
    let CrowdArgs { at, topic, clients } = options;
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
        seen = header(answer.head, "signpost-index").ok_or("an answer without an index")?;
    }
}

fn header(head: &[u8], wanted: &str) -> Option<u64> {
    std::str::from_utf8(head).ok()?.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        name.eq_ignore_ascii_case(wanted).then(|| value.trim().parse().ok())?
    })
}
