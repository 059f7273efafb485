//! Reads, which every replica answers.
//!
//! A linearizable read joins the next read-index round, waits until this replica has applied everything up to the
//! round's index, and answers from the published tables. A local read answers from the tables as they are. Both may ask
//! for a `min_index`, and a read of routes may wait for a change.
//!
//! A linearizable read of routes, KV entries, clusters or a stock broker's role need not wait until a command with many
//! topics is fully applied. It uses early tables (`routes::early`), which show the command's result
//! for the requested topics.
//!
//! | file | holds |
//! | --- | --- |
//! | `waiters` | which reads wait for which topic |
//! | [`forms`] | the kinds of JSON in which a route is written |
//! | `cache` | routes that are encoded already |
//! | `planted` | a bug for tests |

mod cache;
pub(crate) mod forms;
mod planted;
mod waiters;

use std::sync::Arc;

use bytes::Bytes;
use signpost_raft::machine::Index;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use self::cache::RouteCache;
pub(crate) use self::forms::RouteForm;
use self::waiters::Waiters;
use crate::concurrency_limit::ConcurrencyLimit;
use crate::config::NodeConfig;
use crate::errors::{ServiceError, Unavailable};
use crate::log::ReadRounds;
use crate::machine::{PublishedTables, View};
use crate::routes::Changes;
use crate::routes::command::Topic;

/// How many bytes of encoded route answers are kept.
const ANSWER_CACHE_BYTES: usize = 64 * 1024 * 1024;

/// How fresh the tables must be for a read. The HTTP API uses the names of these variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::EnumString, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Consistency {
    /// The tables contain every write that was acknowledged before the call arrived. A read-index round confirms that.
    Linearizable,
    /// The tables of this replica as they are.
    Local,
}

/// How a caller wants to read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadOptions {
    pub(crate) consistency: Consistency,
    /// The lowest index that the answer may have.
    pub(crate) min_index: Option<Index>,
    /// When the read fails if there is no answer yet.
    pub(crate) deadline: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct WaitForChange {
    /// A change after this index ends the wait. The answer is never older than this index.
    pub(crate) index: Index,
    /// At this time the wait ends even if nothing has changed.
    pub(crate) until: Instant,
}

/// Routes at one index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RouteAnswers {
    /// Each topic's route as RocketMQ's JSON, in the order of the topics. `None` means that the topic does not exist.
    pub(crate) routes: Vec<Option<Bytes>>,
    /// The index of the last change of any of them. For a topic that does not exist, the index of its deletion is used.
    /// If this replica remembers no deletion of it, the index is at least that of every deletion that it has forgotten.
    pub(crate) modified: Index,
    /// The index of the tables that they were read from.
    pub(crate) index: Index,
}

/// The reads of one replica.
pub struct Reads {
    published: Arc<PublishedTables>,
    rounds: Arc<ReadRounds>,
    index_waits: ConcurrencyLimit,
    waiters: Arc<Waiters>,
    cache: RouteCache,
    call_timeout: std::time::Duration,
    with_order_conf: bool,
    /// Cancelled when this replica stops or is removed. Its tables do not change any more then.
    ended: CancellationToken,
}

impl Reads {
    pub(crate) fn new(
        config: &NodeConfig,
        published: Arc<PublishedTables>,
        rounds: Arc<ReadRounds>,
        stop: &CancellationToken,
    ) -> Self {
        let limits = &config.limits;
        Self {
            published,
            rounds,
            index_waits: ConcurrencyLimit::new(limits.reads_waiting, "reads waiting for an index"),
            waiters: Arc::new(Waiters::new(limits.waiters, Handle::current())),
            cache: RouteCache::new(ANSWER_CACHE_BYTES, config.order_message_enable),
            call_timeout: config.timings.call_timeout,
            with_order_conf: config.order_message_enable,
            ended: stop.child_token(),
        }
    }

    /// Fails all reads that wait, because this replica was removed.
    pub(crate) fn end_waits(&self) {
        self.ended.cancel();
    }

    fn why_ended(&self) -> ServiceError {
        self.rounds.may_answer().err().unwrap_or(Unavailable::Stopping.into())
    }

    /// Reads tables that have every write which was acknowledged before this call.
    pub(crate) async fn latest(&self, deadline: Instant) -> Result<Arc<View>, ServiceError> {
        let consistency = Consistency::Linearizable;
        self.view(None, &ReadOptions { consistency, min_index: None, deadline }).await
    }

    /// Like [`Reads::latest`], for callers that look at no topic. So it may return early tables.
    pub(crate) async fn latest_early(&self, deadline: Instant) -> Result<Arc<View>, ServiceError> {
        let consistency = Consistency::Linearizable;
        self.view(Some(&[]), &ReadOptions { consistency, min_index: None, deadline }).await
    }

    /// Reads this replica's tables when they have reached `index`. This needs no leader.
    pub(crate) async fn reached(
        &self,
        index: Index,
        deadline: Instant,
    ) -> Result<Arc<View>, ServiceError> {
        let consistency = Consistency::Local;
        self.view(None, &ReadOptions { consistency, min_index: Some(index), deadline }).await
    }

