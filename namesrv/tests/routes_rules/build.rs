//! Commands with defaults, and tables that count their own log index.

use signpost_namesrv::fake_log::registration;
pub(crate) use signpost_namesrv::fake_log::{by, expiry, mapping, put_kv, unregistration};
use signpost_namesrv::routes::command::RouteOutcome::Registered;
use signpost_namesrv::routes::command::*;
use signpost_namesrv::routes::{RouteTables, RouteView};

pub(crate) const OPERATOR: Identity = Identity::Operator { replica: 1 };

/// Tables at the end of a log, which are checked after each command.
#[derive(Default)]
pub(crate) struct Log {
    pub(crate) tables: RouteTables,
    pub(crate) index: u64,
}

impl Log {
    /// A log that holds this registration, under epoch 1.
    pub(crate) fn of(register: &Register) -> Self {
        let mut log = Self::default();
        log.begin(register);
        log
    }

    pub(crate) fn apply(&mut self, command: RouteCommand) -> RouteOutcome {
        self.index += 1;
        let outcome = self.tables.apply(self.index, command);
        self.tables.check().expect("tables that agree with each other");
        outcome
    }

    pub(crate) fn register(&mut self, register: &Register) -> RouteOutcome {
        self.apply(RouteCommand::Register(register.clone()))
    }

    /// Registers, which must begin a new epoch.
    pub(crate) fn begin(&mut self, register: &Register) {
        let got = self.register(register);
        std::assert_matches!(got, Registered { new_epoch: true, changed: true, .. });
    }

    /// Registers, which must be a change of the live epoch.
    pub(crate) fn change(&mut self, register: &Register) {
        let got = self.register(register);
        std::assert_matches!(got, Registered { new_epoch: false, changed: true, .. });
    }

    /// Registers, which must change nothing at all.
    pub(crate) fn repeat(&mut self, register: &Register) {
        let digest = self.tables.digest();
        let got = self.register(register);
        std::assert_matches!(got, Registered { new_epoch: false, changed: false, .. });
        assert_eq!(self.tables.digest(), digest, "a retry changed the tables");
    }

    /// Applies a command that must be refused and change nothing.
    pub(crate) fn refused(&mut self, command: RouteCommand) -> Refusal {
        let digest = self.tables.digest();
        let outcome = self.apply(command);
        assert_eq!(self.tables.digest(), digest, "a refusal changed the tables");
        let RouteOutcome::Refused(refusal) = outcome else { panic!("not refused: {outcome:?}") };
        refusal
    }

    pub(crate) fn register_refused(&mut self, register: &Register) -> Refusal {
        self.refused(RouteCommand::Register(register.clone()))
    }

    /// Changes access control as the operator of a replica. It must be a change.
    pub(crate) fn change_access(&mut self, change: AccessChange) {
        let outcome = self.apply(by(OPERATOR, RouteCommand::ChangeAccess(change)));
        assert_eq!(outcome, RouteOutcome::Written { changed: 1 });
    }

    pub(crate) fn route(&self, topic: &str) -> RouteView {
        self.tables.route(topic, false).unwrap_or_else(|| panic!("no route of {topic}"))
    }
}

pub(crate) fn set_writable(name: &str, writable: bool) -> RouteCommand {
    RouteCommand::SetWritePermission { cluster: None, broker_name: name.into(), writable }
}

pub(crate) fn delete_topic(topic: &str) -> RouteCommand {
    RouteCommand::DeleteTopic { topic: topic.into(), cluster: None }
}

pub(crate) fn put_topic(topic: &str, broker: &str) -> RouteCommand {
    RouteCommand::PutTopic { topic: topic.into(), brokers: [(broker.into(), queues(4))].into() }
}

pub(crate) fn key(name: &str, id: u64) -> BrokerKey {
    BrokerKey { cluster: "C".into(), name: name.into(), id }
}

pub(crate) fn claim(incarnation: u64, seq: u64) -> Claim {
    Claim { incarnation, seq }
}

pub(crate) fn queues(number: u32) -> QueueConfig {
    QueueConfig { read_queues: number, write_queues: number, perm: 6, sys_flag: 0, order: false }
}

/// A whole registration over HTTP, at `<name>-<id>:10911`, incarnation 1, seq 1.
pub(crate) fn broker(name: &str, id: u64, topics: &[&str]) -> Register {
    Register {
        key: key(name, id),
        address: format!("{name}-{id}:10911"),
        ha_address: format!("{name}-{id}:10912"),
        topics: topics.iter().map(|topic| ((*topic).to_owned(), queues(4))).collect(),
        ..registration(name, 1, &[])
    }
}

pub(crate) fn with_claim(register: &Register, incarnation: u64, seq: u64) -> Register {
    Register { claim: Some(claim(incarnation, seq)), ..register.clone() }
}
