//! Thousands of clients that wait for a topic to change, in a process of their own, so that their work is not taken
//! for that of whoever measures.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use clap::Args;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Result;
use crate::http::{Connection, number_in, request};
use crate::server::Server;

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
pub(crate) async fn gather(at: SocketAddr, topic: &str, clients: usize) -> Result<Server> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args(["crowd", "--at", &at.to_string(), "--topic", topic]);
    command.args(["--clients", &clients.to_string()]);
    Server::start("crowd", "all have come", |_, _| Ok(command)).await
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
        seen = number_in(answer.head, "signpost-index:")?;
    }
}
