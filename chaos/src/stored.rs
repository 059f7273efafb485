//! What brokers stored, read from their logs after they have ended.

use std::collections::BTreeSet;

use signpost_broker::log_id;
use signpost_broker::store::read_all;
use signpost_local::Error;
use signpost_local::cluster::LocalCluster;
use signpost_remoting::message::StoredMessage;

use crate::history::Place;
use crate::messages::events::{Logs, Record};

/// The messages of a topic in the log of this process.
async fn messages(
    cluster: &LocalCluster,
    process: &str,
    topic: &str,
) -> Result<Vec<StoredMessage>, Error> {
    let dir = cluster.data_dir(process);
    let read = move || {
        let log_id = log_id(&dir).map_err(|error| error.to_string())?;
        read_all(&dir, log_id).map_err(|error| error.to_string())
    };
    let read = tokio::task::spawn_blocking(read).await.map_err(Error::new)?;
    let mut messages = read.map_err(|why| Error::new(format!("the log of {process}: {why}")))?;
    messages.retain(|message| message.topic == topic);
    Ok(messages)
}

/// Adds the messages of a topic in the log of this process, which is a member of `broker`.
pub(crate) async fn add_log(
    logs: &mut Logs,
    cluster: &LocalCluster,
    (process, broker): (&str, &str),
    topic: &str,
) -> Result<(), Error> {
    let records = messages(cluster, process, topic).await?.into_iter().map(|one| Record {
        id: id_of(&one),
        place: Place::new(broker, one.queue_id.cast_unsigned(), one.queue_offset),
        position: one.physical_offset,
    });
    logs.entry(broker.to_owned()).or_default().insert(process.to_owned(), records.collect());
    Ok(())
}

/// The ids of a topic's messages in the log of this process.
pub async fn ids(
    cluster: &LocalCluster,
    process: &str,
    topic: &str,
) -> Result<BTreeSet<String>, Error> {
    Ok(messages(cluster, process, topic).await?.iter().map(id_of).collect())
}

/// A message's id is its body, because it has no other one until it is sent.
pub(crate) fn id_of(message: &StoredMessage) -> String {
    String::from_utf8_lossy(&message.body).into_owned()
}
