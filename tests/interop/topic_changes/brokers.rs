//! Our brokers, each behind proxies of its own to and from the name cluster: killed, stopped, frozen and
//! cut off. Producers and consumers reach them all the time.

use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;

use crate::support::cluster::Cluster;
use crate::support::logs;
use crate::support::process::Process;
use crate::support::proxy::Proxy;

/// What a broker's log may say beside "all is well", for that is what happens here.
const ALLOWED: &[&str] = &[
    "name cluster: will try again",
    "registration is gone: registering again",
    "cut the commit log's torn tail, never acknowledged",
    "the system allows this process",
];

const SIGTERM: i32 = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// kill -9.
    Killed,
    /// SIGTERM: it unregisters.
    Stopped,
    /// SIGSTOP.
    Frozen,
    /// Nothing passes between it and the name cluster.
    CutOff,
}

impl Trouble {
    pub(crate) const ALL: [Self; 4] = [Self::Killed, Self::Stopped, Self::Frozen, Self::CutOff];
}

#[derive(Debug)]
pub(crate) struct Broker {
    pub(crate) name: String,
    /// Where producers and consumers reach it.
    pub(crate) address: SocketAddr,
    /// Whether a message may make its topic here.
    pub(crate) makes_topics: bool,
    pub(crate) trouble: Option<Trouble>,
    /// The command that starts it.
    line: String,
    process: Option<Process>,
    /// Between it and the name cluster, both ways.
    proxies: [Proxy; 2],
}

impl Broker {
    pub(crate) async fn start(cluster: &mut Cluster, name: &str, makes_topics: bool) -> Self {
        let address = cluster.port();
        let replicas: Vec<SocketAddr> =
            cluster.ids().into_iter().map(|id| cluster.http(id)).collect();
        // A client that is given one address keeps to it, as with a load balancer.
        let proxies = [Proxy::start(&replicas).await, Proxy::start(&[address]).await];
        let line = format!(
            "broker --namesrv http://{} --name {name} --listen {address} --advertise {} \
             --data-dir {} --segment-size 8MiB --auto-create-topics={makes_topics}",
            proxies[0].address,
            proxies[1].address,
            cluster.path(name).display()
        );
        let name = name.to_owned();
        let (trouble, process) = (None, None);
        let mut broker = Self { name, address, makes_topics, trouble, line, process, proxies };
        broker.run(cluster);
        broker
    }

    fn run(&mut self, cluster: &Cluster) {
        let log = cluster.path(&format!("logs/{}.log", self.name));
        self.process = Some(Process::signpost(&self.name, &[], &self.line, &log));
    }

    pub(crate) async fn suffer(&mut self, trouble: Trouble) {
        let process = self.process.as_mut().expect("it runs");
        match trouble {
            Trouble::Killed => process.kill(),
            Trouble::Stopped => {
                process.terminate();
                let end = process.ended().await;
                // One that has just begun ends by the signal itself.
                let is_asked = end.success() || end.signal() == Some(SIGTERM);
                assert!(is_asked, "{} was stopped, and ended with {end}", self.name);
            }
            Trouble::Frozen => process.pause().await,
            Trouble::CutOff => self.proxies.iter().for_each(Proxy::cut),
        }
        self.trouble = Some(trouble);
    }

    /// Ends its trouble, if it is in any.
    pub(crate) fn recover(&mut self, cluster: &Cluster) {
        match self.trouble.take() {
            None => {}
            Some(Trouble::Killed | Trouble::Stopped) => self.run(cluster),
            Some(Trouble::Frozen) => self.process.as_mut().expect("it runs").resume(),
            Some(Trouble::CutOff) => self.proxies.iter().for_each(Proxy::restore),
        }
    }

    /// Nothing in its log is unexpected, and it runs.
    pub(crate) fn is_sound(&mut self) -> Result<(), String> {
        let process = self.process.as_mut().expect("it was started");
        if let Some(end) = process.end() {
            return Err(format!("{} ended by itself: {end}", self.name));
        }
        let unexpected = logs::unexpected(&process.log(), ALLOWED);
        match unexpected.is_empty() {
            true => Ok(()),
            false => Err(format!("{} said: {}", self.name, unexpected.join("\n"))),
        }
    }
}
