//! [`LeaseKeeper`] keeps a broker registered for as long as it lives. `lease.rs` has the rules; the task in
//! `keeper/driver.rs` carries them out.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

pub use self::driver::LeaseStatus;
use self::driver::{Command, Driver};
use self::presence::Presence;
use crate::client::{BrokerIdentity, Client};
use crate::lease::{Lease, StopCause, TopicChange};
use crate::types::Registration;

mod driver;
mod presence;

/// Registers a broker, renews its lease, reports changes of its topics, and unregisters it at the end. If the registration
/// is lost, it registers the broker again. It continues through any outage, and stops only if a process with a higher
/// incarnation registers the same broker. If it is dropped, the renewals stop, and the registration expires after its ttl.
#[derive(Debug)]
pub struct LeaseKeeper {
    commands: mpsc::UnboundedSender<Command>,
    status_sender: watch::Sender<LeaseStatus>,
    /// The presence task, until [`LeaseKeeper::with_presence`] starts it.
    presence: Option<Presence>,
    /// These tasks are aborted when the keeper is dropped.
    tasks: JoinSet<()>,
}

/// How a [`LeaseKeeper`] registers.
#[derive(Debug, Clone)]
pub struct LeaseOptions {
    /// Number of this process. It is higher than that of the process before, and below 2^53. Store it before use.
    pub incarnation: u64,
    /// Whether to replace a live process at another address at once, instead of waiting until it is gone.
    pub takeover: bool,
    /// Seed of the jitter. `None` means a random one.
    pub seed: Option<u64>,
}

/// The incarnations of the processes that have used one disk, one after the other.
pub trait Incarnations: Send + Sync + 'static {
    /// The incarnations of earlier processes, the latest one last.
    fn former(&self) -> Vec<u64>;

    /// Stores a higher incarnation, under which this process continues. Later processes of the disk must take one above it.
    /// May block for file operations.
    ///
    /// # Errors
    /// When it cannot be stored. Then the incarnation is not used.
    fn rise(&self, incarnation: u64) -> io::Result<()>;
}

/// Knows earlier incarnations, and stores nothing.
impl Incarnations for Vec<u64> {
    fn former(&self) -> Vec<u64> {
        self.clone()
    }

    fn rise(&self, _: u64) -> io::Result<()> {
        Ok(())
    }
}

impl LeaseKeeper {
    /// Starts a task on the present tokio runtime, which registers the broker at once. The keeper sets incarnation and seq
    /// of `registration`.
    #[must_use]
    pub fn start(
        client: Client,
        broker: BrokerIdentity,
        registration: Registration,
        options: LeaseOptions,
    ) -> Self {
        Self::start_on(Arc::new(Vec::new()), client, broker, registration, options)
    }

    /// Like [`Self::start`], on a disk that earlier processes have used. If this process has another address than a killed
    /// one, it replaces that registration at once. It does not replace the registration of a process on another disk. It
    /// continues under a higher incarnation if the name service knows one above its own and the broker is not registered.
    #[must_use]
    pub fn start_on(
        disk: Arc<dyn Incarnations>,
        client: Client,
        broker: BrokerIdentity,
        registration: Registration,
        options: LeaseOptions,
    ) -> Self {
        client.follow_members();
        let (commands, inbox) = mpsc::unbounded_channel();
        let status_sender = watch::Sender::new(LeaseStatus::default());
        let lease = Lease::new(registration, &options);
        let origin = Instant::now();
        let presence =
            Presence { client: client.clone(), broker: broker.clone(), commands: commands.clone() };
        let status = status_sender.clone();
        let driver =
            Driver { client, broker, disk, lease, registered_in: None, origin, inbox, status };
        let mut tasks = JoinSet::new();
        tasks.spawn(driver.run());
        Self { commands, status_sender, presence: Some(presence), tasks }
    }

    /// Also keeps a request open at a replica ([`Client::show_presence`]). So a broker that is killed leaves the routes
    /// within 1.5 s, and not only when its lease ends. Use it only in the process that listens at the registered address.
    #[must_use]
    pub fn with_presence(mut self) -> Self {
        if let Some(presence) = self.presence.take() {
            self.tasks.spawn(presence.run(self.status()));
        }
        self
    }

    /// The state of the registration, and its changes.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<LeaseStatus> {
        self.status_sender.subscribe()
    }

    /// Waits until the lease is no longer kept. If [`LeaseStatus::stopped`] then has no cause, the keeper's task has
    /// panicked.
    pub async fn ended(&self) {
        self.commands.closed().await;
    }

    /// Reports a change of the broker's topics. [`LeaseStatus::settled`] tells when it has been acknowledged.
    pub fn change_topics(&self, change: TopicChange) {
        if change == TopicChange::default() {
            return;
        }
        // The status's lock covers both lines, as in `publish`. So a caller that waits for `settled` after this also
        // waits for this change. Sending fails only after the keeper has stopped.
        self.status_sender.send_modify(|status| {
            status.settled = false;
            let _ = self.commands.send(Command::Change(change));
        });
    }

    /// Unregisters the broker, if this succeeds `within` this time, and stops.
    pub async fn stop(self, within: Duration) -> StopCause {
        let _ = self.commands.send(Command::Leave);
        let mut status = self.status();
        let gone = status.wait_for(|status| status.stopped.is_some());
        let cause = timeout(within, gone).await.ok().and_then(|status| status.ok()?.stopped);
        cause.unwrap_or(StopCause::Asked { unregistered: false })
    }
}
