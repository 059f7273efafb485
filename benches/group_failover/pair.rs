//! Two brokers of one name, their three controllers, and their faults.

use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_client::{Client, Options};
use signpost_local::cluster::LocalCluster;
use signpost_local::log::tail;
use signpost_local::plan::{CommandOptions, ReplicaPlan};
use signpost_testkit::credentials::{self, TOKEN};
use signpost_testkit::wait::until;
use tokio::time::{Instant, sleep_until};

use crate::java_producer::JavaProducer;
use crate::probe::{NAME, Probe, Roles};
use crate::support::cluster::{Cluster, Settings};
use crate::support::process::Process;
use crate::support::stock::broker::Broker;
use crate::support::stock::{Version, controller, controller_mode, list, name_server};
use crate::{Case, System};

/// The processes of our brokers.
const MEMBERS: [&str; 2] = ["member-1", "member-2"];
/// After this time a controller that has started hears both brokers: a stock one looks for controllers every 3 s. No
/// request tells that of a controller that does not lead.
const HEARD_WITHIN: Duration = Duration::from_secs(5);

/// One system. Its processes end when this is dropped.
pub(crate) struct Pair {
    system: System,
    /// Whether a master may be silent for only 3 s.
    is_short: bool,
    probe: Probe,
    java_producer: Option<JavaProducer>,
    heard_at: Instant,
    /// Our processes. They have their default options, which the replicas of a [`Cluster`] have not.
    local: LocalCluster,
    stock_brokers: Vec<Broker>,
    stock_controllers: Vec<Process>,
    _stock_name_server: Option<Process>,
    /// It has no replicas, and only gives ports and directories.
    place: Cluster,
}

impl Pair {
    /// Starts all processes, and creates the topic.
    pub(crate) async fn start(system: System, is_short: bool) -> Self {
        let mut place = Cluster::prepare(Settings { replicas: 0, ..Settings::default() }).await;
        let program = std::env::var_os("SIGNPOST_PROGRAM");
        let program = program.map_or(env!("CARGO_BIN_EXE_signpost").into(), PathBuf::from);
        let options = CommandOptions::from([("cluster-id".to_owned(), "bench".to_owned())]);
        let local = LocalCluster::new(&program, &place.path("ours"), options).expect("a directory");

        let controllers = vec![place.port(), place.port(), place.port()];
        let (mut name_servers, mut _stock_name_server) = (controllers.clone(), None);
        if system == System::Stock {
            let (address, home) = (place.port(), place.directory("namesrv"));
            name_servers = vec![address];
            _stock_name_server = Some(name_server::start(Version::Five, address, &home, &[]).await);
        } else {
            for (id, remoting) in (1..).zip(&controllers) {
                local.plan_replica(id, ReplicaPlan::new(place.port(), *remoting, place.port()));
            }
            start_name_cluster(&local).await;
        }

        let mut stock_brokers = Vec::new();
        let brokers = [1, 2].map(|number| {
            if system.has_our_brokers() {
                return place.port();
            }
            // `minInSyncReplicas` stays 1, as ours does: with 2 the new master would refuse until the former is back.
            let mut settings = controller_mode(&controllers);
            settings.extend(is_short.then(|| ("controllerHeartBeatTimeoutMills", "3000".into())));
            let broker = Broker::prepare(&mut place, Version::Five, NAME, number)
                .with_name_servers(list(&name_servers))
                .with_settings(settings, Vec::new());
            let address = broker.address();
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
            local,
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
            // The leader goes first, so that it cannot elect anybody.
            if case == Case::WithLeader {
                match self.stock_controllers.get_mut(leader) {
                    Some(controller) => controller.kill(),
                    None => self.local.take(leader as u64 + 1).expect("it runs").kill_blocking(),
                }
            }
            let ours = MEMBERS[master];
            match (case, self.stock_brokers.get_mut(master)) {
                (Case::Killed | Case::WithLeader, Some(stock)) => stock.kill(),
                (Case::Killed | Case::WithLeader, None) => assert!(self.local.kill(ours).await),
                (Case::Stopped, Some(stock)) => stock.stop().await,
                (Case::Stopped, None) => {
                    assert!(self.local.stop(ours).await.expect("it runs").success());
                }
                (Case::Frozen | Case::Frozen3s, Some(stock)) => stock.pause().await,
                (Case::Frozen | Case::Frozen3s, None) => {
                    assert!(self.local.pause(ours).await.expect("our own child"));
                }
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
                self.local.start_replicas().await.expect("the replica starts again");
            }
            self.heard_at = Instant::now() + HEARD_WITHIN;
        }
        match (case, self.stock_brokers.get_mut(master)) {
            (Case::Frozen | Case::Frozen3s, Some(stock)) => stock.resume(),
            (Case::Frozen | Case::Frozen3s, None) => {
                self.local.resume(MEMBERS[master]).expect("our own child");
            }
            _ => self.start_broker(master).await,
        }
        if self.system.has_our_brokers() {
            // Ours waits for no timer, so its start is over only now.
            self.probe.in_sync().await;
        }
    }

    async fn start_broker(&mut self, broker: usize) {
        if let Some(stock) = self.stock_brokers.get_mut(broker) {
            return stock.run().await;
        }
        let mut options = vec![
            ("name", NAME),
            ("replicate", "sync"),
            ("ha-listen", "127.0.0.1:0"),
            // The segments are those of the stock brokers, however full the disk of this machine is.
            ("segment-size", "16MiB"),
            ("disk-clean-above", "1"),
            ("disk-refuse-above", "1"),
        ];
        options.extend(self.is_short.then_some(("lease-ttl", "3s")));
        let token_file = self.place.path("brokers-token").display().to_string();
        if let Some(token) = *TOKEN {
            std::fs::write(&token_file, token).expect("the token is written");
            options.push(("token-file", &token_file));
        }
        let options = options.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let address = self.probe.brokers[broker];
        self.local.start_broker(MEMBERS[broker], address, options.collect()).expect("it starts");
    }

    async fn stock_controller(&self, own: usize) -> Process {
        let home = self.place.directory(&format!("controller-{own}"));
        // With its default of 5 s the scan would take longer than the short time-out itself.
        let scan = self.is_short.then_some(("scanNotActiveBrokerInterval", "1000"));
        controller::start(&self.probe.controllers, own, &home, scan.as_slice()).await
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let replicas = self.local.ids().into_iter().map(|id| self.local.log_path(id));
            let members = MEMBERS.map(|member| self.local.log_path(member));
            for log in replicas.chain(members).filter(|log| log.exists()) {
                eprintln!("---- the end of {}\n{}", log.display(), tail(&log));
            }
        }
    }
}

/// Starts the replicas, and makes them a controller.
async fn start_name_cluster(local: &LocalCluster) {
    local.start_replicas().await.expect("the replicas start");
    let token = std::fs::read_to_string(local.data_dir(1).join("admin-token")).expect("a token");
    let first = local.plan(1).expect("it is planned").http.to_string();
    let names = Client::new([first], Options::default()).expect("an address");
    names.set_token(Some(token.trim().into()));
    until("the upgrade is finished", || names.finish_upgrade()).await;
    if TOKEN.is_some() {
        until("access control is enforced", || credentials::enforce(&names)).await;
    }
}
