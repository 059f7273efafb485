//! Topics that RocketMQ's brokers need for themselves. Nobody may change or delete them. The functions are pure.
//! Source: RocketMQ `TopicValidator`, `TopicConfigManager`.

use signpost_remoting::message::{DEAD_LETTER_PREFIX, FORBIDDEN_TOPICS, RETRY_PREFIX};

use crate::errors::ServiceError;
use crate::routes::RouteTables;

/// The system topics that are not in [`FORBIDDEN_TOPICS`].
const SYSTEM: [&str; 5] = [
    "TBW102",
    "BenchmarkTest",
    "RMQ_SYS_TRACE_TOPIC",
    "RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC",
    "RMQ_SYS_ROCKSDB_TRANS_OP_HALF_TOPIC",
];

/// Further system topics of 5.x begin with this.
const SYSTEM_PREFIX: &str = "rmq_sys_";

/// A cluster's topic for replies is named after it, with this ending.
const REPLY_SUFFIX: &str = "_REPLY_TOPIC";

impl RouteTables {
    /// Whether brokers have this topic for themselves, so that nobody may change it.
    pub fn is_system_topic(&self, topic: &str) -> bool {
        refuse(self, topic).is_err()
    }
}

/// Whether producers do not send to this topic by its route: a system topic, or one in which brokers keep retries, dead
/// letters or replies.
pub(crate) fn is_of_brokers(tables: &RouteTables, topic: &str) -> bool {
    topic.starts_with(RETRY_PREFIX)
        || topic.starts_with(DEAD_LETTER_PREFIX)
        || topic.ends_with(REPLY_SUFFIX)
        || tables.is_system_topic(topic)
}

/// Refuses a system topic.
pub(crate) fn refuse(tables: &RouteTables, topic: &str) -> Result<(), ServiceError> {
    let is_listed = SYSTEM.contains(&topic) || FORBIDDEN_TOPICS.contains(&topic);
    let of_cluster = topic.trim_suffix(REPLY_SUFFIX);
    let why = if is_listed || topic.starts_with(SYSTEM_PREFIX) {
        "a system topic, which brokers need"
    } else if tables.clusters().any(|(cluster, _)| [topic, of_cluster].contains(&&**cluster)) {
        "a system topic of the RocketMQ cluster with its name"
    } else if tables.registrations_of(topic).next().is_some() {
        "the system topic of the broker with its name"
    } else {
        return Ok(());
    };
    Err(ServiceError::invalid("topic", format!("a topic of users; {topic} is {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_log::registration;
    use crate::routes::command::RouteCommand;

    #[test]
    fn brokers_and_clusters_have_topics_of_their_own() {
        let mut tables = RouteTables::new();
        assert_eq!(refuse(&tables, "broker-a"), Ok(()));
        tables.apply(1, RouteCommand::Register(registration("broker-a", 1, &["broker-a", "T"])));
        assert_eq!([refuse(&tables, "T"), refuse(&tables, "T_REPLY_TOPIC")], [Ok(()), Ok(())]);
        for (topic, why) in [
            ("broker-a", "the broker with its name"),
            ("C", "RocketMQ cluster with its name"),
            ("C_REPLY_TOPIC", "RocketMQ cluster with its name"),
            ("TBW102", "which brokers need"),
            ("RMQ_SYS_ROCKSDB_TRANS_HALF_TOPIC", "which brokers need"),
            ("rmq_sys_REVIVE_LOG_c", "which brokers need"),
        ] {
            let refused = refuse(&tables, topic).expect_err(topic).to_string();
            assert!(refused.contains(why) && refused.contains(topic), "{refused}");
        }
    }
}
