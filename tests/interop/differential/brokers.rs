//! Simulated brokers: what each has, and the requests that it sends.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicU16, Ordering};

use signpost_chaos::random::Random;
use signpost_remoting::body::registration::crc32;
use signpost_remoting::body::{DataVersion, RegisterBody, TopicConfig, TopicQueueMappingInfo};
use signpost_remoting::namesrv::{BrokerIdentityHeader, RegisterBrokerHeader};
use signpost_remoting::{Client, HeaderKind, RemotingCommand, request};
use signpost_testkit::requests::command;

/// A master and its slaves. They have the same topics, as slaves copy them.
#[derive(Default)]
pub(crate) struct Group {
    pub(crate) cluster: &'static str,
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) topics: BTreeMap<String, TopicConfig>,
    pub(crate) mappings: BTreeMap<String, TopicQueueMappingInfo>,
    pub(crate) data_version: DataVersion,
    /// Topics that the group has dropped.
    pub(crate) former: BTreeMap<String, TopicConfig>,
    /// Topics whose rows operators have changed since the group registered them. A registration
    /// that changes another topic undoes that at a stock name server only (`WIPED_STAYS`), so these
    /// are changed along with it.
    pub(crate) touched: BTreeSet<String>,
    pub(crate) members: Vec<ScriptedMember>,
}

/// The protocol version and options with which a group's brokers register.
#[derive(Clone, Default)]
pub(crate) struct Kind {
    pub(crate) version: i32,
    pub(crate) header: HeaderKind,
    pub(crate) compressed: bool,
    pub(crate) crc: bool,
    pub(crate) acting: Option<bool>,
    pub(crate) zone: Option<&'static str>,
    pub(crate) filter_servers: Option<Vec<String>>,
}

#[derive(Default)]
pub(crate) struct ScriptedMember {
    pub(crate) id: u64,
    pub(crate) address: String,
    /// Its connections, while it is up.
    pub(crate) wire: Option<Client>,
    /// Its port, as long as its process lives. It is on this host, because a replica dials the host that connects to it.
    pub(crate) port: Option<TcpListener>,
    /// What it registered last.
    pub(crate) stored: DataVersion,
}

impl ScriptedMember {
    /// Its process begins to listen where it registers.
    pub(crate) fn listen(&mut self) {
        let port = self.address.rsplit_once(':').expect("it has one").1;
        let at: SocketAddr = format!("127.0.0.1:{port}").parse().expect("an address");
        if self.port.as_ref().and_then(|port| port.local_addr().ok()) != Some(at) {
            self.port = Some(TcpListener::bind(at).unwrap_or_else(|error| panic!("{at}: {error}")));
        }
    }
}

impl Kind {
    /// Compressed registrations have no place for a topic's flag.
    pub(crate) fn may_list(&self, number: u64) -> bool {
        !self.compressed || flag_of(number) == 0
    }
}

/// All brokers register the same flag for a topic, because it is undefined which broker's flag a name server uses.
pub(crate) fn flag_of(number: u64) -> i32 {
    (number % 4) as i32
}

/// The numbered topics of all groups.
pub(crate) const TOPICS: u64 = 14;

pub(crate) fn topic_name(number: u64) -> String {
    format!("T{number}")
}

pub(crate) fn some_config(random: &mut Random, flag: i32) -> TopicConfig {
    TopicConfig {
        read_queue_nums: 1 + random.below(16),
        write_queue_nums: 1 + random.below(16),
        perm: *random.pick(&[6, 6, 6, 4, 2, 7]),
        topic_sys_flag: flag,
        ..TopicConfig::default()
    }
}

/// A configuration that is certain to differ from this one.
pub(crate) fn changed(config: &TopicConfig) -> TopicConfig {
    let read_queue_nums = config.read_queue_nums % 999 + 1;
    TopicConfig { read_queue_nums, ..config.clone() }
}

