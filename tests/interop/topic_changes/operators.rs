//! Who changes topics: over HTTP, on the command line, and as `mqadmin` does it.
//!
//! Starting a JVM for each call of `mqadmin` would take most of the time. So its calls are made here,
//! with its codes, fields and order: `updateTopic` asks a name server for the brokers (106) and tells
//! each (17); `deleteTopic` asks for them too, tells each (215) and then every name server (216). The
//! first that fails ends the command, as there. (`our_broker` runs the real one.)
//! Source: RocketMQ `UpdateTopicSubCommand`, `DeleteTopicSubCommand`, `MQClientAPIImpl`.

use std::collections::BTreeMap;

use signpost_client::types::TopicSettings;
use signpost_client::{CallError, Client as NameClient, Options};
use signpost_remoting::body::ClusterInfo;
use signpost_remoting::{RemotingCommand, request, response};
use signpost_testkit::requests::command;

use super::clients::{Caller, Outcome};
use super::plan::BROKERS;
use super::share::{Queues, Wish};
use crate::support::calls::update_topic;

#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::VariantArray)]
pub(crate) enum Operator {
    Http,
    CommandLine,
    Mqadmin,
}

#[derive(Debug, Clone)]
pub(crate) enum Change {
    /// Created or changed on these brokers.
    Put { brokers: Vec<&'static str>, wish: Wish },
    /// Deleted everywhere.
    Delete,
    /// Deleted, but the topic may have no route by then, so brokers may not learn of it.
    DeleteUnrouted,
}

/// The outcome of a change on each broker.
pub(crate) type Told = BTreeMap<&'static str, Outcome>;

/// Brokers that do not have a change yet, and why.
type Missing = BTreeMap<String, String>;

impl Caller<'_> {
    /// Makes the change, and returns its outcome on each broker.
    pub(crate) async fn change(self, by: Operator, change: &Change) -> Told {
        let concerned = match change {
            Change::Put { brokers, .. } => &brokers[..],
            Change::Delete | Change::DeleteUnrouted => &BROKERS[..],
        };
        let (outcome, missing) = match by {
            Operator::Http => self.over_http(change).await,
            Operator::CommandLine => self.on_the_command_line(change).await,
            Operator::Mqadmin => match self.like_mqadmin(change, concerned).await {
                Ok(told) => return told,
                Err(why) => (Outcome::Failed(why), Missing::new()),
            },
        };
        let of = |broker: &'static str| {
            let later = missing.get(broker).map(|why| Outcome::Later(why.clone()));
            (broker, later.unwrap_or_else(|| outcome.clone()))
        };
        concerned.iter().copied().map(of).collect()
    }

    /// Makes the change at one of the replicas that are up.
    async fn over_http(self, change: &Change) -> (Outcome, Missing) {
        let up = self.cluster.up().into_iter().map(|id| self.cluster.http(id).to_string());
        let client = NameClient::new(up, Options::default()).expect("one is up");
        let changed = match change {
            Change::Put { brokers, wish: Wish { read, write, perm } } => {
                let settings = TopicSettings {
                    read_queue_nums: *read,
                    write_queue_nums: *write,
                    perm: *perm,
                    ..TopicSettings::default()
                };
                let brokers = brokers.iter().map(|broker| ((*broker).to_owned(), settings));
                client.change_topic(self.topic, brokers.collect()).await
            }
            Change::Delete | Change::DeleteUnrouted => client.remove_topic(self.topic).await,
        };
        match changed {
            Ok(changed) => {
                let missing = changed.value.missing_brokers.into_iter();
                (Outcome::Done, missing.map(|of| (of.broker, of.reason)).collect())
            }
            Err(CallError::Failed(why)) => (Outcome::Failed(why.to_string()), Missing::new()),
            Err(CallError::Unknown(why)) => (Outcome::Unknown(why.to_string()), Missing::new()),
        }
    }

    async fn on_the_command_line(self, change: &Change) -> (Outcome, Missing) {
        let line = match change {
            Change::Delete | Change::DeleteUnrouted => format!("topic delete {}", self.topic),
            Change::Put { brokers, wish: Wish { read, write, perm } } => {
                let mut line =
                    format!("topic create {} --brokers {}", self.topic, brokers.join(","));
                let options = [("read-queues", read), ("write-queues", write), ("perm", perm)];
                for (option, value) in options {
                    line.extend(value.map(|value| format!(" --{option} {value}")));
                }
                line
            }
        };
        let ended = self.cluster.signpost(&line).await;
        let outcome = match ended.code {
            0 => Outcome::Done,
            1 => Outcome::Failed(ended.stderr),
            2 => Outcome::Unknown(ended.stderr),
            _ => panic!("{line}: {ended:?}"),
        };
        let missing = ended.stdout.lines();
        let missing = missing.filter_map(|line| line.strip_prefix("not yet on ")?.split_once(": "));
        (outcome, missing.map(|(broker, why)| (broker.to_owned(), why.to_owned())).collect())
    }

    /// `updateTopic -t TOPIC -b ADDRESS -r N -w N -p PERM` for each of these brokers, or `deleteTopic -t TOPIC -c CLUSTER`,
    /// with all replicas as the name servers. An error means that it has not begun.
    async fn like_mqadmin(self, change: &Change, brokers: &[&'static str]) -> Result<Told, String> {
        let addresses = self.masters().await?;
        let deletion = |code| command(code, &[("topic", self.topic)]);
        let (asked, name_servers) = match change {
            Change::Put { wish, .. } => {
                let Queues { read, write, perm } = wish.on(None);
                (update_topic(self.topic, read, write, perm), Vec::new())
            }
            _ if brokers.iter().all(|broker| addresses.contains_key(*broker)) => {
                (deletion(request::DELETE_TOPIC_IN_BROKER), self.cluster.name_servers())
            }
            _ => return Err("a broker is away, and would not be told".to_owned()),
        };
        let mut told = Told::new();
        for &broker in brokers {
            let outcome = match addresses.get(broker) {
                Some(address) => self.call(address, asked.clone()).await,
                None => Outcome::Failed("the name servers do not know it".to_owned()),
            };
            told.insert(broker, outcome);
            if !told[broker].is_done() {
                return Ok(told);
            }
        }
        for server in name_servers.iter().map(ToString::to_string) {
            let outcome = self.call(&server, deletion(request::DELETE_TOPIC_IN_NAMESRV)).await;
            if !outcome.is_done() {
                break;
            }
        }
        Ok(told)
    }

    /// GET_BROKER_CLUSTER_INFO (106) at the first name server that answers: the masters' addresses.
    async fn masters(self) -> Result<BTreeMap<String, String>, String> {
        let mut why = String::new();
        for server in self.cluster.name_servers() {
            let asked = RemotingCommand::request(request::GET_BROKER_CLUSTER_INFO);
            match self.client.invoke(&server.to_string(), asked, self.timeout).await {
                Ok(answer) if answer.code == response::SUCCESS => {
                    let info = ClusterInfo::from_json(&answer.body);
                    let brokers = info.map_err(|error| error.to_string())?.broker_addr_table;
                    let masters = brokers.iter().filter_map(|(name, broker)| {
                        Some((name.clone(), broker.broker_addrs.get(&0)?.clone()))
                    });
                    return Ok(masters.collect());
                }
                other => why = format!("{other:?}"),
            }
        }
        Err(why)
    }
}
