//! Brokers that speak to a controller as stock ones do, and store nothing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use signpost_remoting::controller::{InSyncSet, MasterHeader};
use signpost_remoting::{Client, ClientOptions, RemotingCommand, Reply, request, response};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::DropGuard;

use crate::requests::{answer_with, command};
use crate::stock_broker::Stock;
use crate::wait::{PATIENCE, until};

/// The RocketMQ cluster of these brokers.
pub const CLUSTER: &str = "C";

/// How long a broker takes to answer the notice of a new role.
pub const ROLE_TAKES: Duration = Duration::from_millis(200);

/// A version of the protocol whose registrations have the master epoch.
const VERSION_5: i32 = 475;

/// A broker's process. Dropping it closes its port and its connections.
pub struct GroupBroker {
    pub id: u64,
    pub address: String,
    pub heartbeat_interval: Duration,
    name: String,
    controllers: Vec<SocketAddr>,
    client: Client,
    notices: Arc<Notices>,
    heartbeat: Option<RemotingCommand>,
    heartbeats: JoinSet<()>,
    _port: DropGuard,
}

/// Answers the controller's notices of a new role (`NOTIFY_BROKER_ROLE_CHANGED`).
#[derive(Default)]
struct Notices {
    /// The master that the broker was last told of.
    master: Mutex<Option<MasterHeader>>,
    /// When it was first told of that master.
    told_at: Mutex<Option<Instant>>,
    are_refused: AtomicBool,
}

impl Notices {
    fn answer(&self, notice: &RemotingCommand) -> Reply {
        assert_eq!(notice.code, request::NOTIFY_BROKER_ROLE_CHANGED);
        if self.are_refused.load(Ordering::Relaxed) {
            return Reply::later(async { RemotingCommand::response(response::NO_PERMISSION) });
        }
        let (told, mut master) =
            (MasterHeader::from_ext(&notice.ext).expect("a master"), self.master.lock());
        if master.as_ref().is_none_or(|last| last.id != told.id) {
            *self.told_at.lock() = Some(Instant::now());
        }
        *master = Some(told);
        if notice.is_oneway() {
            return Reply::Nothing;
        }
        Reply::later(async {
            tokio::time::sleep(ROLE_TAKES).await;
            RemotingCommand::response(response::SUCCESS)
        })
    }
}

impl GroupBroker {
    /// A broker that listens on a local port, and has not contacted a controller yet.
    pub async fn new(name: &str, id: u64, controllers: &[SocketAddr]) -> Self {
        let notices = Arc::<Notices>::default();
        let told = Arc::clone(&notices);
        let (address, _port) = answer_with(move |_, notice| told.answer(&notice)).await;
        Self {
            id,
            address,
            heartbeat_interval: Duration::from_millis(100),
            name: name.to_owned(),
            controllers: controllers.to_vec(),
            client: Client::new(ClientOptions::default()),
            notices,
            heartbeat: None,
            heartbeats: JoinSet::new(),
            _port,
        }
    }

    /// A request about this broker, with these further fields.
    pub fn request(&self, code: i32, fields: &[(&str, &str)]) -> RemotingCommand {
        let own = [
            ("clusterName", CLUSTER),
            ("brokerName", &self.name),
            ("brokerId", &self.id.to_string()),
            ("brokerAddr", &self.address),
            ("brokerAddress", &self.address),
        ];
        command(code, &[&own, fields].concat())
    }

    /// The answer of the first controller that has a leader.
    pub async fn ask(&self, request: RemotingCommand) -> RemotingCommand {
        until("a controller answers", || async {
            let mut seen = Vec::new();
            for controller in &self.controllers {
                match self.client.invoke(&controller.to_string(), request.clone(), PATIENCE).await {
                    Ok(answer) if ![response::SYSTEM_ERROR, 2007].contains(&answer.code) => {
                        return Ok(answer);
                    }
                    other => seen.push(other),
                }
            }
            Err(seen)
        })
        .await
    }

    /// Like `ask`, for a request about this broker that has no further fields.
    pub async fn call(&self, code: i32) -> RemotingCommand {
        self.ask(self.request(code, &[])).await
    }

    /// Starts for the first time, in a group whose first master is member 1, and sends heartbeats with this time-out.
    pub async fn join(&mut self, timeout: Duration) {
        for asked in [self.claim(), self.request(request::CONTROLLER_REGISTER_BROKER, &[])] {
            assert_eq!(self.ask(asked).await.code, response::SUCCESS);
        }
        self.call(request::CONTROLLER_ELECT_MASTER).await;
        self.beat(100, timeout);
        self.register_routes(if self.id == 1 { 0 } else { self.id }, 1).await;
    }

