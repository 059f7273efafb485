//! A member's process: it gets an id, registers, sends heartbeats to all replicas, and asks for its role again and again,
//! in the order that stock brokers have.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use signpost_chaos::random::Random;
use signpost_chaos::workload::remoting::RemotingConnection;
use signpost_raft::machine::NodeId;
use signpost_remoting::controller::MasterHeader;
use signpost_remoting::{ExtFields, RemotingCommand, request, response};
use tokio::time::sleep;

use super::NAME;
use super::logs::Logs;
use crate::network::remoting_address;
use crate::workload::{CLUSTER, Shared};

const FIRST_PORT: u16 = 10_931;
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(300);
const HEARTBEAT_TIMEOUT_MS: u64 = 1_500;
const ASK_INTERVAL_MS: (u64, u64) = (20, 400);
const PATIENCE: Duration = Duration::from_secs(1);
/// The highest number that a replica can have in a run. Replicas that join get heartbeats too.
const REPLICAS_MAX: NodeId = 4;

pub(super) struct MemberProcess {
    pub(super) number: usize,
    pub(super) logs: Arc<Mutex<Logs>>,
    pub(super) shared: Shared,
}

/// The replica that a process asks. After a failure it takes another one.
struct Controller {
    random: Random,
    connection: RemotingConnection,
}

impl MemberProcess {
    pub(super) async fn run(self, random: Random) {
        let listener = self.shared.nic.bind(FIRST_PORT + self.number as u16);
        let accepting = async { while listener.accept().await.is_ok() {} };
        let working = async {
            let mut controller = Controller { random, connection: self.connection(1) };
            self.register(&mut controller).await;
            let heartbeats = join_all((1..=REPLICAS_MAX).map(|replica| self.beat(replica)));
            tokio::join!(heartbeats, self.write(), self.follow(&mut controller));
        };
        tokio::join!(accepting, working);
    }

    async fn register(&self, controller: &mut Controller) {
        let mut claim = None;
        while self.logs.lock().members[self.number].id.is_none() {
            let Some(id) = claim else {
                let asked = self.request(request::CONTROLLER_GET_NEXT_BROKER_ID);
                let answer = self.ask(controller, asked).await;
                claim = answer.ext.get("nextBrokerId").and_then(|id| id.parse::<u64>().ok());
                continue;
            };
            let mut asked = self.request(request::CONTROLLER_APPLY_BROKER_ID);
            asked.ext.insert("appliedBrokerId", id.to_string());
            asked.ext.insert("registerCheckCode", format!("{};{id}", self.address()));
            match self.ask(controller, asked).await.code {
                response::SUCCESS => self.logs.lock().members[self.number].id = claim,
                _ => claim = None,
            }
        }
        loop {
            let asked = self.request(request::CONTROLLER_REGISTER_BROKER);
            let answer = self.ask(controller, asked).await;
            if answer.code == response::SUCCESS {
                return self.learn(&answer);
            }
        }
    }

    async fn follow(&self, controller: &mut Controller) {
        loop {
            let epoch = self.logs.lock().members[self.number].epoch;
            let wanted = self.logs.lock().wanted(self.number);
            if let Some(wanted) = wanted {
                let mut asked = self.request(request::CONTROLLER_ALTER_SYNC_STATE_SET);
                asked.ext.insert("masterEpoch", epoch.to_string());
                let body = serde_json::to_vec(&wanted).expect("numbers");
                self.ask(controller, asked.with_body(body)).await;
            } else if epoch == 0 {
                // A broker without a role asks for nothing else.
                let asked = self.request(request::CONTROLLER_ELECT_MASTER);
                if !self.ask(controller, asked).await.ext.contains("masterBrokerId") {
                    continue;
                }
            }
            let asked = self.request(request::CONTROLLER_GET_REPLICA_INFO);
            self.learn(&self.ask(controller, asked).await);
        }
    }

    fn learn(&self, answer: &RemotingCommand) {
        let header = MasterHeader::from_ext(&answer.ext).expect("a header");
        if let (Some(master), Some(epoch)) = (header.id, header.master_epoch) {
            let in_sync = serde_json::from_slice(&answer.body).expect("an in-sync set");
            self.logs.lock().learn(self.number, master, epoch, in_sync);
        }
    }

    async fn write(&self) {
        loop {
            self.pause(WRITE_INTERVAL).await;
            self.logs.lock().step(self.number);
        }
    }

    async fn beat(&self, replica: NodeId) {
        let mut connection = self.connection(replica);
        loop {
            if (self.shared.settings.remoting)().iter().any(|(member, _)| *member == replica) {
                let last = self.logs.lock().members[self.number].log.last().copied();
                let (epoch, offset) = last.map_or((-1, 0), |(epoch, place)| (epoch, place + 1));
                let mut heartbeat = self.request(request::BROKER_HEARTBEAT);
                heartbeat.ext.insert("epoch", epoch.to_string());
                heartbeat.ext.insert("maxOffset", offset.to_string());
                heartbeat.ext.insert("heartbeatTimeoutMills", HEARTBEAT_TIMEOUT_MS.to_string());
                let _ = connection.exchange(heartbeat, PATIENCE).await;
            }
            self.pause(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Asks until a replica that has a leader answers. A member that was frozen meanwhile acts on an old answer.
    async fn ask(&self, controller: &mut Controller, asked: RemotingCommand) -> RemotingCommand {
        let undecided =
            [response::SYSTEM_ERROR, signpost_remoting::controller::response::NOT_LEADER];
        loop {
            self.pause(controller.random.millis(ASK_INTERVAL_MS.0, ASK_INTERVAL_MS.1)).await;
            let answer = controller.connection.exchange(asked.clone(), PATIENCE).await.ok();
            self.pause(Duration::ZERO).await;
            if let Some(answer) = answer.filter(|answer| !undecided.contains(&answer.code)) {
                return answer;
            }
            let replica = controller.random.pick(&(self.shared.settings.remoting)()).0;
            controller.connection = self.connection(replica);
        }
    }

    fn connection(&self, replica: NodeId) -> RemotingConnection {
        RemotingConnection::new(&self.shared.settings, remoting_address(replica))
    }

    /// Waits this long, and then for as long as this member is frozen.
    async fn pause(&self, time: Duration) {
        sleep(time).await;
        while self.logs.lock().members[self.number].is_frozen {
            sleep(WRITE_INTERVAL).await;
        }
    }

    fn address(&self) -> String {
        self.shared.nic.address(FIRST_PORT + self.number as u16).to_string()
    }

    /// A request with this member's names, under each of the keys that some request has for them.
    fn request(&self, code: i32) -> RemotingCommand {
        let mut ext = ExtFields::new().with("clusterName", CLUSTER).with("brokerName", NAME);
        ext = ext.with("brokerAddr", self.address()).with("brokerAddress", self.address());
        if let Some(id) = self.logs.lock().members[self.number].id {
            ext = ext.with("brokerId", id).with("masterBrokerId", id);
        }
        RemotingCommand::request(code).with_ext(ext)
    }
}
