//! A stock broker with so many topics that its registration takes megabytes.

use std::net::SocketAddr;
use std::time::Duration;

use signpost_local::Error;
use signpost_local::http::Tcp;
use signpost_raft::machine::NodeId;
use signpost_remoting::namesrv::BrokerIdentityHeader;
use signpost_remoting::{RemotingCommand, request};
use tokio::net::TcpListener;
use tokio::time::Instant;

use super::client::{Client, ClientSettings, Workers};
use super::remoting::RemotingConnection;
use super::stock::registration;
use crate::checks::harmless::READS_JUDGED_FROM_BYTES;

const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The length of each topic's name, and how many bytes it takes in a registration.
const TOPIC_CHARS: usize = 100;
const TOPIC_BYTES: u64 = 350;
/// Clients of other kinds have lower numbers, or those of a storm.
const FIRST_READER: u64 = 1_900_000;
const READERS: u64 = 3;

/// Starts clients that only read. They show whether reads go on while a broker with so many bytes comes and goes.
pub(crate) fn start_readers(clients: &ClientSettings, number: u64, bytes: u64) -> Workers {
    let mut readers = Workers::start(0, number, clients);
    let count = if bytes >= READS_JUDGED_FROM_BYTES { READERS } else { 0 };
    for id in (0..count).map(|reader| FIRST_READER + number * READERS + reader) {
        let reader = Client::new(id, number, clients.clone());
        readers.tasks.spawn(reader.keep_reading(readers.stop.clone()));
    }
    readers
}

/// Registers one broker, which serves at this address, with some `bytes` of topics at one of the replicas, and
/// takes it away again. The `number` distinguishes it from others. Returns what came of it, in words.
pub(crate) async fn register(
    clients: &ClientSettings,
    number: u64,
    serves_at: SocketAddr,
    replicas: &[(NodeId, SocketAddr)],
    bytes: u64,
    within: Duration,
) -> Result<String, Error> {
    let at = usize::try_from(number).unwrap_or(0) % replicas.len().max(1);
    let (_, replica) = replicas.get(at).ok_or_else(|| Error::new("there are no replicas"))?;
    let key = clients.names.broker(format!("large-{number}"));
    // Whoever wants to know whether it is there finds it.
    let _listener = TcpListener::bind(serves_at).await?;
    let topics = (0..(bytes / TOPIC_BYTES).max(1)).map(|topic| {
        let name = format!("{}-{topic}-", key.name);
        format!("{name:x<TOPIC_CHARS$}")
    });
    let topics: Vec<String> = topics.collect();
    let mut register = registration(&key, serves_at, &topics);
    clients.proof.sign(&mut register);
    let mebibytes = register.body.len() as f64 / f64::from(1 << 20);
    let wire = RemotingConnection::connect(&Tcp, &replica.to_string(), DIAL_TIMEOUT).await;
    let mut wire = wire.map_err(Error::new)?;
    let begun = Instant::now();
    wire.ask(register, within).await.map_err(Error::new)?;
    let took = begun.elapsed().as_secs_f64();
    let leave = BrokerIdentityHeader {
        broker_name: key.name,
        broker_addr: serves_at.to_string(),
        cluster_name: key.cluster,
        broker_id: key.id,
    };
    let mut leave = RemotingCommand::request(request::UNREGISTER_BROKER).with_ext(leave.to_ext());
    clients.proof.sign(&mut leave);
    wire.ask(leave, within).await.map_err(Error::new)?;
    let count = topics.len();
    Ok(format!("{count} topics in {mebibytes:.1} MiB, registered after {took:.1} s"))
}
