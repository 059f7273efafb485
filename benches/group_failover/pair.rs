//! Two brokers of one name, their three controllers, and their faults.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_local::plan::on_any_disk;
use signpost_testkit::credentials::TOKEN;
use tokio::time::{Instant, sleep_until};

use crate::probe::{JavaProducer, Probe, Roles};
use crate::support::cluster::{Cluster, Settings};
use crate::support::group::NAME;
use crate::support::process::Process;
use crate::support::stock::broker::Broker;
use crate::support::stock::servers::{controller, name_server};
use crate::support::stock::{Version, list};
use crate::{Case, System};

/// Within this time after its start, a controller gets heartbeats from both brokers: a stock broker looks for controllers
/// every 3 s. The wait is fixed because no request shows whether a controller that does not lead gets them.
const HEARD_WITHIN: Duration = Duration::from_secs(5);

/// One system. Its processes end when this is dropped.
pub(crate) struct Pair {
    system: System,
    /// Whether a master may be silent for only 3 s.
    is_short: bool,
    probe: Probe,
    java_producer: Option<JavaProducer>,
    heard_at: Instant,
    our_brokers: BTreeMap<usize, Process>,
    stock_brokers: Vec<Broker>,
    stock_controllers: Vec<Process>,
    _stock_name_server: Option<Process>,
    /// Our replicas. For the stock system it has no replicas, and only gives ports and directories.
    place: Cluster,
}

impl Pair {
    /// Starts all processes, and creates the topic.
    pub(crate) async fn start(system: System, is_short: bool) -> Self {
        let replicas = if system == System::Stock { 0 } else { 3 };
        let mut place = Cluster::start(Settings { replicas, ..Settings::measured() }).await;
        let (name_servers, controllers, _stock_name_server) = if system == System::Stock {
            let (address, home) = (place.port(), place.directory("namesrv"));
            let process = name_server(Version::Five, address, &home, &[]).await;
            (vec![address], vec![place.port(), place.port(), place.port()], Some(process))
        } else {
            place.finish_upgrade().await;
            if TOKEN.is_some() {
                place.enforce_for_benchmarks().await;
            }
            (place.name_servers(), place.name_servers(), None)
        };

        let mut stock_brokers = Vec::new();
        let brokers = [1, 2].map(|number| {
            if system.has_our_brokers() {
                return place.port();
            }
            // `minInSyncReplicas` stays 1, like ours: with 2 the new master would refuse sends until the old one is back.
            let mut broker = Broker::prepare(&mut place, Version::Five, NAME, number)
                .with_name_servers(list(&name_servers))
                .with_controllers(&controllers);
            if is_short {
                broker = broker.with("controllerHeartBeatTimeoutMills", 3000);
            }
            let address = broker.address;
            stock_brokers.push(broker);
            address
        });
        let listed = list(&name_servers);
        let mut pair = Self {
            system,
            is_short,
            probe: Probe::new(name_servers, controllers, brokers),
            java_producer: None,
            heard_at: Instant::now() + HEARD_WITHIN,
            our_brokers: BTreeMap::new(),
            stock_brokers,
            stock_controllers: Vec::new(),
            _stock_name_server,
            place,
        };
        if system == System::Stock {
            pair.stock_controllers = join_all((0..3).map(|own| pair.stock_controller(own))).await;
        }
        for broker in 0..2 {
            pair.start_broker(broker).await;
        }
        let Roles { master, .. } = pair.probe.in_sync().await;
        pair.probe.create_topic(master).await;
        if !system.has_our_brokers() {
            // A stock slave copies its master's topics only every ten seconds.
            pair.probe.create_topic(1 - master).await;
        }
        if system == System::Java {
            pair.java_producer =
                Some(JavaProducer::start(&listed, &pair.place.directory("producer")).await);
        }
        pair
    }

