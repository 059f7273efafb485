//! The route tables as the state machine that the log drives, and the copy of them that readers see.
//!
//! The copy is replaced before any outcome is answered (docs/GUARANTEES.md, "Publication"). So a caller who learns
//! that its write was applied at an index finds it in the tables of that index.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::SystemTime;

use arc_swap::{ArcSwap, ArcSwapOption};
use signpost_raft::blocking::drop_in_background;
use signpost_raft::machine::{Classifier, Index, Machine, NodeId, Section, SectionIter};
use tokio::sync::watch;

use crate::answers::milliseconds;
use crate::routes::command::{RouteCommand, RouteOutcome, Topic};
use crate::routes::early::EarlyTables;
use crate::routes::pace::Pace;
use crate::routes::{Changes, RouteTables, planted};

/// The tables at one log index. They never change.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// The tables.
    pub tables: RouteTables,
    /// The log index up to which they are applied.
    pub applied: Index,
}

/// The copy that readers see. Loading it never waits for an apply, and no apply waits for readers.
#[derive(Default)]
pub(crate) struct PublishedTables {
    view: ArcSwap<View>,
    /// The index of the view. It changes only after the [`ChangeSink`] has been called with that view.
    applied: watch::Sender<Index>,
    /// The early tables of the command that is being applied, if it may touch over 2,048 topics.
    early: ArcSwapOption<EarlyTables>,
    /// The highest index for which early tables were published.
    pub(crate) early_index: watch::Sender<Index>,
    /// Whether this replica has caught up with a leader. Only then is its clock used for entries that carry no time.
    is_caught_up: AtomicBool,
}

impl PublishedTables {
    /// Records that the replica has caught up with a leader.
    pub(crate) fn set_caught_up(&self) {
        self.is_caught_up.store(true, Ordering::Relaxed);
    }

    pub(crate) fn load(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// The latest view, borrowed without raising its reference count. Do not hold the guard for long.
    pub(crate) fn peek(&self) -> arc_swap::Guard<Arc<View>> {
        self.view.load()
    }

    /// The index of the latest view.
    pub(crate) fn applied(&self) -> Index {
        self.view.load().applied
    }

    /// The index of the previous view. This is valid only during a call of the [`ChangeSink`].
    pub(crate) fn applied_before(&self) -> Index {
        *self.applied.borrow()
    }

    /// Waits until everything up to `index` is applied and published.
    pub(crate) async fn wait_for_index(&self, index: Index) {
        // The sender lives as long as `self`, so that this cannot fail.
        self.applied.subscribe().wait_for(|applied| *applied >= index).await.ok();
    }

    /// The latest view, or early tables ([`EarlyTables`]) if only they have reached `index`. In early tables, topics
    /// other than `topics` may be out of date.
    pub(crate) fn load_for(&self, topics: &[Topic], index: Index) -> Arc<View> {
        // The early tables are loaded first. If they are already gone, the view that replaces them has been published.
        let early = self.early.load();
        let view = self.view.load();
        match &*early {
            Some(early) if view.applied < index && early.index() >= index => {
                let tables = early.with_topics(topics.iter().map(|topic| &**topic));
                Arc::new(View { tables, applied: early.index() })
            }
            _ => Arc::clone(&view),
        }
    }

    fn show_early(&self, early: EarlyTables) {
        let index = early.index();
        self.early.store(Some(Arc::new(early)));
        self.early_index.send_replace(index);
    }
}

/// A callback for each publication of the tables. It gets the changes since the previous one, and the new view.
/// A replica's callback is in `service/background.rs`.
pub(crate) type ChangeSink = Box<dyn Fn(&Changes, &View) + Send + Sync>;

/// The replicated route tables.
pub struct RouteMachine {
    tables: RouteTables,
    pace: Pace,
    published: Arc<PublishedTables>,
    sink: ChangeSink,
}

impl RouteMachine {
    /// Empty tables. `sink` must not block.
    pub(crate) fn new(sink: ChangeSink) -> Self {
        let published = Arc::new(PublishedTables::default());
        let tables = published.load().tables.clone();
        let readers = Arc::clone(&published);
        let pace = Pace::default().with_early_tables(move |early| readers.show_early(early));
        Self { tables, pace, published, sink }
    }

    /// The copy that readers see.
    pub(crate) fn published(&self) -> Arc<PublishedTables> {
        self.published.clone()
    }