    /// The routes of these topics, all at one index. With a `wait`, it returns when one of them has changed.
    ///
    /// # Errors
    /// As [`Reads::view`]. Also: too many waiting reads.
    pub(crate) async fn routes(
        &self,
        topics: &[Topic],
        read: &ReadOptions,
        wait: Option<WaitForChange>,
    ) -> Result<RouteAnswers, ServiceError> {
        let Some(wait) = wait else {
            let view = self.view(Some(topics), read).await?;
            return Ok(self.answer(topics, &view));
        };
        let has_changed = |view: &View| {
            let modified = |topic: &Topic| view.tables.route_modified(topic, self.with_order_conf);
            topics.iter().any(|topic| modified(topic) > wait.index)
        };
        let read = ReadOptions { min_index: read.min_index.max(Some(wait.index)), ..*read };
        let view = self.view(Some(topics), &read).await?;
        if has_changed(&view) {
            return Ok(self.answer(topics, &view));
        }
        drop(view);
        let waiter = self.waiters.listen(topics)?;
        loop {
            let view = self.published.load();
            if has_changed(&view) {
                return Ok(self.answer(topics, &view));
            }
            drop(view);
            tokio::select! {
                () = self.ended.cancelled() => return Err(self.why_ended()),
                () = sleep_until(wait.until) => break,
                () = waiter.changed() => {}
            }
        }
        drop(waiter);
        // Nothing has changed. The answer must still be as fresh as the caller asked for.
        let deadline = read.deadline.max(Instant::now() + self.call_timeout);
        let view = self.view(Some(topics), &ReadOptions { deadline, ..read }).await?;
        Ok(self.answer(topics, &view))
    }

    /// The published tables as they are, so they may be stale. Unlike [`Reads::view`], this also
    /// works on a replica that was removed or has no data yet.
    pub fn view_unchecked(&self) -> Arc<View> {
        self.published.load()
    }

    /// Calls `look` with the published tables, without a read-index round. `look` must be quick.
    ///
    /// # Errors
    /// This replica was removed, or has no data yet. So it must not answer from its tables.
    pub(crate) fn with_local_view<T>(
        &self,
        look: impl FnOnce(&View) -> T,
    ) -> Result<T, ServiceError> {
        self.rounds.may_answer()?;
        Ok(look(&self.published.peek()))
    }

    /// A topic's route in this form, from the tables of a read. `None` means that the topic does not exist.
    pub(crate) fn route_in(&self, view: &View, topic: &str, form: RouteForm) -> Option<Bytes> {
        self.cache.route(topic, form, view).0
    }

    pub(crate) fn waiters(&self) -> usize {
        self.waiters.count()
    }

    pub(crate) fn answer_cache_bytes(&self) -> usize {
        self.cache.bytes()
    }

    /// Wakes the reads whose routes have changed, or all reads after a snapshot. It is called when new tables are
    /// published, and must be quick, because the next apply waits for it.
    pub(crate) fn observe(&self, changes: &Changes, view: &View) {
        if changes.everything {
            self.cache.clear();
        }
        if self.waiters.count() > 0 {
            if view.tables.have_many_changed(changes) {
                self.wake_in_background(changes.everything, view);
            } else {
                let routes = view.tables.changed_routes(changes, self.with_order_conf);
                self.waiters.wake(routes.iter().map(|topic| &**topic));
            }
        }
    }

    /// Wakes reads when too many routes have changed to list them. A new task checks each topic that a read waits for.
    fn wake_in_background(&self, everything: bool, view: &View) {
        let (waiters, before) = (Arc::clone(&self.waiters), self.published.applied_before());
        let (tables, with_order_conf) = (view.tables.clone(), self.with_order_conf);
        self.waiters.runtime.spawn(async move {
            let has_changed =
                |topic: &str| everything || tables.route_modified(topic, with_order_conf) > before;
            waiters.wake_where(has_changed).await;
        });
    }

    /// Returns tables that are as fresh as `read` asks for. If `topics` is `None`, they are the published tables. If it
    /// is a list, even an empty one, they may be early tables. In those, unlisted topics and the content of the
    /// registration that is being applied may be out of date.
    ///
    /// # Errors
    /// This replica was removed or has no data yet, it has found no leader or quorum in time, or it has not reached
    /// `min_index` in time.
    pub(crate) async fn view(
        &self,
        topics: Option<&[Topic]>,
        read: &ReadOptions,
    ) -> Result<Arc<View>, ServiceError> {
        self.rounds.may_answer()?;
        let mut index = 0;
        if read.consistency == Consistency::Linearizable {
            let _permit = self.rounds.read_limit.acquire()?;
            index = match topics {
                Some(_) => self.rounds.confirm_early(read.deadline).await?.index,
                None => self.rounds.confirm(read.deadline).await?.index,
            };
        }
        if let Some(min_index) = planted::min_index(read, &self.rounds)
            && self.published.applied() < min_index
        {
            let _permit = self.index_waits.acquire()?;
            let reached = timeout_at(read.deadline, self.published.wait_for_index(min_index));
            let reached = self.ended.run_until_cancelled(reached).await;
            if reached.ok_or_else(|| self.why_ended())?.is_err() {
                let applied = self.published.applied();
                return Err(Unavailable::Behind { applied, min_index }.into());
            }
        }
        Ok(match topics {
            Some(topics) => self.published.load_for(topics, index),
            None => self.published.load(),
        })
    }

    fn answer(&self, topics: &[Topic], view: &View) -> RouteAnswers {
        let route = |topic: &Topic| self.cache.route(topic, RouteForm::PLAIN, view);
        let (routes, changes): (_, Vec<Index>) = topics.iter().map(route).unzip();
        let modified = changes.into_iter().max().unwrap_or(0);
        RouteAnswers { routes, modified, index: view.applied }
    }
}

#[cfg(test)]
mod tests;
