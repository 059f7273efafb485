//! What the replicas say in their logs while a seed runs: an error, or a panic anywhere, fails it.

use std::collections::BTreeMap;
use std::fmt::Debug;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, fmt};

use crate::world;
use crate::world::net::HostId;

static COMPLAINTS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// For each replica, how many reasons it has to log errors: its disk fails, or it is being removed.
static EXCUSED: Mutex<BTreeMap<HostId, u64>> = Mutex::new(BTreeMap::new());

/// At most this many complaints are kept.
const KEPT_MAX: usize = 20;

/// Listens from now on, in this whole process. With `RUST_LOG` set, logs are printed as well.
pub(crate) fn listen() {
    let shown = std::env::var_os("RUST_LOG").map(|_| {
        let layer = fmt::layer().with_writer(std::io::stderr).without_time().with_ansi(false);
        layer.with_filter(EnvFilter::from_default_env())
    });
    let errors = ErrorCollector.with_filter(LevelFilter::ERROR);
    tracing_subscriber::registry().with(errors).with(shown).init();
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        complain(format!("panic: {panic}"));
        usual(panic);
    }));
}

/// Errors of this replica are expected from now on. Panics still fail the seed.
pub(crate) fn excuse(host: HostId) {
    *EXCUSED.lock().entry(host).or_default() += 1;
}

/// Errors of this replica count again, unless it has another excuse.
pub(crate) fn end_excuse(host: HostId) {
    EXCUSED.lock().entry(host).and_modify(|excuses| *excuses = excuses.saturating_sub(1));
}

/// Whether a replica's errors are expected.
pub(crate) fn is_excused(host: HostId) -> bool {
    EXCUSED.lock().get(&host).is_some_and(|excuses| *excuses > 0)
}

pub(crate) fn complaints() -> Vec<String> {
    COMPLAINTS.lock().clone()
}

fn complain(line: String) {
    let mut complaints = COMPLAINTS.lock();
    if complaints.len() < KEPT_MAX {
        complaints.push(line);
    }
}

struct ErrorCollector;

impl<S: Subscriber> Layer<S> for ErrorCollector {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        // Only Signpost's own errors count. Openraft logs an error for each peer that a fault makes unreachable.
        if metadata.target().starts_with("signpost") && !is_excused(world::running()) {
            let mut line = format!("host {}: {}:", world::running(), metadata.target());
            event.record(&mut |field: &Field, value: &dyn Debug| {
                line += &format!(" {field}={value:?}");
            });
            complain(line);
        }
    }
}
