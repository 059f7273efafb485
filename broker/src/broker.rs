//! [`Broker`]: one broker from its start to its end.
//!
//! Order of a start: configuration, data directory and incarnation, tables, store, listeners, registration. `running.rs`
//! has the order of a stop.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32};

use futures_util::future::{BoxFuture, FutureExt as _, Shared, TryFutureExt as _};
use parking_lot::Mutex;
use signpost_client::tls::PortSecurity;
use signpost_client::types::Registration;
use signpost_client::{
    BrokerIdentity, Client, LeaseKeeper, LeaseOptions, Options, OptionsError, TopicChange,
};
use signpost_remoting::message::StoredMessage;
use signpost_remoting::server::SecuredListener;
use tokio::net::{TcpListener, lookup_host};
use tokio::sync::{Mutex as AsyncMutex, Semaphore, mpsc};
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::attributes::TopicAttributes;
use crate::clock::{self, Clock};
use crate::concurrency_limit::ConcurrencyLimit;
use crate::config::{BrokerConfig, ConfigError};
use crate::data_dir::{DataDir, DataDirError};
use crate::deletions::Deletions;
use crate::groups::Groups;
use crate::held::HeldPulls;
use crate::metrics::Metrics;
use crate::name_cluster::NameCluster;
use crate::name_replicas;
use crate::offsets::Offsets;
use crate::panics::Panics;
use crate::replication::{Member, Replication};
use crate::required_tables::RequiredTables;
use crate::running::{self, Exit, Listeners, RegistrationMode};
use crate::schedule::Schedule;
use crate::service::Service;
use crate::store::disk::FileDisk;
use crate::store::{Recovery, Store, StoreError};
use crate::topics::TopicFile;

const HA_PORT_ADVICE: &str = "by default slaves are served at the port after --listen: choose another one \
                              with --ha-listen";
const TOPICS_PORT_ADVICE: &str = "stock slaves ask for the topics two ports below --listen: choose another \
                                  --listen";

