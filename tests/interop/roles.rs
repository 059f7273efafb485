//! Random changes of role, crashes, stops and returns in groups of three brokers: the addresses of each
//! group must follow the rules of a stock name server's `RouteInfoManager` (5.x). Such a server runs beside the replicas.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde_json::json;
use signpost_chaos::random::Random;
use signpost_remoting::request;
use signpost_testkit::random::number_from;
use signpost_testkit::wait::until;

use crate::support::calls::{client, fetch};
use crate::support::cluster::{Cluster, Settings};
use crate::support::scripted::ScriptedBroker;
use crate::support::stock::servers::name_server;
use crate::support::stock::{Version, start_cluster};

/// The variable that names another seed.
const SEED: &str = "ROLES_SEED";
const GROUPS: usize = 24;
const ROUNDS: usize = 12;
const MEMBERS: u64 = 3;

/// One place in a group: a process, or none.
struct Slot {
    /// The address at which each of its processes listens; they then register a host name. With `None`, each process
    /// listens at a new address, and registers that address.
    at: Option<SocketAddr>,
    process: Option<(ScriptedBroker, u64)>,
}

struct RoleGroup {
    name: String,
    members: Vec<Slot>,
    /// The addresses by broker id that a stock name server would list for this group.
    addresses: BTreeMap<u64, String>,
    history: Vec<String>,
}

impl RoleGroup {
    async fn step(&mut self, random: &mut Random, cluster: &mut Cluster, servers: &[SocketAddr]) {
        let at = random.below(self.members.len());
        let own_id = at as u64 + 1;
        let Slot { at, process } = &mut self.members[at];
        let steps = match process {
            None => &["slave", "slave", "master"][..],
            Some(_) => &["master", "slave", "again", "crash", "leave"],
        };
        let step = *random.pick(steps);
        self.history.push(format!("{step} {own_id}"));
        let (running, id) = match process.take() {
            Some(process) => process,
            None => {
                let host =
                    at.map_or("127.0.0.1".to_owned(), |_| format!("{}-{own_id}.test", self.name));
                // Not port 0, which may be the port of a process that has just crashed.
                let at = at.unwrap_or_else(|| cluster.port());
                (ScriptedBroker::start_at(&self.name, at, &host, servers).await, own_id)
            }
        };
        // An address has one id, and an id one address: the latest registration's. A process that has ended or
        // unregistered loses the id that it still holds.
        self.addresses.retain(|_, address| *address != running.address);
        let id = match step {
            "master" => 0,
            "slave" => own_id,
            "again" => id,
            "leave" => {
                running.unregister(id).await;
                return running.kill();
            }
            _ => return running.kill(),
        };
        self.addresses.insert(id, running.address.clone());
        running.register(id).await;
        *process = Some((running, id));
    }
}

#[tokio::test]
async fn replicas_and_a_stock_name_server_list_the_same_addresses() {
    let settings = Settings::default().option("brake-share", 1.0);
    let Some(mut cluster) = start_cluster(settings).await else { return };
    let (address, home) = (cluster.port(), cluster.directory("namesrv"));
    let _stock = name_server(Version::Five, address, &home, &[]).await;
    let servers = &[cluster.name_servers(), vec![address]].concat();
    let seed = number_from(SEED).unwrap_or(1);
    eprintln!("{SEED}={seed}");
    let mut random = Random::fork(seed, 0);
    let client = client();
    let mut member = |has_name: bool| Slot { at: has_name.then(|| cluster.port()), process: None };
    let group = |number| RoleGroup {
        name: format!("g{number:02}"),
        members: (0..MEMBERS).map(|_| member(number % 2 == 1)).collect(),
        addresses: BTreeMap::new(),
        history: Vec::new(),
    };
    let mut groups: Vec<RoleGroup> = (0..GROUPS).map(group).collect();
    for _ in 0..ROUNDS {
        for group in &mut groups {
            group.step(&mut random, &mut cluster, servers).await;
        }
        for server in servers {
            until("each group has the addresses of a stock name server's", || async {
                let info = fetch(&client, server, request::GET_BROKER_CLUSTER_INFO).await?;
                for RoleGroup { name, addresses, history, .. } in &groups {
                    let listed = info["brokerAddrTable"][name].get("brokerAddrs");
                    if *listed.unwrap_or(&json!({})) != json!(addresses) {
                        let why = format!("{server}: {listed:?}, not {addresses:?}: {history:?}");
                        return Err(why);
                    }
                }
                Ok(())
            })
            .await;
        }
    }
}
