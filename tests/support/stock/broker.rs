//! One stock broker.

use std::net::SocketAddr;
use std::path::PathBuf;

use signpost_remoting::response;
use signpost_testkit::wait::until;

use super::Version;
use super::java::{ATTACHED, Memory, add_options, boot, java};
use super::{CLUSTER, list};
use crate::support::calls::{ask, client, update_topic};
use crate::support::cluster::Cluster;
use crate::support::process::Process;

/// A stock broker with its own directory; it may be stopped and started again.
#[derive(Debug)]
pub(crate) struct Broker {
    version: Version,
    /// Shared by a master and its slaves.
    pub(crate) name: String,
    /// 0 is the master. A changed id takes effect at the next start.
    pub(crate) id: i64,
    /// Separated by `;`; or `http://` and an address server that knows them, which it asks after ten seconds.
    name_servers: String,
    /// What clients dial, as it registers it.
    pub(crate) address: SocketAddr,
    /// Where slaves connect to copy its log.
    ha: SocketAddr,
    home: PathBuf,
    /// Settings in addition to those of `config`.
    settings: Vec<(&'static str, String)>,
    java_options: Vec<String>,
    process: Option<Process>,
}

impl Broker {
    /// A broker that has never run, and will register with all replicas.
    pub(crate) fn prepare(cluster: &mut Cluster, version: Version, name: &str, id: i64) -> Self {
        let [address, ha] = cluster.broker_ports();
        Self {
            version,
            name: name.to_owned(),
            id,
            name_servers: cluster.namesrv_addr(),
            address,
            ha,
            home: cluster.directory(&format!("brokers/{name}-{id}")),
            settings: Vec::new(),
            java_options: Vec::new(),
            process: None,
        }
    }

    pub(crate) fn with(mut self, name: &'static str, value: impl ToString) -> Self {
        self.settings.push((name, value.to_string()));
        self
    }

    pub(crate) fn with_java_options(self, java_options: Vec<String>) -> Self {
        Self { java_options, ..self }
    }

    /// Puts the broker in controller mode. Its group's master acknowledges only what all members in sync have.
    pub(crate) fn with_controllers(self, controllers: &[SocketAddr]) -> Self {
        self.with("enableControllerMode", true)
            .with("controllerAddr", list(controllers))
            .with("allAckInSyncStateSet", true)
    }

    /// Gives the broker other name servers, or an address server.
    pub(crate) fn with_name_servers(self, name_servers: String) -> Self {
        Self { name_servers, ..self }
    }

    /// Starts it, for the first time or once more, with the store that it left, and waits until it
    /// has registered and serves.
    pub(crate) async fn run(&mut self) {
        assert!(self.process.is_none(), "{} runs already", self.name);
        let memory = Memory { heap_mib: 256, direct_mib: 128 };
        let main = "org.apache.rocketmq.broker.BrokerStartup";
        let config = [self.config(), self.settings.clone()].concat();
        let config: Vec<_> = config.iter().map(|(name, value)| (*name, &**value)).collect();
        let mut command = java(self.version, &self.home, memory, ATTACHED).await;
        add_options(&mut command, &self.java_options);
        self.process = Some(boot(command, main, &self.home, &config).await);
    }

    /// kill -9.
    pub(crate) fn kill(&mut self) {
        self.process.take().expect("it runs").kill();
    }

    /// Creates a topic with this many queues, as `mqadmin updateTopic -b` does.
    pub(crate) async fn create_topic(&self, topic: &str, queues: u32) {
        let client = client();
        let create = || ask(&client, self.address, update_topic(topic, queues, queues, 6));
        assert_eq!(until("an answer", create).await.code, response::SUCCESS);
    }

    /// Sends SIGTERM, and waits until the broker has unregistered and exited.
    pub(crate) async fn stop(&mut self) {
        self.process.take().expect("it runs").try_stop().await;
    }

    pub(crate) fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("it runs")
    }

    fn config(&self) -> Vec<(&'static str, String)> {
        let store = self.home.join("store");
        let address_server = self.name_servers.strip_prefix("http://");
        let role = if self.id == 0 { "ASYNC_MASTER" } else { "SLAVE" };
        vec![
            ("brokerClusterName", CLUSTER.to_owned()),
            ("brokerName", self.name.clone()),
            ("brokerId", self.id.to_string()),
            ("brokerRole", role.to_owned()),
            ("fetchNamesrvAddrByAddressServer", address_server.is_some().to_string()),
            match address_server {
                Some(address) => ("rmqAddressServerDomain", address.to_owned()),
                None => ("namesrvAddr", self.name_servers.clone()),
            },
            ("listenPort", self.address.port().to_string()),
            ("haListenPort", self.ha.port().to_string()),
            ("brokerIP1", self.address.ip().to_string()),
            ("brokerIP2", self.ha.ip().to_string()),
            // As often as a stock broker can.
            ("registerNameServerPeriod", "10000".to_owned()),
            ("storePathRootDir", store.display().to_string()),
            ("storePathCommitLog", store.join("commitlog").display().to_string()),
            ("autoCreateTopicEnable", "true".to_owned()),
            // Small files: 4.x and 5.x spell the first one differently, and ignore the other's.
            ("mapedFileSizeCommitLog", "16777216".to_owned()),
            ("mappedFileSizeCommitLog", "16777216".to_owned()),
            ("mappedFileSizeConsumeQueue", "60000".to_owned()),
            ("maxHashSlotNum", "10000".to_owned()),
            ("maxIndexNum", "40000".to_owned()),
            ("mappedFileSizeTimerLog", "1048576".to_owned()),
            // By default 5.5.0 spins on a whole core until the first of these intervals is over, for ten seconds, and
            // then uses a sixth of a core to flush its empty timer wheel each second.
            ("transactionMetricFlushInterval", "500".to_owned()),
            ("timerFlushIntervalMs", "30000".to_owned()),
            // By default a broker refuses a message that has waited for 200 ms, which happens on a busy machine.
            ("waitTimeMillsInSendQueue", "3000".to_owned()),
            ("osPageCacheBusyTimeOutMills", "3000".to_owned()),
            ("diskMaxUsedSpaceRatio", "95".to_owned()),
        ]
    }
}
