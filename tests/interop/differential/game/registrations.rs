//! What running brokers send: repeated, changed, late and conflicting registrations, queries and heartbeats.

use signpost_remoting::body::{DataVersion, TopicConfig};
use signpost_remoting::request;

use super::super::answer::Answer;
use super::super::brokers::{
    Group, TOPICS, changed, flag_of, new_address, some_config, topic_name, with,
};
use super::super::differences::{DELETED_STAYS, OLDER_IS_LATE, WIPED_STAYS};
use super::Game;
use crate::support::calls::client;

impl Game {
    /// A member repeats its registration, sometimes also as a one-way request.
    pub(crate) async fn repeat(&mut self) {
        let Some((group, at)) = self.some(Group::up) else { return };
        if self.groups[group].members[at].stored == self.groups[group].data_version
            && self.random.percent(10)
        {
            self.tell(group, at, self.groups[group].registration(at)).await;
        }
        self.register(group, at).await;
        if self.groups[group].kind.compressed && self.random.percent(40) {
            // Only a stock name server refuses this false header. The content is unchanged, so the tables stay equal.
            let lying = with(self.groups[group].registration(at), "compressed", Some("false"));
            self.say(group, at, lying).await;
        }
    }

    /// A topic is changed, created, or created again with its former configuration.
    pub(crate) async fn change(&mut self) {
        let Some((group, at)) = self.some(Group::contributor) else { return };
        let whole = self.random.percent(50);
        let topic = self.change_some(group, !whole);
        self.groups[group].bump();
        let of = &mut self.groups[group];
        let request = if whole {
            of.change_touched();
            of.registration(at)
        } else {
            let one = [(topic.clone(), of.topics[&topic].clone())];
            of.registration_of(at, one.into(), of.data_version)
        };
        if self.random.percent(25) {
            let query = of.query(at, of.data_version);
            let wire = of.members[at].wire.as_ref().expect("it is up");
            self.sides.tell(wire, request).await;
            let is_stored = |answer: &Answer| answer.ext["changed"] == "false";
            self.sides.until("a one-way registration", wire, query, is_stored).await;
        } else {
            self.say(group, at, request).await;
        }
        self.registered(group, at);
        self.route(&topic).await;
        self.sync(group, at).await;
    }

    /// Changes or creates a topic of a group, and returns its name. With `alike`, a dropped topic may return with its
    /// former configuration, which the name server must distinguish from a repeated registration (`DELETED_STAYS`).
    pub(super) fn change_some(&mut self, group: usize, alike: bool) -> String {
        let number = self.random.below(TOPICS);
        let of = &mut self.groups[group];
        if of.kind.may_list(number) && self.random.percent(60) {
            let topic = topic_name(number);
            let config = match (of.topics.get(&topic), of.former.get(&topic)) {
                (Some(config), _) => changed(config),
                (None, Some(former)) if alike => former.clone(),
                (None, Some(former)) => changed(former),
                (None, None) => some_config(&mut self.random, flag_of(number)),
            };
            of.put(&topic, config);
            return topic;
        }
        of.change_any(&mut self.random)
    }

    /// Splits a group's topics over two registrations, each with its own data version.
    pub(crate) async fn split(&mut self) {
        let Some((group, at)) = self.some(Group::contributor) else { return };
        self.change_some(group, false);
        self.groups[group].change_touched();
        let all = Vec::from_iter(self.groups[group].topics.clone());
        for half in all.chunks(all.len().div_ceil(2)) {
            self.groups[group].bump();
            let data_version = self.groups[group].data_version;
            let topics = half.iter().cloned().collect();
            let request = self.groups[group].registration_of(at, topics, data_version);
            self.say(group, at, request).await;
            self.registered(group, at);
        }
        self.sync(group, at).await;
    }

    /// Registers other content under the same data version: a changed topic is ignored, and a new topic is accepted.
    pub(crate) async fn same_version(&mut self) {
        let Some((group, at)) = self.some(Group::contributor) else { return };
        let of = &self.groups[group];
        if of.members[at].stored != of.data_version {
            return;
        }
        let mut topics = of.topics.clone();
        let names: Vec<String> = topics.keys().cloned().collect();
        let topic = self.random.pick(&names).clone();
        topics.insert(topic.clone(), changed(&topics[&topic]));
        let number = self.random.below(TOPICS);
        let new = topic_name(number);
        // A topic that the group has dropped does not count as new: it would be the case `DELETED_STAYS`.
        let is_known = of.topics.contains_key(&new) || of.former.contains_key(&new);
        let is_new = of.kind.may_list(number) && !is_known;
        if is_new && !self.has_row(&new, self.groups[group].name).await {
            let config = some_config(&mut self.random, flag_of(number));
            topics.insert(new.clone(), config.clone());
            self.groups[group].put(&new, config);
        }
        let data_version = self.groups[group].data_version;
        let request = self.groups[group].registration_of(at, topics, data_version);
        self.say(group, at, request).await;
        self.route(&topic).await;
        self.route(&new).await;
        self.sync(group, at).await;
    }

