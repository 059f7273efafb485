//! What the tests share: a broker with a directory and a name service of its own, and clients that send it requests.
#![allow(dead_code, missing_docs, unreachable_pub, unused_imports)]

mod clients;
mod names;

use std::path::Path;
use std::time::Duration;

use clap::{CommandFactory as _, FromArgMatches as _};
use signpost_broker::{Broker, BrokerConfig, DataDirError, StartError, log_id, store};
use signpost_remoting::message::StoredMessage;
use signpost_testkit::wait::until_within;
use tempfile::TempDir;

pub use clients::{Peer, assert_code, batch_of, command, header, header_with, text};
pub use names::Names;
pub use signpost_testkit::name_cluster::Tables;
pub use signpost_testkit::requests::topic_fields;

pub const SOON: Duration = Duration::from_secs(10);

/// A broker, its directory, and the name service that it registers with.
pub struct Stage {
    pub names: Names,
    pub config: BrokerConfig,
    pub broker: Broker,
    pub directory: TempDir,
}

impl Stage {
    /// Starts a broker with these options, besides those of [`config`].
    pub async fn start(options: &[&str]) -> Self {
        Self::start_on(Names::start().await, tempfile::tempdir().unwrap(), options).await
    }

    /// Starts a broker, and stores these messages in a queue.
    pub async fn with_messages(topic: &str, queue_id: i32, bodies: &[&str]) -> Self {
        let stage = Self::start(&[]).await;
        stage.producer().store(topic, queue_id, bodies).await;
        stage
    }

    /// Starts a broker that knows these topics; see [`know`].
    pub async fn start_knowing(names: Names, topics: &[&str], options: &[&str]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        know(directory.path(), topics);
        Self::start_on(names, directory, options).await
    }

    pub async fn start_on(names: Names, directory: TempDir, options: &[&str]) -> Self {
        let config = config(&names.url, directory.path(), options);
        let broker = start(&config).await;
        Self { names, config, broker, directory }
    }

    pub fn producer(&self) -> Peer {
        self.client("p")
    }

    /// A client of the group `g` that has sent no heartbeat yet. It also serves as an operator's tool.
    pub fn client(&self, id: &str) -> Peer {
        Peer::new(&self.broker, "g", id)
    }

    /// A member of the group `g` that subscribes to these topics.
    pub async fn consumer(&self, topics: &[&str]) -> Peer {
        self.member("g", "c", topics).await
    }

    /// Like `consumer`, in any group and with any id.
    pub async fn member(&self, group: &str, id: &str, topics: &[&str]) -> Peer {
        let consumer = Peer::new(&self.broker, group, id);
        let all: Vec<_> = topics.iter().map(|topic| (*topic, "*")).collect();
        consumer.subscribe(&all).await;
        consumer
    }

    /// Ends the broker as a crash would, and starts the next one.
    pub async fn crash(self) -> Self {
        drop(self.broker);
        Self { broker: start(&self.config).await, ..self }
    }

    /// Stops the broker cleanly, and starts one with these options on its directory.
    pub async fn restart(self, options: &[&str]) -> Self {
        self.restart_after(|_| (), options).await
    }

    /// Like `restart`, and calls `between` with the directory while no broker runs.
    pub async fn restart_after(self, between: impl FnOnce(&Path), options: &[&str]) -> Self {
        let Self { names, broker, directory, .. } = self;
        assert!(broker.shutdown().await.is_clean());
        between(directory.path());
        Self::start_on(names, directory, options).await
    }

    /// Stops the broker cleanly, and returns the messages that it has stored.
    pub async fn stop(self) -> Vec<StoredMessage> {
        assert!(self.broker.shutdown().await.is_clean());
        let data_dir = self.directory.path();
        store::read_all(data_dir, log_id(data_dir).unwrap()).unwrap()
    }
}

/// The configuration of a small broker with these options, as on its command line.
pub fn config(names: &str, data_dir: &Path, options: &[&str]) -> BrokerConfig {
    let usual = [
        "broker",
        "--name=broker-a",
        "--listen=127.0.0.1:0",
        "--message-size-max=16KiB",
        "--segment-size=128KiB",
        "--pending-max=8MiB",
        // The tests must pass however full the disk of this machine is.
        "--disk-clean-above=1",
        "--disk-refuse-above=1",
        &format!("--namesrv={names}"),
        &format!("--data-dir={}", data_dir.display()),
    ];
    let command = BrokerConfig::command().args_override_self(true);
    let read = command.get_matches_from([&usual, options].concat());
    BrokerConfig { drain: Duration::from_secs(2), ..BrokerConfig::from_arg_matches(&read).unwrap() }
}

/// Lets a broker that has no name cluster know these topics, each of four queues, as if it had run before.
pub fn know(data_dir: &Path, topics: &[&str]) {
    let file = data_dir.join("topics.json");
    if file.exists() {
        return;
    }
    std::fs::create_dir_all(data_dir).unwrap();
    let topic = r#"{"readQueueNums":4,"writeQueueNums":4,"perm":6,"topicSysFlag":0,"order":false}"#;
    let topics: Vec<_> = topics.iter().map(|name| format!("\"{name}\":{topic}")).collect();
    let table = format!(r#"{{"dataVersion":{{}},"topicConfigTable":{{{}}}}}"#, topics.join(","));
    std::fs::write(file, table).unwrap();
}

/// Starts a broker, and retries while a former one that was just dropped still locks the directory.
pub async fn try_start(config: &BrokerConfig) -> Result<Broker, StartError> {
    let start = || async {
        match Broker::start(config.clone()).await {
            Err(StartError::DataDir(DataDirError::InUse(path))) => Err(path),
            other => Ok(other),
        }
    };
    until_within(SOON, "the directory is free", start).await
}

pub async fn start(config: &BrokerConfig) -> Broker {
    try_start(config).await.unwrap()
}

/// Asks until a condition holds.
pub async fn soon(what: &str, holds: impl AsyncFn() -> bool) {
    until_within(SOON, what, || async { holds().await.ok_or("not yet") }).await;
}
