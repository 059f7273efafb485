//! Access control, which half of the seeds enforce: an operator sets it up before the first fault. From then on there are
//! also clients and a stock broker that may not do what they try.

use std::time::Duration;

use signpost_chaos::access::operator::AccessOperator;
use signpost_chaos::random::Random;
use signpost_chaos::workload::stock::intrude;
use signpost_client::types::AccessMode;
use signpost_local::http::ReplicaDialer;
use signpost_namesrv::routes::command::BrokerKey;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::faults::Targets;
use crate::workload::{CLUSTER, Shared};

/// The token with which operators authenticate.
pub(crate) const ADMIN_TOKEN: &str = "the-simulations-own-token";

/// The variable that chooses `open` or `enforced` for all seeds.
pub(crate) const CHOICE: &str = "SIGNPOST_ACCESS";

/// How long the first operator may take.
const SET_UP_WITHIN: Duration = Duration::from_secs(20);
/// How long a change of the mode is tried, before it is begun anew.
const MODE_PATIENCE: Duration = Duration::from_secs(10);
/// Where the stock broker says that it serves. Nothing listens there.
const UNUSED_PORT: u16 = 10_900;

/// The range of the time between two changes of the mode.
const GAP_MS: (u64, u64) = (3_000, 12_000);

/// The range of the time for which access control stays relaxed.
const HOLD_MS: (u64, u64) = (50, 3_000);

/// Whether this seed has access control enforced.
pub(crate) fn is_enforced(seed: u64) -> bool {
    match std::env::var(CHOICE).as_deref() {
        Ok("open") => false,
        Ok("enforced") => true,
        Ok(other) => panic!("{CHOICE}: expected open or enforced, not {other:?}"),
        // From a stream of its own, so that the other seeds take the same course as without it.
        Err(_) => Random::fork(seed, 13).percent(50),
    }
}

/// Creates the credentials, and has access control enforced.
pub(crate) async fn enforce(clients: Shared) -> Result<(), String> {
    let mut operator = AccessOperator::new(&admin(&clients), || (clients.settings.http)());
    operator.enforce(&[CLUSTER], SET_UP_WITHIN).await
}

/// Sets another mode for a while.
async fn relax(clients: Shared, mode: AccessMode, hold: Duration) {
    let mut operator = AccessOperator::new(&admin(&clients), || (clients.settings.http)());
    while operator.set_mode(mode, MODE_PATIENCE).await.is_err() {}
    sleep(hold).await;
    while operator.set_mode(AccessMode::Enforced, MODE_PATIENCE).await.is_err() {}
}

/// Connects to the replicas with the token of operators.
pub(crate) fn admin(clients: &Shared) -> ReplicaDialer {
    ReplicaDialer { token: Some(ADMIN_TOKEN.into()), ..clients.settings.dialer.clone() }
}

/// A stock broker that signs with an unknown key, for this long.
pub(crate) async fn intrude_as_stock_broker(clients: Shared, lasts: Duration) {
    let key = BrokerKey { cluster: CLUSTER.into(), name: "intruder".into(), id: 0 };
    let _ = timeout(lasts, intrude(key, clients.nic.address(UNUSED_PORT), clients.settings)).await;
}

/// In seeds that enforce access control, it is relaxed for a while, again and again.
pub(crate) struct ModeChanges {
    random: Random,
    next: Duration,
    /// The task that makes the latest change.
    operator: Option<JoinHandle<()>>,
}

impl ModeChanges {
    pub(crate) fn new(seed: u64, first: Duration) -> ModeChanges {
        let mut random = Random::fork(seed, 14);
        let next = first + random.millis(GAP_MS.0, GAP_MS.1);
        let next = if is_enforced(seed) { next } else { Duration::MAX };
        ModeChanges { random, next, operator: None }
    }

    pub(crate) fn is_under_way(&self) -> bool {
        self.operator.as_ref().is_some_and(|operator| !operator.is_finished())
    }

    /// Begins a change of the mode if one is due.
    pub(crate) fn step(&mut self, targets: &mut Targets) {
        let now = targets.world.now();
        if now < self.next || self.is_under_way() {
            return;
        }
        let mode = *self.random.pick(&[AccessMode::Open, AccessMode::Observe]);
        let hold = self.random.millis(HOLD_MS.0, HOLD_MS.1);
        self.next = now + hold + self.random.millis(GAP_MS.0, GAP_MS.1);
        self.operator = Some(targets.spawn(relax(targets.clients.clone(), mode, hold)));
        targets.counters.add_fault("access control relaxed");
    }
}
