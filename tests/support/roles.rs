//! Random changes of role, crashes, stops and returns in groups of three brokers: the addresses of each
//! group must follow the rules of a stock name server's `RouteInfoManager` (5.x).

use std::collections::BTreeMap;
use std::net::SocketAddr;

use signpost_chaos::random::Random;
use signpost_remoting::body::ClusterInfo;
use signpost_remoting::{Client, ClientOptions, RemotingCommand, request};
use signpost_testkit::random::number_from;
use signpost_testkit::wait::until;

use super::calls::done;
use super::cluster::Cluster;
use super::scripted::ScriptedBroker;

/// The variable that names another seed.
const SEED: &str = "ROLES_SEED";
const GROUPS: usize = 24;
const ROUNDS: usize = 12;
const MEMBERS: u64 = 3;

/// What a stock name server knows of a group.
#[derive(Debug, Default)]
struct Model {
    addresses: BTreeMap<u64, String>,
}

impl Model {
    /// An address has one id, and an id one address: the latest registration's.
    fn register(&mut self, id: u64, address: &str) {
        self.addresses.retain(|other, of| of != address || *other == id);
        self.addresses.insert(id, address.to_owned());
    }

    /// A process that has ended or unregistered takes what it still holds.
    fn leave(&mut self, address: &str) {
        self.addresses.retain(|_, of| of != address);
    }
}

/// One place in a group: a process, or none.
struct Place {
    /// Where each of its processes listens, and registers a name; None: somewhere else each time, and they
    /// register that address.
    at: Option<SocketAddr>,
    process: Option<(ScriptedBroker, u64)>,
}

struct Group {
    name: String,
    members: Vec<Place>,
    model: Model,
    history: Vec<String>,
}

impl Group {
    async fn step(&mut self, random: &mut Random, cluster: &mut Cluster, servers: &[SocketAddr]) {
        let at = random.below(self.members.len() as u64) as usize;
        let own_id = at as u64 + 1;
        let Place { at, process } = &mut self.members[at];
        let steps = match process {
            None => &["slave", "slave", "master"][..],
            Some(_) => &["master", "slave", "again", "crash", "leave"],
        };
        let step = *random.pick(steps);
        self.history.push(format!("{step} {own_id}"));
        if process.is_none() {
            let started = match at {
                // Not port 0, which may be the port of a process that has just crashed.
                None => {
                    ScriptedBroker::start_at(&self.name, cluster.port(), "127.0.0.1", servers).await
                }
                Some(at) => {
                    let host = format!("{}-{own_id}.test", self.name);
                    ScriptedBroker::start_at(&self.name, *at, &host, servers).await
                }
            };
            *process = Some((started, own_id));
        }
        let (running, id) = process.as_mut().expect("it runs");
        match step {
            "master" => *id = 0,
            "slave" => *id = own_id,
            _ => {}
        }
        match step {
            "crash" | "leave" => {
                let (running, id) = process.take().expect("it runs");
                self.model.leave(&running.address);
                if step == "leave" {
                    running.unregister(id).await;
                }
                running.kill();
            }
            _ => {
                self.model.register(*id, &running.address);
                running.register(*id).await;
            }
        }
    }
}

/// Makes the changes at all these name servers, and waits after each round until each lists what the rules say. The
/// cluster's mass-expiry brake must be off.
pub(crate) async fn change_at_random(cluster: &mut Cluster, servers: &[SocketAddr]) {
    let seed = number_from(SEED).unwrap_or(1);
    eprintln!("{SEED}={seed}");
    let mut random = Random::fork(seed, 0);
    let client = Client::new(ClientOptions::default());
    let mut member = |has_name: bool| {
        let at = has_name.then(|| cluster.port());
        Place { at, process: None }
    };
    let group = |number| Group {
        name: format!("g{number:02}"),
        members: (0..MEMBERS).map(|_| member(number % 2 == 1)).collect(),
        model: Model::default(),
        history: Vec::new(),
    };
    let mut groups: Vec<Group> = (0..GROUPS).map(group).collect();
    for _ in 0..ROUNDS {
        for group in &mut groups {
            group.step(&mut random, cluster, servers).await;
        }
        for server in servers {
            until("each group has the addresses of a stock name server's", || async {
                let listed = listed(&client, *server).await?;
                let differs = |group: &&Group| {
                    listed.get(&group.name).unwrap_or(&BTreeMap::new()) != &group.model.addresses
                };
                match groups.iter().find(differs) {
                    None => Ok(()),
                    Some(group) => Err(format!(
                        "{SEED}={seed}, at {server}: {:?}, but {:?} after {}",
                        listed.get(&group.name),
                        group.model.addresses,
                        group.history.join(", ")
                    )),
                }
            })
            .await;
        }
    }
}

/// The addresses of all groups, as this name server lists them.
async fn listed(
    client: &Client,
    server: SocketAddr,
) -> Result<BTreeMap<String, BTreeMap<u64, String>>, String> {
    let asked = RemotingCommand::request(request::GET_BROKER_CLUSTER_INFO);
    let answer = done(client, server, asked).await?;
    let info = ClusterInfo::from_json(&answer.body).map_err(|error| error.to_string())?;
    let groups = info.broker_addr_table.into_iter().map(|(name, group)| {
        let addresses = group.broker_addrs.into_iter();
        (name, addresses.map(|(id, address)| (id.cast_unsigned(), address)).collect())
    });
    Ok(groups.collect())
}
