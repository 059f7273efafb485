//! Puts the name service of one replica together.

use std::sync::{Arc, OnceLock, Weak};

use signpost_raft::replica::Replica;
use tokio::sync::{SetOnce, broadcast};

use crate::access::SecretsKey;
use crate::alarms::Alarms;
use crate::background_tasks::BackgroundTasks;
use crate::concurrency_limit::ConcurrencyLimit;
use crate::config::{NodeConfig, REGISTRATIONS_WAITING_MAX};
use crate::controller::Controller;
use crate::errors::ServiceError;
use crate::keyed_locks::KeyedLocks;
use crate::lessor::Lessor;
use crate::liveness::Liveness;
use crate::log::{Log, Proposer, ReadRounds};
use crate::machine::{PublishedTables, RouteMachine};
use crate::reads::Reads;
use crate::service::{AccessControl, DrainClocks, NameService, ServiceCounters, call_handler};
use crate::topics::Topics;

/// How many events of registrations, such as removals, are kept for a slow listener.
const REGISTRATION_EVENTS_MAX: usize = 16_384;

/// A name service that waits for its log. [`Assembly::new`] makes the machine that the log is opened with, and
/// [`Assembly::start_on`] takes the opened log.
pub struct Assembly {
    config: NodeConfig,
    secrets_key: Option<SecretsKey>,
    published: Arc<PublishedTables>,
    /// The service that is told of each publication, once there is one. The reference is weak, because the service holds
    /// the log, which holds the machine, which holds this.
    observer: Arc<OnceLock<Weak<NameService>>>,
}

impl Assembly {
    /// Checks the settings, reads the key for signing secrets, and makes an empty machine.
    pub fn new(config: NodeConfig) -> Result<(Self, RouteMachine), ServiceError> {
        config.validate()?;
        let key_file = config.remoting.secrets_key_file.as_deref();
        let secrets_key = key_file.map(SecretsKey::load).transpose().map_err(|why| {
            let expected = format!("a file made by `signpost certs`, but {why}");
            ServiceError::invalid("secrets-key-file", expected)
        })?;
        let observer = Arc::default();
        let machine = RouteMachine::new(NameService::change_sink(Arc::clone(&observer)));
        let published = machine.published();
        Ok((Self { config, secrets_key, published, observer }, machine))
    }

    /// Starts the name service on its opened replica. From then on it also answers the calls of other replicas.
    pub fn start_on(self, replica: &Replica<RouteMachine>) -> Arc<NameService> {
        let service = self.start(Arc::new(replica.clone()));
        replica.set_call_handler(call_handler(&service));
        service
    }

    /// Starts the name service and its background tasks on a log.
    pub(crate) fn start(self, log: Arc<dyn Log>) -> Arc<NameService> {
        let Self { config, secrets_key, published, observer } = self;
        let limits = config.limits;
        let background = BackgroundTasks::default();
        let stop = background.stop.clone();
        let alarms = Arc::new(Alarms::default());
        let rounds = Arc::new(ReadRounds::new(
            Arc::clone(&log),
            Arc::clone(&published),
            limits.reads_waiting,
        ));
        let proposals =
            Proposer::new(Arc::clone(&log), Arc::clone(&published), limits.proposals_in_flight);
        let access = AccessControl::new(Arc::clone(&published), Arc::clone(&alarms), secrets_key);
        let lessor = Arc::new(Lessor::new(
            &config,
            Arc::clone(&log),
            Arc::clone(&rounds),
            Arc::clone(&published),
            Arc::clone(&alarms),
            background.clone(),
        ));
        let liveness = Liveness::new(&config.remoting);
        let service = Arc::new(NameService {
            reads: Reads::new(&config, Arc::clone(&published), Arc::clone(&rounds), &stop),
            topics: Topics::new(liveness.client(), Arc::clone(&published)),
            controller: Controller::new(liveness.client(), Arc::clone(&published)),
            log,
            rounds,
            published,
            lessor,
            registration_locks: KeyedLocks::new(REGISTRATIONS_WAITING_MAX, "registrations"),
            proposals,
            alarms,
            access,
            registrations: broadcast::Sender::new(REGISTRATION_EVENTS_MAX),
            outgoing_limit: ConcurrencyLimit::new(limits.forwards_in_flight, "forwarded calls"),
            outgoing_vital_limit: ConcurrencyLimit::new(
                limits.forwards_in_flight,
                "forwarded heartbeats",
            ),
            incoming_limit: ConcurrencyLimit::new(
                limits.forwarded_in_flight,
                "calls of other replicas",
            ),
            counters: ServiceCounters::default(),
            drains: DrainClocks::default(),
            first_catch_up: SetOnce::new(),
            liveness,
            tally: Arc::default(),
            stop,
            background,
            config,
        });
        observer.set(Arc::downgrade(&service)).expect("an assembly is started once");
        // The service was not told of tables that were published before the line above.
        service.access.refresh();
        service.lessor.grant_initial_leases();
        service.spawn_tasks();
        service
    }
}
