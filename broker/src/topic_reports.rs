//! Tells the name cluster, and the slaves, of each change of the topic table.

use signpost_client::{LeaseKeeper, LeaseStatus, TopicChange};
use tokio::sync::{mpsc, watch};

use crate::service::Service;

/// Reports the changes of topics until another process supersedes this one. In a group, `as_master` holds the
/// master epoch and a channel for the lease's status.
pub(crate) async fn report_topics(
    service: &Service,
    keeper: &LeaseKeeper,
    changes: &mut mpsc::UnboundedReceiver<TopicChange>,
    as_master: Option<(i32, &watch::Sender<LeaseStatus>)>,
) {
    let mut status = keeper.status();
    // The table's counter after the last change that the keeper has got.
    let mut reported = 0;
    loop {
        let now = status.borrow_and_update().clone();
        if now.stopped.is_some() {
            // No stop was requested, so this process is superseded.
            return;
        }
        if now.settled {
            service.topics.acknowledge(reported);
        }
        if let Some((_, lease)) = as_master {
            lease.send_replace(now);
        }
        tokio::select! {
            Some(mut change) = changes.recv() => {
                if let (Some((epoch, _)), Some(version)) = (as_master, &mut change.data_version) {
                    version.state_version = epoch.into();
                }
                for topic in change.topics.keys() {
                    // Slaves also ask for the whole table, so they get it if this fails.
                    drop(service.share_topic(topic));
                }
                reported = change.data_version.map_or(reported, |version| version.counter);
                keeper.change_topics(change);
            }
            Ok(()) = status.changed() => {}
            () = keeper.ended() => if status.borrow().stopped.is_none() {
                service.panics.note();
                std::future::pending().await
            },
        }
    }
}
