//! Members of a group that note what they process.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_mq::{Client, Error, MessageQueue};
use signpost_testkit::wait::{PATIENCE, until_within};
use tokio::sync::{oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{interval, sleep};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Processed {
    pub(crate) broker: String,
    pub(crate) queue_id: u32,
    #[serde(rename = "queueOffset")]
    pub(crate) offset: i64,
    pub(crate) body: String,
}

struct RunningConsumer {
    queues: watch::Receiver<Vec<MessageQueue>>,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<(), Error>>,
}

/// The members of one group in this process.
pub(crate) struct Members {
    mq: Client,
    pub(crate) group: &'static str,
    topic: String,
    is_ordered: bool,
    members: Vec<RunningConsumer>,
    processed: Arc<Mutex<Vec<Processed>>>,
}

impl Members {
    pub(crate) fn new(mq: &Client, group: &'static str, topic: &str, is_ordered: bool) -> Self {
        let (members, processed) = Default::default();
        Self { mq: mq.clone(), group, topic: topic.to_owned(), is_ordered, members, processed }
    }

    /// Starts a member. Its messages take different times, so they are finished in another order than they were delivered.
    pub(crate) async fn add(&mut self) {
        let builder =
            self.mq.consumer(self.group).subscribe(&self.topic, "*").handover_timeout(PATIENCE);
        let builder = builder.commit_interval(Duration::from_millis(200));
        let builder = if self.is_ordered { builder.ordered() } else { builder };
        let mut consumer = builder.start().await.expect("started");
        let ((stop, mut stopped), (tell, queues)) =
            (oneshot::channel(), watch::channel(Vec::new()));
        let processed = Arc::clone(&self.processed);
        let task = tokio::spawn(async move {
            let (mut work, mut looks) = (JoinSet::new(), interval(Duration::from_millis(20)));
            loop {
                let delivery = tokio::select! {
                    _ = &mut stopped => return consumer.close().await,
                    _ = looks.tick() => {
                        let read = consumer.queues().into_iter().filter(|one| one.progress.is_some());
                        tell.send_replace(read.map(|one| one.queue).collect());
                        continue;
                    }
                    delivery = consumer.recv() => delivery,
                };
                let processed = Arc::clone(&processed);
                work.spawn(async move {
                    sleep(Duration::from_millis(delivery.offset().unsigned_abs() * 7 % 11)).await;
                    let MessageQueue { broker_name: broker, queue_id, .. } =
                        delivery.queue().clone();
                    let (offset, body) = (delivery.offset(), delivery.text().expect("text"));
                    processed.lock().push(Processed { broker, queue_id, offset, body });
                    delivery.ack();
                });
            }
        });
        self.members.push(RunningConsumer { queues, stop, task });
    }

    /// Stops the oldest member gracefully.
    pub(crate) async fn stop_one(&mut self) {
        let RunningConsumer { stop, task, .. } = self.members.remove(0);
        drop(stop);
        task.await.expect("no panic").expect("its progress is stored");
    }

    /// Waits until the members read this many queues of the topic, each once, and in fair shares.
    pub(crate) async fn share(&self, queues: usize) {
        until_within(PATIENCE * 2, "the members share the queues", || async {
            let of = |member: &RunningConsumer| -> Vec<_> {
                let queues = member.queues.borrow();
                queues.iter().filter(|one| one.topic == self.topic).cloned().collect()
            };
            let shares: Vec<_> = self.members.iter().map(of).collect();
            let (all, count) = (shares.concat(), shares.len());
            let fair = queues / count..=queues.div_ceil(count);
            let is_done = all.len() == queues
                && BTreeSet::from_iter(all).len() == queues
                && shares.iter().all(|share| fair.contains(&share.len()));
            if is_done { Ok(()) } else { Err(shares) }
        })
        .await;
    }

    /// All that the members have processed, in the order of processing.
    pub(crate) fn processed(&self) -> Vec<Processed> {
        self.processed.lock().clone()
    }
}
