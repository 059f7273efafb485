//! Route reads over HTTP. Caller and server share the machine in every lane alike.

use std::net::SocketAddr;

use bytes::Bytes;
use clap::Args;
use signpost_testkit::report;

use crate::cluster::{self, BesideArgs};
use crate::http::{Connection, request};
use crate::load::{Lane, RoundsArgs, compare, open_callers};
use crate::server::{self, Headers};
use crate::{Result, fixture};

#[derive(Debug, Args)]
pub(crate) struct ReadsArgs {
    /// Kept-alive connections
    #[arg(long, default_value = "64")]
    connections: usize,
    #[command(flatten)]
    rounds: RoundsArgs,
    #[command(flatten)]
    beside: BesideArgs,
}

impl ReadsArgs {
    /// A lane that reads from the server at `at`, whose process id is `pid`.
    async fn lane(&self, name: &str, at: SocketAddr, pid: u32, consistency: &str) -> Result<Lane> {
        let request = Bytes::from(read(consistency));
        let open = async |_| Connection::open(at).await;
        let callers = open_callers(self.connections, open, move |_, _| request.clone()).await?;
        Ok(Lane::new(name, callers, &[pid]))
    }
}

/// Local reads at the leader beside a bare handler.
pub(crate) async fn local(options: &ReadsArgs) -> Result<()> {
    report::title(&format!(
        "reads-local: GET /v1/routes/T?consistency=local, {} connections; reads/s",
        options.connections
    ));
    let cluster = cluster::start(&[]).await;
    let (leader, _) = cluster.fill().await?;
    let address = cluster.http(leader);
    let mut connection = Connection::open(address).await?;
    let answer = connection.ask(&read("local")).await?;
    let (head, body) = (answer.head.len(), answer.body.len());
    report::figure("answer", format!("{head} bytes of headers, {body} of body"));
    let same_body = server::bare(&answer, Headers::ContentType).await?;
    let same_bytes = server::bare(&answer, Headers::All).await?;
    let others = options.beside.start(&[]).await;
    let mut lanes = vec![
        options.lane("signpost", address, cluster.pid(leader), "local").await?,
        options.lane("axum, same body", same_body.address, same_body.pid, "local").await?,
        options.lane("axum, same bytes", same_bytes.address, same_bytes.pid, "local").await?,
    ];
    for (name, other) in &others {
        let (leader, _) = other.fill().await?;
        lanes.push(options.lane(name, other.http(leader), other.pid(leader), "local").await?);
    }
    let rates = compare(options.rounds, lanes).await?.rates;
    rates.show_ratio("signpost ÷ axum with the same body", 0, 1);
    report::at_least("signpost ÷ axum with the same bytes", rates.ratio(0, 2), 0.9);
    for (at, (name, _)) in (3..).zip(&others) {
        rates.show_ratio(&format!("signpost ÷ {name}"), 0, at);
    }
    Ok(())
}

/// Linearizable reads on a follower beside local reads there.
pub(crate) async fn linearizable(options: &ReadsArgs) -> Result<()> {
    report::title(&format!(
        "reads-linearizable: the same route on a follower, {} connections; reads/s",
        options.connections
    ));
    let cluster = cluster::start(&[]).await;
    let (_, follower) = cluster.fill().await?;
    let (address, pid) = (cluster.http(follower), cluster.pid(follower));
    let others = options.beside.start(&[]).await;
    let mut lanes = vec![
        options.lane("linearizable", address, pid, "linearizable").await?,
        options.lane("local", address, pid, "local").await?,
    ];
    for (name, other) in &others {
        let (_, follower) = other.fill().await?;
        let (address, pid) = (other.http(follower), other.pid(follower));
        lanes.push(options.lane(name, address, pid, "linearizable").await?);
    }
    let rates = compare(options.rounds, lanes).await?.rates;
    report::at_least("linearizable ÷ local", rates.ratio(0, 1), 0.7);
    for (at, (name, _)) in (2..).zip(&others) {
        rates.show_ratio(&format!("linearizable ÷ those of {name}"), 0, at);
    }
    Ok(())
}

fn read(consistency: &str) -> Vec<u8> {
    request("GET", &fixture::route_path(0, consistency), &[])
}