impl Group {
    fn new(
        cluster: &'static str,
        name: &'static str,
        kind: Kind,
        ids: &[u64],
        random: &mut Random,
    ) -> Self {
        let member = |&id| ScriptedMember { id, address: new_address(), ..Default::default() };
        let members = ids.iter().map(member).collect();
        let data_version = DataVersion { state_version: 0, counter: 1, timestamp_ms: 1_000 };
        let mut group = Self { cluster, name, kind, data_version, members, ..Self::default() };
        if group.kind.acting.is_some() {
            group.data_version.state_version = 2;
            group.own_static_topic(random);
        }
        for number in 0..TOPICS {
            if group.kind.may_list(number) && random.percent(50) {
                let config = some_config(random, flag_of(number));
                group.topics.insert(topic_name(number), config);
            }
        }
        let own = some_config(random, 0);
        group.topics.insert(name.to_owned(), own.clone());
        group.topics.insert("TBW102".to_owned(), TopicConfig { perm: 7, ..own });
        group
    }

    /// Adds a static topic of which no other group has queues.
    fn own_static_topic(&mut self, random: &mut Random) {
        let topic = format!("S-{}", self.name);
        let info = TopicQueueMappingInfo {
            bname: self.name.to_owned(),
            curr_id_map: (0..4).map(|id| (id, id)).collect(),
            epoch: 5,
            topic: topic.clone(),
            total_queues: 4,
            ..TopicQueueMappingInfo::default()
        };
        self.mappings.insert(topic.clone(), info);
        self.topics.insert(topic, some_config(random, 0));
    }

    pub(crate) fn bump(&mut self) {
        self.data_version.counter += 1;
        self.data_version.timestamp_ms += 10;
    }

    pub(crate) fn up(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|at| self.members[*at].wire.is_some()).collect()
    }

    pub(crate) fn down(&self) -> Vec<usize> {
        (0..self.members.len()).filter(|at| self.members[*at].wire.is_none()).collect()
    }

    /// The member whose topics count: the master, or a slave of 5.x that is the first of its group.
    pub(crate) fn contributor(&self) -> Option<usize> {
        let first = self.up().into_iter().min_by_key(|at| self.members[*at].id)?;
        (self.members[first].id == 0 || self.kind.acting.is_some()).then_some(first)
    }

    /// The master, if it is up.
    pub(crate) fn master(&self) -> Option<usize> {
        self.up().into_iter().find(|at| self.members[*at].id == 0)
    }

    /// Creates or changes a topic. The data version stays.
    pub(crate) fn put(&mut self, topic: &str, config: TopicConfig) {
        self.topics.insert(topic.to_owned(), config);
        self.touched.remove(topic);
    }

    pub(crate) fn drop_topic(&mut self, topic: &str) {
        if let Some(config) = self.topics.remove(topic) {
            self.former.insert(topic.to_owned(), config);
            self.touched.remove(topic);
            self.bump();
        }
    }

    /// Changes any of its topics, and returns which.
    pub(crate) fn change_any(&mut self, random: &mut Random) -> String {
        let topics: Vec<String> = self.topics.keys().cloned().collect();
        let topic = random.pick(&topics).clone();
        self.put(&topic, changed(&self.topics[&topic]));
        topic
    }

    pub(crate) fn touch_all(&mut self) {
        self.touched.extend(self.topics.keys().cloned());
    }

    /// Changes each topic in `touched`, and clears that set.
    pub(crate) fn change_touched(&mut self) {
        let touched = std::mem::take(&mut self.touched);
        for topic in &touched {
            if let Some(config) = self.topics.get_mut(topic) {
                *config = changed(config);
            }
        }
        if !touched.is_empty() {
            self.bump();
        }
    }

    /// A `REGISTER_BROKER` request with all topics of the group.
    pub(crate) fn registration(&self, at: usize) -> RemotingCommand {
        self.registration_of(at, self.topics.clone(), self.data_version)
    }

    /// A `REGISTER_BROKER` request with these topics.
    pub(crate) fn registration_of(
        &self,
        at: usize,
        topics: BTreeMap<String, TopicConfig>,
        data_version: DataVersion,
    ) -> RemotingCommand {
        let Kind { version, compressed, crc, acting, zone, .. } = self.kind.clone();
        let mappings = self.mappings.iter().filter(|(topic, _)| topics.contains_key(*topic));
        let body = RegisterBody {
            mapping_infos: mappings.map(|(of, info)| (of.clone(), info.clone())).collect(),
            topics: topics.into_iter().collect(),
            data_version,
            filter_servers: self.kind.filter_servers.clone(),
        };
        let body =
            if compressed { body.encode_compressed(version) } else { body.encode_json(version) };
        let ScriptedMember { id, address, .. } = &self.members[at];
        let header = RegisterBrokerHeader {
            broker_name: self.name.to_owned(),
            broker_addr: address.clone(),
            cluster_name: self.cluster.to_owned(),
            ha_server_addr: format!("{address}1"),
            broker_id: *id,
            compressed,
            body_crc32: if crc { crc32(&body) } else { 0 },
            heartbeat_timeout_ms: None,
            enable_acting_master: acting,
            zone_name: zone.map(str::to_owned),
        };
        self.request(request::REGISTER_BROKER).with_ext(header.to_ext()).with_body(body)
    }

    /// A request whose fields say which member sends it: `UNREGISTER_BROKER`, `QUERY_DATA_VERSION` or `BROKER_HEARTBEAT`.
    pub(crate) fn request_of(&self, at: usize, code: i32) -> RemotingCommand {
        let header = BrokerIdentityHeader {
            broker_name: self.name.to_owned(),
            broker_addr: self.members[at].address.clone(),
            cluster_name: self.cluster.to_owned(),
            broker_id: self.members[at].id,
        };
        self.request(code).with_ext(header.to_ext())
    }

    pub(crate) fn query(&self, at: usize, data_version: DataVersion) -> RemotingCommand {
        let body = data_version.to_json(self.kind.version);
        self.request_of(at, request::QUERY_DATA_VERSION).with_body(body)
    }

    fn request(&self, code: i32) -> RemotingCommand {
        let Kind { version, header, .. } = self.kind;
        RemotingCommand { version, header, ..RemotingCommand::request(code) }
    }
}

