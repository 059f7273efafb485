//! What operators and clients do in a run: reads, administration, and requests that make no sense.

use signpost_remoting::body::{QueueData, TopicRouteData};
use signpost_remoting::{ExtFields, HeaderKind, RemotingCommand, request, response};
use signpost_testkit::requests::command;

use super::super::answer::Answer;
use super::super::brokers::{TOPICS, flag_of, members_of, topic_name, with};
use super::super::differences::ALL_OR_NOTHING;
use super::Game;
use crate::support::calls::client;

/// A code that no name server serves.
pub(crate) const UNKNOWN: i32 = 7_777;

const CLUSTERS: [&str; 4] = ["C1", "C2", "C3", "nowhere"];
const NAMES: [&str; 6] = ["four", "five", "acting", "packed", "filtered", "nobody"];
const NAMESPACES: [&str; 4] = ["ORDER_TOPIC_CONFIG", "N1", "N2", "never"];
const VALUES: [&str; 5] = ["four:4;five:8", "", "ä/\"\\\u{1F980}\n", "plain", "true"];

impl Game {
    /// A request of a tool or a client, with a random version and kind of header.
    pub(crate) fn tool_request(&mut self, code: i32) -> RemotingCommand {
        let version = *self.random.pick(&[317, 400, 401, 409, 479]);
        let header = *self.random.pick(&[HeaderKind::Json, HeaderKind::Json, HeaderKind::Binary]);
        RemotingCommand { version, header, ..RemotingCommand::request(code) }
    }

    /// Asks both name servers, as a tool or a client does.
    pub(crate) async fn ask(&mut self, code: i32, fields: &[(&str, &str)]) -> Answer {
        let request = self.tool_request(code).with_ext(fields.iter().copied().collect());
        self.sides.ask(&self.tool, request).await
    }

    pub(crate) async fn route(&mut self, topic: &str) -> Answer {
        self.ask(request::GET_ROUTEINFO_BY_TOPIC, &[("topic", topic)]).await
    }

    /// Compares a group's members, and the route of one of its topics.
    pub(crate) async fn look(&mut self, group: usize) {
        let of = &self.groups[group];
        let topics: Vec<String> = of.topics.keys().chain(of.former.keys()).cloned().collect();
        let (cluster, name) = (of.cluster, of.name);
        let topic = self.random.pick(&topics).clone();
        self.route(&topic).await;
        self.sides.ask(&self.tool, members_of(cluster, name)).await;
    }

    /// Compares all groups, data versions, routes, lists and KV namespaces.
    pub(crate) async fn look_at_all(&mut self) {
        let mut topics: Vec<String> = (0..TOPICS).map(topic_name).collect();
        topics.push("TBW102".to_owned());
        for group in 0..self.groups.len() {
            let (cluster, name) = (self.groups[group].cluster, self.groups[group].name);
            topics.extend([name.to_owned(), format!("S-{name}")]);
            self.sides.ask(&self.tool, members_of(cluster, name)).await;
            for at in self.groups[group].up() {
                let query = self.groups[group].query(at, self.groups[group].data_version);
                self.say(group, at, query).await;
            }
        }
        for topic in topics {
            self.route(&topic).await;
        }
        for code in LISTS {
            self.ask(code, &[]).await;
        }
        for namespace in NAMESPACES {
            self.ask(request::GET_KVLIST_BY_NAMESPACE, &[("namespace", namespace)]).await;
        }
    }

    /// Asks for the route of a random topic, with random optional fields, and sometimes one-way.
    pub(crate) async fn any_route(&mut self) {
        let names = ["TBW102", "five", "acting", "S-acting", "S-five", "filtered", "ä\"/", ""];
        let topics = Vec::from_iter((0..TOPICS).map(topic_name).chain(names.map(str::to_owned)));
        let topic = self.random.pick(&topics);
        let mut ext = ExtFields::new().with("topic", topic);
        if self.random.percent(20) {
            ext.insert("acceptStandardJsonOnly", *self.random.pick(&["true", "false", "TRUE"]));
        }
        if self.random.percent(15) {
            ext.insert("__ZONE_MODE", *self.random.pick(&["true", "True", "false"]));
            ext.insert("__ZONE_NAME", *self.random.pick(&["z1", "z2", " ", "elsewhere"]));
        }
        let request = self.tool_request(request::GET_ROUTEINFO_BY_TOPIC).with_ext(ext);
        if self.random.percent(3) {
            self.sides.tell(&self.tool, request).await;
        } else {
            self.sides.ask(&self.tool, request).await;
        }
    }