    pub fn claim(&self) -> RemotingCommand {
        let (id, code) = (self.id.to_string(), format!("{};1", self.address));
        let fields = [("appliedBrokerId", &*id), ("registerCheckCode", &*code)];
        self.request(request::CONTROLLER_APPLY_BROKER_ID, &fields)
    }

    pub fn alter(&self, master_epoch: i32, epoch: i32, members: &[u64]) -> RemotingCommand {
        let (id, master_epoch) = (self.id.to_string(), master_epoch.to_string());
        let set = InSyncSet { members: members.iter().copied().collect(), epoch };
        let fields = [("masterBrokerId", &*id), ("masterEpoch", &*master_epoch)];
        self.request(request::CONTROLLER_ALTER_SYNC_STATE_SET, &fields)
            .with_body(serde_json::to_vec(&set).expect("JSON"))
    }

    /// Asks a controller for the master and the in-sync set of this broker's group.
    pub async fn group(&self) -> (MasterHeader, InSyncSet) {
        let answer = self.call(request::CONTROLLER_GET_REPLICA_INFO).await;
        assert_eq!(answer.code, response::SUCCESS, "{answer:?}");
        let master = MasterHeader::from_ext(&answer.ext).expect("a header");
        (master, serde_json::from_slice(&answer.body).expect("a set"))
    }

    /// As the master, makes these members the in-sync set.
    pub async fn set_in_sync(&self, members: &[u64]) {
        until("the in-sync set changes", || async {
            let (master, set) = self.group().await;
            if set.members == members.iter().copied().collect() {
                return Ok(());
            }
            let alter = self.alter(master.master_epoch.expect("an epoch"), set.epoch, members);
            Err(self.ask(alter).await)
        })
        .await;
    }

    /// Sends heartbeats from now on. They report `max_offset`, and that the broker is dead after `timeout` without one.
    pub fn beat(&mut self, max_offset: i64, timeout: Duration) {
        self.fall_silent();
        let (offset, timeout) = (max_offset.to_string(), timeout.as_millis().to_string());
        let epoch = if max_offset == 0 { "-1" } else { "1" };
        let fields =
            [("epoch", epoch), ("maxOffset", &*offset), ("heartbeatTimeoutMills", &*timeout)];
        let heartbeat = self.heartbeat.insert(self.request(request::BROKER_HEARTBEAT, &fields));
        let interval = self.heartbeat_interval;
        for controller in &self.controllers {
            let (client, to, heartbeat) =
                (self.client.clone(), controller.to_string(), heartbeat.clone());
            self.heartbeats.spawn(async move {
                loop {
                    // A controller may be down.
                    client.notify(&to, heartbeat.clone(), PATIENCE).await.ok();
                    tokio::time::sleep(interval).await;
                }
            });
        }
    }

    /// Sends the current heartbeat to each controller, and waits for the answer. The periodic heartbeats are one-way.
    pub async fn until_heard(&self) {
        let heartbeat = self.heartbeat.as_ref().expect("it sends heartbeats");
        for to in self.controllers.iter().map(SocketAddr::to_string) {
            until("it is heard", || self.client.invoke(&to, heartbeat.clone(), PATIENCE)).await;
        }
    }

    /// Sends no more heartbeats. Its connections and its port stay open.
    pub fn fall_silent(&mut self) {
        self.heartbeats = JoinSet::new();
    }

    /// Registers its routes under this id and master epoch. It has two topics: one with the broker's name, and `shared`.
    pub async fn register_routes(&self, id: u64, master_epoch: i32) -> RemotingCommand {
        let mut stock = Stock::new(&self.name, &[&self.name, "shared"]).at(&self.address);
        stock.header.ha_server_addr = format!("ha-of-{}:1", self.id);
        stock.body.data_version.state_version = master_epoch.into();
        self.ask(Stock { version: VERSION_5, ..stock }.with_id(id).registration()).await
    }

    /// Refuses the notices of its role from now on, as a broker with access control does without the right key.
    pub fn refuse_notices(&self) {
        self.notices.are_refused.store(true, Ordering::Relaxed);
    }

    /// The master that it was last told of.
    pub fn last_told(&self) -> Option<MasterHeader> {
        self.notices.master.lock().clone()
    }

    /// When it was first told of that master. This is exact, whereas [`Self::told_of`] polls.
    pub fn told_at(&self) -> Option<Instant> {
        *self.notices.told_at.lock()
    }

    /// Waits until it was told that this member is the master, and returns the master epoch.
    pub async fn told_of(&self, master: u64) -> i32 {
        until("a broker is told its role", || async {
            let last = self.last_told();
            let wanted = last.as_ref().filter(|last| last.id == Some(master));
            wanted.and_then(|last| last.master_epoch).ok_or(last.clone())
        })
        .await
    }
}

impl Drop for GroupBroker {
    fn drop(&mut self) {
        self.fall_silent();
        self.client.close();
    }
}