/// An address that nobody has had.
pub(crate) fn new_address() -> String {
    static PORT: AtomicU16 = AtomicU16::new(10_001);
    format!("10.0.0.1:{}", PORT.fetch_add(1, Ordering::Relaxed))
}

/// One group of each kind. All members are down.
pub(crate) fn groups(random: &mut Random) -> Vec<Group> {
    let five = Kind {
        version: 479,
        acting: Some(false),
        filter_servers: Some(Vec::new()),
        ..Kind::default()
    };
    let four = Kind { version: 407, acting: None, ..five.clone() };
    let acting = Kind { acting: Some(true), zone: Some("z1"), ..five.clone() };
    let packed = Kind { compressed: true, crc: true, header: HeaderKind::Binary, ..five.clone() };
    let filtered = Kind {
        compressed: true,
        filter_servers: Some(vec!["10.0.0.7:1".to_owned(), "10.0.0.7:2".to_owned()]),
        zone: Some("Z2"),
        ..four.clone()
    };
    vec![
        Group::new("C1", "four", four, &[0, 1], random),
        Group::new("C1", "five", five, &[0, 1], random),
        Group::new("C2", "acting", acting, &[0, 1, 2], random),
        Group::new("C2", "packed", packed, &[0], random),
        Group::new("C3", "filtered", filtered, &[0], random),
    ]
}

pub(crate) fn members_of(cluster: &str, name: &str) -> RemotingCommand {
    command(request::GET_BROKER_MEMBER_GROUP, &[("clusterName", cluster), ("brokerName", name)])
}

/// The same request with another value of a field, or without that field.
pub(crate) fn with(
    mut request: RemotingCommand,
    field: &str,
    value: Option<&str>,
) -> RemotingCommand {
    match value {
        Some(value) => request.ext.insert(field, value),
        None => _ = request.ext.remove(field),
    }
    request
}