/// Why a broker did not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The options do not fit together.
    #[error("configuration: {0}")]
    Config(#[from] ConfigError),
    /// The list of name replicas cannot be read.
    #[error("configuration: `namesrv`: {0}")]
    Namesrv(#[from] OptionsError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The commit log cannot be used.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A table of topics, groups or offsets cannot be used.
    #[error("the broker's tables cannot be used: {0}")]
    Tables(#[from] io::Error),
    /// The port cannot be listened on, or an address does not resolve.
    #[error("`{option}` {address}: {source}")]
    Address {
        /// The option that names it, such as `listen`.
        option: &'static str,
        /// The address as it was configured.
        address: String,
        /// The system's error.
        source: io::Error,
    },
}

/// A running broker. Dropping it ends it at once, as a crash would: nothing acknowledged is lost,
/// and its registration expires.
pub struct Broker {
    addr: SocketAddr,
    metrics_addr: Option<SocketAddr>,
    stop: CancellationToken,
    task: Shared<BoxFuture<'static, Exit>>,
    _name_replicas: AbortOnDropHandle<()>,
}

impl Broker {
    /// Starts a broker: recovers its log, listens, and registers. It does not wait for the name
    /// cluster: while no replica is reachable it serves clients that know it, and keeps trying.
    pub async fn start(config: BrokerConfig) -> Result<Self, StartError> {
        config.check()?;
        let client = Client::new(&config.namesrv, Options::default())?;
        Self::start_with(config, client, PortSecurity::Plain).await
    }

    /// Like [`Self::start`], with the caller's client of the name cluster, which may have credentials or use TLS.
    /// `security` says whether the port for clients speaks TLS.
    pub async fn start_with(
        config: BrokerConfig,
        client: Client,
        security: PortSecurity,
    ) -> Result<Self, StartError> {
        config.check()?;
        let (changes, topic_changes) = mpsc::unbounded_channel();
        let names = client.clone();
        let opened = spawn_blocking(move || open(config, &names, changes)).await;
        let (mut service, recovery, name_replicas) =
            opened.map_err(|panic| io::Error::other(panic.to_string()))??;

        let config = &service.config;
        let (listener, addr) = listen("listen", &config.listen, None).await?;
        let listener = SecuredListener::new(listener, security.clone());
        let advertised = config.advertise.clone().unwrap_or_else(|| addr.to_string());
        let host = advertised.rsplit_once(':').map_or("", |(host, _)| host).to_owned();
        let advertised =
            if advertised.ends_with(":0") { format!("{host}:{}", addr.port()) } else { advertised };
        let (mut ha_listener, mut stock_slaves) = (None, None);
        if let Some(address) = config.ha_listen_address().filter(|_| config.replicate.is_some()) {
            let advice = config.ha_listen.is_none().then_some(HA_PORT_ADVICE);
            ha_listener = Some(listen("ha-listen", &address, advice).await?);
        }
        if config.stock_slaves {
            let below = SocketAddr::new(addr.ip(), addr.port().saturating_sub(2)).to_string();
            let (listener, _) = listen("stock-slaves", &below, Some(TOPICS_PORT_ADVICE)).await?;
            stock_slaves = Some(SecuredListener::new(listener, security.clone()));
        }
        let store_host = resolve(&advertised).await.map_err(|source| StartError::Address {
            option: "advertise",
            address: advertised.clone(),
            source,
        })?;
        let (metrics, metrics_addr) = match &config.metrics_listen {
            Some(address) => Some(listen("metrics-listen", address, None).await?).unzip(),
            None => (None, None),
        };

        let incarnation = service.data_dir.incarnation();
        let mut registration = Registration {
            address: advertised.clone(),
            lease_ttl_ms: config.lease_ttl.map(|ttl| ttl.as_millis() as u64),
            ..Registration::default()
        };
        let BrokerConfig { cluster, name, id, takeover, ha_advertise, .. } = config.clone();
        let mode = if let Some((ha_listener, ha_addr)) = ha_listener {
            let host = config.own_ha_host().unwrap_or(&host);
            registration.ha_address = ha_advertise.or(Some(format!("{host}:{}", ha_addr.port())));
            let log = service.store.stand_by().await?;
            let replication = Arc::new(Replication::new(&name, &security, log.epochs.last()));
            let member =
                Member::new(&service, &replication, client, registration, ha_listener, security);
            service.replication = Some(replication);
            service.name_cluster.lease = member.lease.subscribe();
            RegistrationMode::InGroup(Box::new(member))
        } else {
            let table = service.topics.table();
            registration.data_version = Some(table.data_version.into());
            registration.topics = table.to_register();
            let identity = BrokerIdentity { cluster, name, id };
            let options = LeaseOptions { incarnation, takeover, seed: None };
            let data_dir = service.data_dir.clone();
            let keeper = LeaseKeeper::start_on(data_dir, client, identity, registration, options)
                .with_presence();
            service.name_cluster.lease = keeper.status();
            RegistrationMode::Alone(keeper)
        };

        service.store_host = store_host;
        tracing::info!(
            %addr, advertised, incarnation, messages = recovery.messages,
            log_end = recovery.end_offset, replayed_from = recovery.replayed_from, "broker started"
        );
        let (service, stop) = (Arc::new(service), CancellationToken::new());
        let _name_replicas =
            AbortOnDropHandle::new(tokio::spawn(service.panics.watch(name_replicas)));
        let listeners = Listeners { clients: listener, metrics, stock_slaves };
        let running = running::run(listeners, service, mode, topic_changes, stop.clone());
        let task = AbortOnDropHandle::new(tokio::spawn(running));
        let failed = |panic| Exit::Failed(format!("the broker's task ended: {panic}"));
        let task = task.unwrap_or_else(failed).boxed().shared();
        Ok(Self { addr, metrics_addr, stop, task, _name_replicas })
    }

    /// The address that it listens on.
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// The address at which it serves metrics over HTTP, if it does.
    pub fn metrics_addr(&self) -> Option<SocketAddr> {
        self.metrics_addr
    }

    /// Waits until it has ended by itself: it was superseded, its store has failed, or a part of it has panicked.
    pub async fn ended(&mut self) -> Exit {
        self.task.clone().await
    }

    /// Unregisters, answers the requests that are under way, stores what is queued, and ends.
    pub async fn shutdown(mut self) -> Exit {
        self.stop.cancel();
        self.ended().await
    }
}

/// Reads all that is on the disk. The service's `store_host` is not known yet. The future is that of
/// [`name_replicas::remember`].
fn open(
    config: BrokerConfig,
    names: &Client,
    changes: mpsc::UnboundedSender<TopicChange>,
) -> Result<(Service, Recovery, impl Future<Output = ()> + use<>), StartError> {
    let (now_ms, slave_reads_behind) = (clock::wall_ms(), config.slave_reads_limit()?);
    let (data_dir, lock) = DataDir::open(&config, now_ms.unsigned_abs())?;
    let file = |name: &str| config.data_dir.join(name);
    let mut required = RequiredTables::check(&config.data_dir)?;
    let topics = TopicFile::open(required.add("topics.json"), &config, changes)?;
    let attributes = TopicAttributes::open(required.add("topicAttributes.json"))?;
    let groups = Groups::open(required.add("subscriptionGroup.json"), config.groups_max)?;
    let offsets = Arc::new(Offsets::open(required.add("consumerOffset.json"))?);
    let clock = Arc::new(Clock::open(file("clock"))?);
    let levels_ms = config.delay_levels_ms();
    let mut schedule = Schedule::open(required.add("delayOffset.json"), levels_ms, clock.clone())?;
    let name_replicas = name_replicas::remember(file("nameReplicas.json"), names.clone())?;

    let held_per_connection = config.in_flight_max - config.in_flight_max / 4;
    let held = Arc::new(HeldPulls::new(config.held_pulls_max, held_per_connection));
    let waking = held.clone();
    let wake = Box::new(move |message: &StoredMessage| waking.arrived(message));
    // The store keeps the lock. So, however the broker ends, no other process opens the directory before the thread
    // that writes the log has ended.
    let disk = FileDisk::open(&config.data_dir, Some(lock))?;
    let (store, recovery) = Store::open_on(disk, config.store_options(data_dir.log_id()), wake)?;
    schedule.started.log_end = recovery.end_offset.cast_signed();
    // A member of a group does this when it becomes the master.
    if config.replicate.is_none() {
        schedule.limit_progress(&store.reader())?;
        let is_lowered = offsets.limit(&store.reader());
        offsets.write();
        if is_lowered && offsets.is_unsaved() {
            let why =
                "cannot write the lowered consumer offsets, so groups could skip new messages";
            return Err(std::io::Error::other(why).into());
        }
    }
    let log_start = store.reader().stats().log_start;
    let deletions =
        Deletions::open(required.add("deletedTopics.json"), log_start, recovery.end_offset)?;
    required.store()?;
    let service = Service {
        data_dir: Arc::new(data_dir),
        clock,
        reader: store.reader(),
        store,
        replication: None,
        slave_reads_behind,
        topics: Arc::new(topics),
        attributes,
        deletions,
        name_cluster: NameCluster::new(names, &config.name),
        topic_changes: AsyncMutex::default(),
        groups: Arc::new(groups),
        offsets,
        clients: Mutex::default(),
        locks: Mutex::default(),
        held,
        schedule,
        metrics: Metrics::new(now_ms),
        connections: Default::default(),
        waiting_bytes: Arc::new(Semaphore::new(config.pending_max.min(Semaphore::MAX_PERMITS))),
        reads: ConcurrencyLimit::new(config.reads_at_once as usize, config.reads_max),
        store_host: ([0, 0, 0, 0], 0).into(),
        next_queue: AtomicU32::new(0),
        tasks: TaskTracker::new(),
        panics: Panics::default(),
        stopping: AtomicBool::new(false),
        config,
    };
    Ok((service, recovery, name_replicas))
}

/// `advice` is for a port that follows from `--listen`. The operator has not named it, so an error says where it comes from.
async fn listen(
    option: &'static str,
    address: &str,
    advice: Option<&str>,
) -> Result<(TcpListener, SocketAddr), StartError> {
    let failed = |mut source: io::Error| {
        if let Some(advice) = advice {
            source = io::Error::new(source.kind(), format!("{source}; {advice}"));
        }
        StartError::Address { option, address: address.to_owned(), source }
    };
    let listener = signpost_remoting::listen::listen(address).await.map_err(failed)?;
    let addr = listener.local_addr().map_err(failed)?;
    Ok((listener, addr))
}

/// The address that goes into messages: IPv4 if there is one, which every client can read.
async fn resolve(advertised: &str) -> io::Result<SocketAddr> {
    let found = lookup_host(advertised).await?;
    let address = found.min_by_key(SocketAddr::is_ipv6).ok_or(io::ErrorKind::NotFound)?;
    if address.ip().is_unspecified() {
        let problem = "is no address that clients can dial: set `advertise` to one";
        return Err(io::Error::new(io::ErrorKind::AddrNotAvailable, problem));
    }
    Ok(address)
}
