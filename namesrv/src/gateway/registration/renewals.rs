//! Sends the lease renewals of stock brokers to the leader, in batches. One call contains all that wait, so that many
//! brokers which repeat their registrations at the same time need only one read-index round.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::answers::StockRenewalAnswer;
use crate::errors::{ServiceError, Unavailable};
use crate::mutex::lock;
use crate::service::NameService;
use crate::service::caller::RenewalWithIdentity;

/// The maximum number of renewals in one call.
const BATCH_MAX: usize = 4_096;

/// The time limit of one call to the leader. It is short, so that renewals which are queued behind a call that hangs
/// still have time for their own call.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);

type RenewalResult = Result<StockRenewalAnswer, ServiceError>;

/// The renewals of one replica that wait.
pub(super) struct RenewalBatcher {
    service: Arc<NameService>,
    queue: Mutex<Queue>,
    waiting_max: usize,
}

#[derive(Default)]
struct Queue {
    waiting: Vec<(RenewalWithIdentity, oneshot::Sender<RenewalResult>)>,
    /// Whether a task is sending them.
    is_sending: bool,
}

impl RenewalBatcher {
    pub(super) fn new(service: Arc<NameService>) -> Self {
        let waiting_max = service.config().limits.registrations_waiting;
        Self { service, queue: Mutex::default(), waiting_max }
    }

    /// Queues a renewal, and returns the leader's answer: whether the registration is unchanged. The renewal is sent in
    /// a call to the leader that starts after it was queued, so the answer is never out of date.
    ///
    /// # Errors
    /// Too many renewals wait, or the leader cannot be reached.
    pub(super) async fn renew(self: &Arc<Self>, renewal: RenewalWithIdentity) -> RenewalResult {
        let (sender, answer) = oneshot::channel();
        {
            let mut queue = self.lock();
            if queue.waiting.len() >= self.waiting_max {
                return Err(ServiceError::overloaded("registrations"));
            }
            queue.waiting.push((renewal, sender));
            if !queue.is_sending {
                queue.is_sending = true;
                tokio::spawn(Arc::clone(self).send_all());
            }
        }
        answer.await.unwrap_or_else(|_| Err(Unavailable::Stopping.into()))
    }

    async fn send_all(self: Arc<Self>) {
        loop {
            let batch = {
                let mut queue = self.lock();
                if queue.waiting.is_empty() {
                    queue.is_sending = false;
                    return;
                }
                let size = queue.waiting.len().min(BATCH_MAX);
                queue.waiting.drain(..size).collect::<Vec<_>>()
            };
            let (renewals, senders): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
            let call = self.service.renew_unchanged(renewals, Instant::now() + CALL_TIMEOUT);
            // A panic must fail only this batch. If it ended this task, no later renewal would be sent.
            let answers = AssertUnwindSafe(call).catch_unwind().await;
            let answers = answers
                .unwrap_or_else(|_| Err(ServiceError::unknown("the renewal was interrupted")));
            // A broker that has closed its connection no longer waits.
            match answers {
                Ok(answers) => {
                    for (sender, answer) in senders.into_iter().zip(answers) {
                        sender.send(Ok(answer)).ok();
                    }
                }
                Err(error) => {
                    for sender in senders {
                        sender.send(Err(error.clone())).ok();
                    }
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        lock(&self.queue)
    }
}
