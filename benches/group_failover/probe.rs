//! The clients. They speak only RocketMQ's protocol, so all systems are measured alike.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use signpost_local::retry;
use signpost_remoting::body::{TopicRouteData, json};
use signpost_remoting::controller::{ControllerInfoHeader, GroupReports};
use signpost_remoting::{Client, RemotingCommand, request};
use signpost_testkit::requests;
use tokio::time::{Instant, sleep};

use crate::support::calls::{client, done, update_topic};
use crate::support::group::{NAME, TOPIC, insist, send};
use crate::support::patient::{STEP_WITHIN, until};
use crate::support::stock::Version;
use crate::support::stock::clients::{Clients, PairOptions};

/// Which controller leads, and which broker is the master.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Roles {
    /// The controllers' leader, as an index of [`Probe::controllers`].
    pub(crate) leader: usize,
    /// The master, as an index of [`Probe::brokers`].
    pub(crate) master: usize,
}

/// The client of one system.
pub(crate) struct Probe {
    pub(crate) controllers: Vec<SocketAddr>,
    pub(crate) brokers: [SocketAddr; 2],
    name_servers: Vec<SocketAddr>,
    client: Client,
    /// Counts requests, so that each goes to the next server.
    turn: Cell<usize>,
}

impl Probe {
    pub(crate) fn new(
        name_servers: Vec<SocketAddr>,
        controllers: Vec<SocketAddr>,
        brokers: [SocketAddr; 2],
    ) -> Self {
        Self { controllers, brokers, name_servers, client: client(), turn: Cell::new(0) }
    }

    pub(crate) async fn create_topic(&self, broker: usize) {
        insist(&self.client, self.brokers[broker], update_topic(TOPIC, 1, 1, 6)).await;
    }

    /// Waits until the controllers' leader says that both brokers are alive and in sync.
    pub(crate) async fn in_sync(&self) -> Roles {
        // This wait is long and not measured, so it need not keep the JVMs busy.
        let roles = retry(STEP_WITHIN, Duration::from_millis(100), || self.roles());
        roles.await.expect("both brokers are in sync")
    }

    async fn roles(&self) -> Result<Roles, Box<dyn std::error::Error>> {
        let asked = RemotingCommand::request(request::CONTROLLER_GET_METADATA_INFO);
        let answer = done(&self.client, self.next_of(&self.controllers), asked).await?;
        let info = ControllerInfoHeader::from_ext(&answer.ext)?;
        let leader = index_of(&self.controllers, &info.leader_address).ok_or("no leader")?;

        let asked = RemotingCommand::request(request::CONTROLLER_GET_SYNC_STATE_DATA)
            .with_body(format!(r#"["{NAME}"]"#));
        let answer = done(&self.client, self.controllers[leader], asked).await?;
        let groups: GroupReports = json::parse(&answer.body)?;
        let group = groups.replicas_info_table.get(NAME).ok_or("no group")?;
        let copies = group.in_sync_replicas.iter().filter(|member| member.alive).count();
        match index_of(&self.brokers, &group.master_address) {
            Some(master) if copies == 2 => Ok(Roles { leader, master }),
            _ => Err(format!("{group:?}").into()),
        }
    }

    /// Asks for the route every 10 ms, and sends whenever it names this broker as the master, until a send is accepted.
    ///
    /// The former master gets no sends. One that is frozen would hold the client for its own time-out, and one that
    /// stops may accept a last message before the outage begins.
    pub(crate) async fn accepted_by(&self, broker: usize) {
        let broker = self.brokers[broker];
        until(&format!("{broker} accepts a send"), || async {
            let asked = requests::route(TOPIC);
            let answer = done(&self.client, self.next_of(&self.name_servers), asked).await?;
            let route =
                TopicRouteData::from_json(&answer.body).map_err(|error| error.to_string())?;
            let master = route.broker_datas.first().and_then(|group| group.broker_addrs.get(&0));
            if master != Some(&broker.to_string()) {
                return Err(format!("the route's master is {master:?}"));
            }
            done(&self.client, broker, send(TOPIC, "", "probe")).await
        })
        .await;
    }

    fn next_of(&self, servers: &[SocketAddr]) -> SocketAddr {
        servers[self.turn.replace(self.turn.get() + 1) % servers.len()]
    }
}

fn index_of(addresses: &[SocketAddr], address: &Option<String>) -> Option<usize> {
    addresses.iter().position(|known| Some(known.to_string()) == *address)
}

/// RocketMQ's default of `pollNameServerInterval`.
pub(crate) const ROUTES_READ_EVERY: Duration = Duration::from_secs(30);

/// A stock Java producer, which learns of a new master only when it reads its routes again. It ends when this is dropped.
pub(crate) struct JavaProducer {
    clients: Clients,
    sends: u32,
}

impl JavaProducer {
    /// Starts the producer, and waits until it has read the route and sent a message.
    pub(crate) async fn start(name_servers: &str, home: &Path) -> Self {
        let mut options = PairOptions::new(name_servers, TOPIC, "bench");
        options.route_interval = ROUTES_READ_EVERY;
        let clients = Clients::start_pair(Version::Five, options, home).await;
        let mut producer = Self { clients, sends: 0 };
        producer.accepted().await;
        producer
    }

    /// Sends every 100 ms, until a send is accepted.
    pub(crate) async fn accepted(&mut self) {
        let deadline = Instant::now() + 4 * ROUTES_READ_EVERY;
        loop {
            self.sends += 1;
            let prefix = self.sends.to_string();
            self.clients.order(&["send", "1", &prefix]).await;
            let heard = self.clients.heard();
            if heard.sent.contains_key(&format!("{prefix}-0")) {
                return;
            }
            assert!(Instant::now() < deadline, "no send is accepted: {:?}", heard.failed.last());
            sleep(Duration::from_millis(100)).await;
        }
    }
}