    /// Registers an older data version, with a changed topic.
    pub(crate) async fn older(&mut self) {
        let Some((group, at)) = self.some(Group::contributor) else { return };
        self.groups[group].change_touched();
        self.register(group, at).await;
        let of = &self.groups[group];
        let now = of.data_version;
        if now.counter < 3 {
            return;
        }
        let older =
            DataVersion { counter: now.counter - 1, timestamp_ms: now.timestamp_ms - 5, ..now };
        let mut topics = of.topics.clone();
        let topic = of.name.to_owned();
        topics.insert(topic.clone(), changed(&topics[&topic]));
        let request = of.registration_of(at, topics, older);
        self.say(group, at, request).await;
        self.differs_in_route(&OLDER_IS_LATE, &topic).await;
        let of = &mut self.groups[group];
        let twice = changed(&changed(&of.topics[&topic]));
        of.put(&topic, twice);
        of.bump();
        self.register(group, at).await;
        self.sync(group, at).await;
    }

    /// A master of a former term claims the place of the live one.
    pub(crate) async fn conflict(&mut self) {
        let master = |of: &Group| of.master().filter(|_| of.data_version.state_version > 0);
        let Some((group, at)) = self.some(master) else { return };
        let of = &mut self.groups[group];
        let live = std::mem::replace(&mut of.members[at].address, new_address());
        let former = DataVersion { state_version: 1, ..of.data_version };
        let request = of.registration_of(at, of.topics.clone(), former);
        of.members[at].address = live;
        self.sides.ask(&client(), request).await;
        self.look(group).await;
    }

    /// A topic is deleted only in the name server, and its broker repeats its registration.
    pub(crate) async fn delete_and_repeat(&mut self) {
        let Some((group, at)) = self.some(Group::contributor) else { return };
        let of = &self.groups[group];
        let numbered = (0..TOPICS).map(topic_name);
        let deletable = Vec::from_iter(numbered.filter(|topic| of.topics.contains_key(topic)));
        if of.members[at].stored != of.data_version || deletable.len() < 3 {
            return;
        }
        let topic = self.random.pick(&deletable).clone();
        self.delete(&topic, None).await;
        self.route(&topic).await;
        self.say(group, at, self.groups[group].registration(at)).await;
        self.differs_in_route(&DELETED_STAYS, &topic).await;
        self.delete(&topic, None).await;
        self.forget_topic(&topic, None);
        self.look(group).await;
    }

    /// A permission is wiped, and its broker changes another topic.
    pub(crate) async fn wipe_and_change(&mut self) {
        let Some((group, at)) = self.some(Group::master) else { return };
        let name = self.groups[group].name;
        // A topic that surely has a write permission to lose.
        let own = TopicConfig { perm: 6, ..changed(&self.groups[group].topics[name]) };
        self.groups[group].put(name, own);
        self.groups[group].bump();
        self.register(group, at).await;
        self.ask(request::WIPE_WRITE_PERM_OF_BROKER, &[("brokerName", name)]).await;
        let of = &mut self.groups[group];
        let (_, other) =
            of.topics.iter_mut().find(|(topic, _)| *topic != name).expect("it has two");
        *other = changed(other);
        of.bump();
        let request = of.registration(at);
        self.say(group, at, request).await;
        self.differs_in_route(&WIPED_STAYS, name).await;
        // Change every topic, so that both name servers have the same tables again.
        self.groups[group].touch_all();
        self.groups[group].bump();
        self.register(group, at).await;
        self.sync(group, at).await;
    }

    /// Sends `QUERY_DATA_VERSION` or `BROKER_HEARTBEAT`, sometimes with wrong fields, and sometimes one-way.
    pub(crate) async fn query_or_heartbeat(&mut self) {
        let Some((group, at)) = self.some(Group::up) else { return };
        let of = &self.groups[group];
        let mut data_version = of.data_version;
        data_version.counter += *self.random.pick(&[0, 0, 1, -1]);
        let heartbeat = of.request_of(at, request::BROKER_HEARTBEAT);
        let elsewhere = Some("10.0.0.9:1");
        let request = match self.random.below(10) {
            0..5 => of.query(at, data_version),
            5 => with(of.query(at, data_version), "brokerAddr", elsewhere),
            6 => with(heartbeat, "brokerAddr", elsewhere),
            7 => with(heartbeat, "brokerId", None),
            _ => heartbeat,
        };
        if self.random.percent(20) {
            self.tell(group, at, request).await;
        } else {
            self.say(group, at, request).await;
        }
    }

    /// Whether a route shows a topic at this broker name.
    async fn has_row(&mut self, topic: &str, name: &str) -> bool {
        let answer = self.route(topic).await;
        let queues = answer.field("queueDatas").and_then(|queues| queues.as_array().cloned());
        queues.unwrap_or_default().iter().any(|queue| queue["brokerName"] == name)
    }
}