    /// Asks for the members of a group that may not exist.
    pub(crate) async fn any_group(&mut self) {
        let name = *self.random.pick(&NAMES);
        let cluster = *self.random.pick(&CLUSTERS);
        self.sides.ask(&self.tool, members_of(cluster, name)).await;
    }

    pub(crate) async fn topics_of_cluster(&mut self) {
        let cluster = *self.random.pick(&CLUSTERS);
        self.ask(request::GET_TOPICS_BY_CLUSTER, &[("cluster", cluster)]).await;
    }

    /// Puts, gets, deletes or lists KV values, depending on `code`.
    pub(crate) async fn kv(&mut self, code: i32) {
        let namespace = *self.random.pick(&NAMESPACES[..3]);
        let key = topic_name(self.random.below(4));
        let mut ext = ExtFields::new().with("namespace", namespace);
        if code != request::GET_KVLIST_BY_NAMESPACE {
            ext.insert("key", &key);
        }
        if code == request::PUT_KV_CONFIG {
            ext.insert("value", *self.random.pick(&VALUES));
        }
        let written = ext.get("value").map(str::to_owned);
        let mut request = self.tool_request(code).with_ext(ext);
        if written.as_deref() == Some("") || code == request::GET_KV_CONFIG {
            // A binary header has no empty values: they are absent.
            request.header = HeaderKind::Json;
        }
        let oneway = self.random.percent(10);
        match written {
            Some(value) if oneway => {
                self.sides.tell(&self.tool, request).await;
                let get =
                    command(request::GET_KV_CONFIG, &[("namespace", namespace), ("key", &key)]);
                let is_so = move |answer: &Answer| answer.ext.get("value") == Some(&value);
                self.sides.until("a one-way write", &self.tool, get, is_so).await;
            }
            _ => _ = self.sides.ask(&self.tool, request).await,
        }
    }

    /// Wipes or adds a broker's write permission, depending on `code`.
    pub(crate) async fn permission(&mut self, code: i32) {
        let name = *self.random.pick(&NAMES);
        self.ask(code, &[("brokerName", name)]).await;
        let Some(group) = self.groups.iter().position(|group| group.name == name) else { return };
        self.groups[group].touch_all();
        self.look(group).await;
    }

    /// Deletes a random topic in the name servers and, as tools do, in the brokers too.
    pub(crate) async fn any_deletion(&mut self) {
        let topic = topic_name(self.random.below(TOPICS));
        let cluster = *self.random.pick(&["C1", "C2", "C3", "nowhere", "", ""]);
        let cluster = (!cluster.is_empty() || self.random.percent(30)).then_some(cluster);
        self.delete(&topic, cluster).await;
        self.forget_topic(&topic, cluster.filter(|cluster| !cluster.is_empty()));
        self.route(&topic).await;
    }

    pub(crate) async fn delete(&mut self, topic: &str, cluster: Option<&str>) {
        let mut fields = vec![("topic", topic)];
        fields.extend(cluster.map(|cluster| ("clusterName", cluster)));
        self.ask(request::DELETE_TOPIC_IN_NAMESRV, &fields).await;
    }

    /// Drops a deleted topic from the running groups of this cluster. `None` means all clusters.
    pub(crate) fn forget_topic(&mut self, topic: &str, cluster: Option<&str>) {
        for group in &mut self.groups {
            if !group.up().is_empty() && cluster.is_none_or(|cluster| cluster == group.cluster) {
                group.drop_topic(topic);
            }
        }
    }

    /// Creates a topic on some brokers. Sometimes the request names none, or an unknown one first, and changes nothing.
    pub(crate) async fn any_new_topic(&mut self) {
        let number = self.random.below(TOPICS);
        let topic = topic_name(number);
        let mut queues = Vec::new();
        for group in &self.groups {
            if !group.up().is_empty() && self.random.percent(40) {
                queues.push(queues_at(group.name, number, self.random.below(8)));
            }
        }
        match self.random.below(10) {
            0 => queues.clear(),
            1 => queues.insert(0, queues_at("nobody", number, 1)),
            _ => {}
        }
        let is_known = queues.iter().all(|queue| queue.broker_name != "nobody");
        for group in &mut self.groups {
            let is_named = queues.iter().any(|queue| queue.broker_name == group.name);
            if is_known && is_named && group.topics.contains_key(&topic) {
                group.touched.insert(topic.clone());
            }
        }
        self.new_topic(&topic, queues).await;
        self.route(&topic).await;
    }

    async fn new_topic(&mut self, topic: &str, queues: Vec<QueueData>) {
        let body = TopicRouteData { queue_datas: queues, ..TopicRouteData::default() };
        let request = self.tool_request(request::REGISTER_TOPIC_IN_NAMESRV);
        let request = request.with_ext(ExtFields::new().with("topic", topic));
        self.sides.ask(&self.tool, request.with_body(body.to_json())).await;
    }

