//! The clients of a chaos run at work. Each owns a broker, shares topics and keys with the others, and writes and
//! reads at any replica.

use std::time::Duration;

use signpost_namesrv::routes::command::RouteCommand;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::mix::{CallKind, Mix, ReadKind};
use super::session::{ClientSession, PATIENCE};
use super::settings::ClientSettings;
use crate::history::Call;
use crate::random::Random;
use crate::scenario::Scenario;

/// How long a call may take at the first of many tries. A client soon leaves a replica that has no leader to ask.
const FIRST_PATIENCE: Duration = Duration::from_millis(300);
/// Calls in flight when the clients are stopped have ended after this time.
const LAST_CALLS: Duration = Duration::from_secs(5);
/// How many heartbeats a broker sends in its ttl.
const BEATS_PER_TTL: u32 = 4;
/// How long a broker stays silent after its lease has ended, at least: long enough to see it gone in time.
const SILENCE: Duration = Duration::from_secs(4);
/// The longest pause of an intruder between two calls. Most of these calls take no effect, so a few are enough.
const INTRUDER_PAUSE_MS: u64 = 1_000;

/// The calls of a chaos run's clients. Heartbeats are not among them, because they are sent at fixed intervals.
const MIX: Mix = Mix {
    calls: &[
        (46, CallKind::LinearizableRead),
        (16, CallKind::LocalRead),
        (27, CallKind::WriteKey),
        (1, CallKind::DeleteTopic),
        (1, CallKind::SetWritePermission),
        (1, CallKind::Unregister),
        (5, CallKind::Patch),
        (3, CallKind::Register),
    ],
    while_silent: CallKind::ListBrokers,
    reads: &[
        (25, ReadKind::Route),
        (5, ReadKind::ThreeRoutes),
        (19, ReadKind::Key),
        (1, ReadKind::Brokers),
    ],
    waiting_percent: 3,
};

/// The tasks of the clients, and of other load such as producers.
#[derive(Default)]
pub(crate) struct Workers {
    stop: CancellationToken,
    tasks: JoinSet<()>,
}

impl Workers {
    /// Starts the clients of a scenario, and intruders if it enforces access control.
    pub(crate) fn start(scenario: &Scenario, seed: u64, settings: &ClientSettings) -> Workers {
        let (mut workers, silences) = (Workers::default(), scenario.silences_per_mille);
        for id in 0..scenario.clients {
            let client = ClientSession::new(id, seed, settings);
            workers.spawn(|stop| work(client, scenario.pause_ms, silences, stop));
        }
        if scenario.enforces_access(seed) {
            for intruder in ClientSession::intruders(seed, settings) {
                workers.spawn(|stop| work(intruder, INTRUDER_PAUSE_MS, silences, stop));
            }
        }
        workers
    }

    /// Starts work that ends when its token is cancelled.
    pub(crate) fn spawn<F>(&mut self, work: impl FnOnce(CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn(work(self.stop.clone()));
    }

    /// Lets all of them end their last calls.
    pub(crate) async fn finish(mut self) {
        self.stop.cancel();
        let ended = async {
            while let Some(ended) = self.tasks.join_next().await {
                ended.expect("a client has panicked, so the history is incomplete");
            }
        };
        let _ = timeout(LAST_CALLS, ended).await;
        self.tasks.shutdown().await;
    }
}

/// Makes calls, with pauses of up to `pause_ms`. In `silences` of a thousand choices, the client stops the heartbeats
/// of its broker until that has expired.
async fn work(mut client: ClientSession, pause_ms: u64, silences: u64, stop: CancellationToken) {
    let (mut next_heartbeat, mut silent_until) = (Duration::ZERO, Duration::ZERO);
    while !stop.is_cancelled() {
        let (now, ttl) = (client.settings.recorder.now(), client.settings.lease_ttl);
        let call = client.choose_retry(now < silent_until).unwrap_or_else(|| {
            if let Some(epoch) = client.epoch.filter(|_| now >= silent_until) {
                if client.random.below(1000) < silences {
                    silent_until = now + (ttl * 3).max(ttl + SILENCE);
                } else if now >= next_heartbeat {
                    next_heartbeat = now + ttl / BEATS_PER_TTL;
                    return client.heartbeat(epoch);
                }
            }
            client.choose(&MIX, &client.settings.shared_names(), now < silent_until)
        });
        let registers = matches!(call, Call::Write(RouteCommand::Register(_)));
        if client.call_any(call, PATIENCE).await.is_some() && registers {
            next_heartbeat = now + ttl / BEATS_PER_TTL;
        }
        sleep(client.random.millis(0, pause_ms)).await;
    }
}

/// For [`ClientSession::insist`]. The pauses are random, so that the brokers of a storm do not try in step.
pub(crate) fn backoff(attempt: u32, random: &mut Random) -> (Duration, Duration) {
    (FIRST_PATIENCE * attempt.min(6), random.millis(10, 60 * u64::from(attempt.min(10))))
}
