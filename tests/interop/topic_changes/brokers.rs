//! Our brokers, each behind proxies of its own to and from the name cluster: killed, stopped, frozen and
//! cut off. Producers and consumers reach them all the time.

use std::net::SocketAddr;
use std::os::unix::process::ExitStatusExt as _;

use signpost_local::proxy::Proxy;

use crate::support::cluster::Cluster;
use crate::support::process::Process;

const SIGTERM: i32 = 15;

#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::VariantArray)]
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

#[derive(Debug)]
pub(crate) struct TestBroker {
    pub(crate) name: String,
    /// Where producers and consumers reach it.
    pub(crate) address: SocketAddr,
    /// Whether the broker creates a topic automatically for its first message.
    pub(crate) makes_topics: bool,
    pub(crate) trouble: Option<Trouble>,
    process: Process,
    /// One proxy from the broker to the name cluster, and one from the name cluster to the broker.
    proxies: [Proxy; 2],
}

impl TestBroker {
    pub(crate) async fn start(cluster: &mut Cluster, name: &str, makes_topics: bool) -> Self {
        let address = cluster.port();
        let proxies = [Proxy::start(&cluster.http_servers()).await, Proxy::start(&[address]).await];
        let process = launch(cluster, name, address, makes_topics, &proxies);
        Self { name: name.to_owned(), address, makes_topics, trouble: None, process, proxies }
    }

    pub(crate) async fn suffer(&mut self, trouble: Trouble) {
        let process = &mut self.process;
        match trouble {
            Trouble::Killed => process.kill(),
            Trouble::Stopped => {
                let end = process.try_stop().await;
                // A broker that has just started has no signal handler yet, so the signal kills it.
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
            Some(Trouble::Killed | Trouble::Stopped) => {
                self.process =
                    launch(cluster, &self.name, self.address, self.makes_topics, &self.proxies)
            }
            Some(Trouble::Frozen) => self.process.resume(),
            Some(Trouble::CutOff) => self.proxies.iter().for_each(Proxy::restore),
        }
    }

    /// Nothing in its log is unexpected, and it runs.
    pub(crate) fn assert_sound(&mut self) {
        assert_eq!(self.process.exit_status(), None, "{} ended by itself", self.name);
        let expected =
            ["registration is gone: registering again", "cut the commit log's torn tail"];
        self.process.assert_clean_log(&expected);
    }
}

fn launch(
    cluster: &Cluster,
    name: &str,
    at: SocketAddr,
    creates: bool,
    by: &[Proxy; 2],
) -> Process {
    let switch = ["env".to_owned(), format!("SIGNPOST_AUTO_CREATE_TOPICS={creates}")];
    let (namesrv, advertise) = (format!("http://{}", by[0].address), by[1].address.to_string());
    cluster.start_broker_by(&switch, name, at, &[("namesrv", &namesrv), ("advertise", &advertise)])
}
