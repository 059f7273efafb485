//! Everything that can be seen of the topics: each replica's routes, each broker's own table, and all
//! messages that a consumer reads.

use signpost_client::{CallError, ReadMode};
use signpost_remoting::Client;

use super::brokers::Broker;
use super::clients;
use super::model::{Fault, Table, View, differences};
use super::plan::TOPICS;
use super::share::Queues;
use crate::support::calls::messages;
use crate::support::cluster::Cluster;

/// Looks at everything.
///
/// # Errors
/// When somebody does not answer yet, or routes and brokers differ: then there is no need to read.
pub(crate) async fn look(
    cluster: &Cluster,
    brokers: &[Broker],
    client: &Client,
) -> Result<View, Vec<Fault>> {
    let unseen = |why| vec![Fault::Unseen(why)];
    let mut view = tables(cluster, brokers, client).await.map_err(unseen)?;
    let faults = differences(&view.routes, &view.brokers);
    if !faults.is_empty() {
        return Err(faults);
    }
    for (place @ (topic, name), queues) in &view.brokers {
        let broker = brokers.iter().find(|broker| broker.name == *name).expect("one of ours");
        let all = view.messages.entry(place.clone()).or_default();
        for queue in (0..queues.read).filter(|queue| queues.shows(*queue)) {
            let read = messages(client, broker.address, topic, queue.cast_signed()).await;
            for message in read.map_err(unseen)? {
                let body = String::from_utf8_lossy(&message.body);
                all.push((body.parse().map_err(|_| unseen(format!("the body {body:?}")))?, queue));
            }
        }
    }
    Ok(view)
}

async fn tables(cluster: &Cluster, brokers: &[Broker], client: &Client) -> Result<View, String> {
    let mut view = View::default();
    for replica in cluster.ids() {
        let (names, text) = (cluster.admin(replica), |error: CallError| error.to_string());
        let registered = names.brokers(ReadMode::AnyLocal).await.map_err(text)?.value.brokers;
        if registered.len() != brokers.len() {
            return Err(format!("replica {replica} knows only {registered:?}"));
        }
        let routes = names.routes(TOPICS, ReadMode::AnyLocal).await.map_err(text)?.value;
        let mut table = Table::new();
        for (topic, route) in routes.routes {
            for queues in route.into_iter().flat_map(|route| route.queue_datas) {
                let place = (topic.clone(), queues.broker_name);
                let (read, write) = (queues.read_queue_nums, queues.write_queue_nums);
                table.insert(place, Queues { read, write, perm: queues.perm });
            }
        }
        view.routes.insert(replica, table);
    }
    for broker in brokers {
        for topic in TOPICS {
            if let Some(queues) = clients::queues(client, broker.address, topic).await? {
                view.brokers.insert((topic.to_owned(), broker.name.clone()), queues);
            }
        }
    }
    Ok(view)
}