    /// Waits until both brokers are in sync, and the master accepts a send.
    pub(crate) async fn ready(&self) -> Roles {
        sleep_until(self.heard_at).await;
        let roles = self.probe.in_sync().await;
        self.probe.accepted_by(roles.master).await;
        roles
    }

    /// Causes the fault, and returns the time until the former slave has accepted a send.
    pub(crate) async fn fail(&mut self, case: Case, Roles { leader, master }: Roles) -> Duration {
        let began = Instant::now();
        let fault = async {
            // The leader is killed first, so that it cannot elect a new master.
            if case == Case::WithLeader {
                match self.stock_controllers.get_mut(leader) {
                    Some(controller) => controller.kill(),
                    None => self.place.kill(leader as u64 + 1),
                }
            }
            let ours = self.our_brokers.get_mut(&master);
            match (case, self.stock_brokers.get_mut(master)) {
                (Case::Killed | Case::WithLeader, Some(stock)) => stock.kill(),
                (Case::Killed | Case::WithLeader, None) => ours.expect("it runs").kill(),
                (Case::Stopped, Some(stock)) => stock.stop().await,
                (Case::Stopped, None) => ours.expect("it runs").stop().await,
                (Case::Frozen | Case::Frozen3s, Some(stock)) => stock.process().pause().await,
                (Case::Frozen | Case::Frozen3s, None) => ours.expect("it runs").pause().await,
            }
        };
        let accepted = async {
            self.probe.accepted_by(1 - master).await;
            if let Some(producer) = &mut self.java_producer {
                producer.accepted().await;
            }
            began.elapsed()
        };
        tokio::join!(fault, accepted).1
    }

    /// Brings the victims back, and waits until they run.
    pub(crate) async fn restore(&mut self, case: Case, Roles { leader, master }: Roles) {
        if case == Case::WithLeader {
            if self.system == System::Stock {
                self.stock_controllers[leader] = self.stock_controller(leader).await;
            } else {
                self.place.start_all().await;
            }
            self.heard_at = Instant::now() + HEARD_WITHIN;
        }
        match (case, self.stock_brokers.get_mut(master)) {
            (Case::Frozen | Case::Frozen3s, Some(stock)) => stock.process().resume(),
            (Case::Frozen | Case::Frozen3s, None) => {
                self.our_brokers.get_mut(&master).expect("it runs").resume();
            }
            _ => self.start_broker(master).await,
        }
        if self.system.has_our_brokers() {
            // Our broker waits for no timer to get in sync, so catching up counts as part of its restart.
            self.probe.in_sync().await;
        }
    }

    async fn start_broker(&mut self, broker: usize) {
        if let Some(stock) = self.stock_brokers.get_mut(broker) {
            return stock.run().await;
        }
        let (disk, file) = (on_any_disk(), self.place.path("brokers-token"));
        std::fs::write(&file, TOKEN.unwrap_or_default()).expect("the token is written");
        let mut own = vec![("name", NAME), ("replicate", "sync"), ("ha-listen", "127.0.0.1:0")];
        own.extend(disk.iter().map(|(option, value)| (&**option, &**value)));
        // The same segment size as the stock brokers have.
        own.push(("segment-size", "16MiB"));
        own.extend(self.is_short.then_some(("lease-ttl", "3s")));
        own.extend(TOKEN.map(|_| ("token-file", file.to_str().expect("text"))));
        let (name, address) = (format!("member-{}", broker + 1), self.probe.brokers[broker]);
        self.our_brokers.insert(broker, self.place.start_broker(&name, address, &own));
    }

    async fn stock_controller(&self, own: usize) -> Process {
        let home = self.place.directory(&format!("controller-{own}"));
        // With its default of 5 s the scan would take longer than the short time-out itself.
        let scan = self.is_short.then_some(("scanNotActiveBrokerInterval", "1000"));
        controller(&self.probe.controllers, own, &home, scan.as_slice()).await
    }
}