    /// Sends `REGISTER_TOPIC_IN_NAMESRV` for an existing topic, with a known broker first and an unknown one second.
    pub(crate) async fn half_known_topic(&mut self) {
        let up = self.groups.iter().find(|group| !group.up().is_empty());
        let Some(name) = up.map(|group| group.name) else { return };
        let topic = "half-known";
        self.new_topic(topic, vec![queues_at(name, 0, 4)]).await;
        let queues = vec![queues_at(name, 0, 5), queues_at("nobody", 0, 5)];
        self.new_topic(topic, queues).await;
        self.differs_in_route(&ALL_OR_NOTHING, topic).await;
        self.delete(topic, None).await;
    }

    /// Deletes the topics that operators have created at a group. That is needed after only one name server has removed
    /// the group's broker, and with it those topics or their write permission.
    pub(crate) async fn clear_operators_topics(&mut self, group: usize) {
        for topic in (0..TOPICS).map(topic_name) {
            if !self.groups[group].topics.contains_key(&topic) {
                let cluster = self.groups[group].cluster;
                self.delete(&topic, Some(cluster)).await;
                self.forget_topic(&topic, Some(cluster));
            }
        }
    }

    /// Sends an unusual request. Most have a missing or invalid field, or a malformed body.
    pub(crate) async fn nonsense(&mut self) {
        let Some(group) = self.groups.iter().find(|group| !group.up().is_empty()) else { return };
        let at = group.up()[0];
        let (registration, query) = (group.registration(at), group.query(at, group.data_version));
        let case = self.random.below(22);
        let mut only = |code, field: &str| with(self.tool_request(code), field, Some("x"));
        let request = match case {
            0 => command(UNKNOWN, &[("topic", "x")]),
            1 => only(request::PUT_KV_CONFIG, "namespace"),
            2 => only(request::PUT_KV_CONFIG, "key"),
            3 => only(request::GET_KV_CONFIG, "key"),
            4 => only(request::DELETE_KV_CONFIG, "namespace"),
            5 => self.tool_request(request::GET_KVLIST_BY_NAMESPACE),
            6 => self.tool_request(request::WIPE_WRITE_PERM_OF_BROKER),
            7 => self.tool_request(request::GET_ROUTEINFO_BY_TOPIC),
            8 => only(request::REGISTER_TOPIC_IN_NAMESRV, "topic"),
            9 => only(request::REGISTER_TOPIC_IN_NAMESRV, "topic").with_body("{]"),
            10 => with(registration, "bodyCrc32", Some("12345")),
            11 => with(registration, "brokerId", None),
            12 => with(registration, "brokerId", Some("zero")),
            13 => with(registration, "clusterName", None),
            14 => with(registration, "bodyCrc32", None).with_body("{\"topicConfig"),
            15 => with(registration, "bodyCrc32", None).with_body(&b"\x78\xda\x00"[..]),
            16 => query.with_body("{"),
            17 => query.with_body("[]"),
            18 => self.tool_request(request::UPDATE_NAMESRV_CONFIG).with_body("rocketmqHome=/x"),
            19 => self.tool_request(request::GET_NAMESRV_CONFIG),
            20 => self.tool_request(request::GET_TOPICS_BY_CLUSTER),
            _ => only(request::DELETE_TOPIC_IN_NAMESRV, "topic"),
        };
        // Use a new connection: an open connection on which any request has named a broker
        // counts as a connection of that broker.
        self.sides.ask(&client(), request).await;
    }

    pub(crate) async fn unknown_code(&mut self) {
        let request = self.tool_request(UNKNOWN);
        if self.random.percent(10) {
            self.sides.tell(&self.tool, request).await;
        } else {
            let answer = self.sides.ask(&self.tool, request).await;
            assert_eq!(answer.code, response::REQUEST_CODE_NOT_SUPPORTED, "{answer:?}");
        }
    }
}

/// Requests without fields.
pub(crate) const LISTS: [i32; 6] = [
    request::GET_BROKER_CLUSTER_INFO,
    request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER,
    request::GET_SYSTEM_TOPIC_LIST_FROM_NS,
    request::GET_UNIT_TOPIC_LIST,
    request::GET_HAS_UNIT_SUB_TOPIC_LIST,
    request::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST,
];

fn queues_at(name: &str, number: u64, more: i32) -> QueueData {
    QueueData {
        broker_name: name.to_owned(),
        perm: 6,
        read_queue_nums: 4 + more,
        topic_sys_flag: flag_of(number),
        write_queue_nums: 4,
    }
}
