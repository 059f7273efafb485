//! Runs that judge messages: producers and consumers work on embedded brokers, while every process is struck on a
//! schedule of its own. The checkers are in [`crate::checks::messages`].
//!
//! | module | holds |
//! | --- | --- |
//! | [`events`] | what producers and consumers were told, and what the logs hold in the end |
//! | `processes` | replicas, brokers and consumers: start, kill, cut off |
//! | [`faults`] | which faults strike a process, and when |
//! | `clients` | the producers, and the readers of progress |
//! | [`consumer`] | the program of a consumer process, and its file of handled messages |
//! | `phases` | the run from its start to the last kill |
//! | [`judge`] | its verdict |

mod clients;
pub mod consumer;
pub mod events;
pub mod faults;
pub mod judge;
mod phases;
mod processes;

use signpost_local::Error;
use tokio_util::sync::CancellationToken;

use self::events::{Entry, Logs, Place, Record};
use self::faults::Struck;
use self::processes::Processes;
use crate::faults::kind::MessageRunKind;
use crate::scenario::{RunRequest, Scenario};
use crate::stored;

/// The topic of all messages.
const TOPIC: &str = "chaos-messages";
/// The group of the consumer processes.
const GROUP: &str = "chaos-members";

/// All that is known of a run that judges messages.
#[derive(Debug)]
pub struct MessageRun {
    /// What it is about.
    pub kind: MessageRunKind,
    /// Its duration, and how many processes it has.
    pub scenario: Scenario,
    /// The seed of its faults.
    pub seed: u64,
    /// How the network was made, and what that has left out.
    pub network: String,
    /// What producers and consumers were told, in order.
    pub history: Vec<Entry>,
    /// The faults that were injected, in order.
    pub(crate) faults: Vec<Struck>,
    /// What the brokers hold in the end.
    logs: Logs,
    /// Elections of masters, without the first one of each group.
    elections: u64,
    /// What was found while it ran.
    violations: Vec<String>,
}

/// Makes a run, and calls `told` with each fault as it begins.
///
/// # Errors
/// When the run could not be made. What it finds is no error.
pub async fn run(
    kind: MessageRunKind,
    request: RunRequest,
    told: fn(&Struck),
    stop: CancellationToken,
) -> Result<MessageRun, Error> {
    let processes = Processes::prepare(kind, &request).await?;
    let mut network = processes.cluster.network.name().to_owned();
    if kind == MessageRunKind::BrokerFailover && !processes.can_cut_brokers() {
        network += "; no broker was cut off, because that needs namespaces";
    }
    let mut run = MessageRun {
        kind,
        scenario: request.scenario,
        seed: request.seed,
        network,
        history: Vec::new(),
        faults: Vec::new(),
        logs: Logs::new(),
        elections: 0,
        violations: Vec::new(),
    };
    let played = phases::play(&processes, told, &stop, &mut run).await;
    processes.kill_all().await;
    played?;
    for (process, broker) in processes.brokers() {
        let messages = stored::messages(&processes.cluster.local, process, TOPIC).await?;
        let records = messages.iter().map(|one| Record {
            id: stored::id_of(one),
            place: Place::new(broker, one.queue_id.cast_unsigned(), one.queue_offset),
            position: one.physical_offset,
        });
        let members = run.logs.entry(broker.to_owned()).or_default();
        members.insert(process.to_owned(), records.collect());
    }
    Ok(run)
}