    /// Returns the tables and the pace for applying an entry. First it sets the time that the history records for
    /// entries without a timestamp: the wall clock if this replica has caught up, otherwise none.
    fn tables_now(&mut self) -> (&mut RouteTables, &mut Pace) {
        let is_caught_up = self.published.is_caught_up.load(Ordering::Relaxed);
        self.tables.set_time(is_caught_up.then(wall_clock_ms));
        (&mut self.tables, &mut self.pace)
    }
}

impl Machine for RouteMachine {
    type Command = RouteCommand;
    type Outcome = RouteOutcome;

    fn apply(&mut self, index: Index, command: RouteCommand) -> RouteOutcome {
        self.tables_now().0.apply(index, command)
    }

    async fn apply_in_steps(&mut self, index: Index, command: RouteCommand) -> RouteOutcome {
        let (tables, pace) = self.tables_now();
        tables.apply_in_steps(index, command, pace).await
    }

    fn classifier(&self) -> Classifier<RouteCommand> {
        let published = self.published();
        Arc::new(move |command| published.peek().tables.class_of(command))
    }

    fn note_members(&mut self, index: Index, voters: &[NodeId], learners: &[NodeId]) {
        self.tables_now().0.note_members(index, voters, learners);
    }

    fn publish(&mut self, applied: Index) {
        let changes = self.tables.take_changes();
        let view = Arc::new(View { tables: self.tables.clone(), applied });
        let former = self.published.view.swap(view.clone());
        let early = self.published.early.swap(None);
        if early.is_some() || view.tables.have_many_changed(&changes) {
            // If no reader holds these tables any more, this frees their rows, which takes long.
            drop_in_background((former, early));
        }
        (self.sink)(&changes, &view);
        self.published.applied.send_replace(applied);
    }

    fn digest(&self) -> u128 {
        self.tables.digest()
    }

    fn freeze(&self) -> Box<dyn Iterator<Item = Section> + Send> {
        Box::new(self.tables.sections())
    }

    fn restore(&mut self, index: Index, sections: SectionIter<'_>) -> Result<(), String> {
        planted::restore(&mut self.tables, index, sections)
    }
}

/// Milliseconds since 1970 by this machine's clock. It is shown to people, and decides nothing.
pub(crate) fn wall_clock_ms() -> u64 {
    let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    milliseconds(since_1970)
}

#[cfg(test)]
mod tests {
    use std::sync::{OnceLock, mpsc};

    use super::*;
    use crate::fake_log::put_kv;

    fn value(view: &View) -> Option<String> {
        view.tables.kv("n", "k").map(|row| row.value.to_string())
    }

    #[test]
    fn readers_see_whole_batches_and_the_sink_is_told_after_the_swap() {
        let (tell, told) = mpsc::channel();
        let serving: Arc<OnceLock<Arc<PublishedTables>>> = Arc::default();
        let served = serving.clone();
        let mut machine = RouteMachine::new(Box::new(move |changes, view| {
            assert_eq!(served.wait().applied(), view.applied, "the sink was told before the swap");
            tell.send((changes.kv.len(), view.applied)).expect("the test runs");
        }));
        let published = serving.get_or_init(|| machine.published());

        machine.apply(1, put_kv("n", "k", "1"));
        machine.apply(2, put_kv("n", "k", "2"));
        assert_eq!((published.applied(), value(&published.load())), (0, None));
        machine.publish(2);
        assert_eq!(value(&published.load()), Some("2".to_owned()));
        machine.publish(3);
        assert_eq!(Vec::from_iter(told.try_iter()), [(1, 2), (0, 3)]);
    }

    #[test]
    fn a_restored_machine_says_that_anything_may_have_changed() {
        let mut machine = RouteMachine::new(Box::new(|_, _| ()));
        machine.apply(1, put_kv("n", "k", "1"));
        let (tell, told) = mpsc::channel();
        let mut other = RouteMachine::new(Box::new(move |changes, view| {
            tell.send((changes.everything, value(view))).expect("the test runs");
        }));
        other.restore(1, &mut machine.freeze()).expect("a good snapshot");
        other.publish(1);
        assert_eq!(other.digest(), machine.digest());
        assert_eq!(told.try_recv(), Ok((true, Some("1".to_owned()))));
    }
}
