//! Random commands over few names, so that commands often concern the same broker or topic.

use std::collections::BTreeMap;

use signpost_namesrv::fake_log::by;
use signpost_namesrv::routes::RouteTables;
use signpost_namesrv::routes::command::*;
use signpost_testkit::random::Random;

pub(crate) const TOPICS: [&str; 5] = ["t0", "t1", "t2", "t3", "t4"];
const ADDRESSES: [&str; 4] = ["h0:10911", "h1:10911", "h2:10911", "h3:10911"];
const NAMESPACES: [&str; 2] = ["ORDER_TOPIC_CONFIG", "OTHER"];

pub(crate) struct Generator {
    pub random: Random,
    /// Bases that were current at some earlier step.
    old_bases: Vec<Base>,
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: Random(seed), old_bases: Vec::new() }
    }

    /// A third of the commands name who has asked for them.
    pub(crate) fn command(&mut self, tables: &RouteTables) -> RouteCommand {
        let command = self.unnamed(tables);
        let needs_caller =
            matches!(command, RouteCommand::ChangeAccess(_) | RouteCommand::ChangeDrain { .. });
        if !needs_caller && !self.random.one_in(3) {
            return command;
        }
        let identity = match self.random.below(6) {
            0..3 => Identity::Operator { replica: 1 },
            3 => Identity::Anonymous,
            _ => Identity::Credential {
                name: self.credential().into(),
                proof: self.proof().label().into(),
            },
        };
        by(identity, command)
    }

    fn unnamed(&mut self, tables: &RouteTables) -> RouteCommand {
        self.old_bases.extend(tables.registrations().map(|live| live.base()));
        if self.old_bases.len() > 64 {
            self.old_bases.drain(..32);
        }
        match self.random.below(114) {
            0..45 => RouteCommand::Register(self.register(tables)),
            45..57 => RouteCommand::Patch(self.patch(tables)),
            57..67 => {
                let key = self.key();
                let claim = if self.random.one_in(3) { None } else { self.claim(tables, &key) };
                let epoch = (!self.random.one_in(3)).then(|| self.epoch(tables, &key));
                RouteCommand::Unregister(Unregister { key, claim, epoch })
            }
            67..74 => {
                let key = self.live_key(tables);
                let epoch = self.epoch(tables, &key);
                let expire = Expire { key, epoch, cause: ExpiryCause::Silent };
                match self.random.one_in(2) {
                    true => RouteCommand::Expire(expire),
                    false => RouteCommand::ExpireAt { expire, time_ms: self.random.next() },
                }
            }
            74..80 => RouteCommand::SetWritePermission {
                cluster: if self.random.one_in(2) { None } else { Some(self.cluster()) },
                broker_name: self.name(),
                writable: self.random.one_in(2),
            },
            80..86 => RouteCommand::PutTopic {
                topic: self.topic(),
                brokers: (0..self.random.below(3)).map(|_| (self.name(), self.queues())).collect(),
            },
            86..91 => RouteCommand::DeleteTopic {
                topic: self.topic(),
                cluster: if self.random.one_in(2) { None } else { Some(self.cluster()) },
            },
            91..95 => RouteCommand::PutKv {
                namespace: self.pick(&NAMESPACES).into(),
                key: self.topic(),
                value: self.pick(&["", "a:4", "a:4;b:8"]).into(),
                if_index: self.if_index(tables),
            },
            95..99 => RouteCommand::DeleteKv {
                namespace: self.pick(&NAMESPACES).into(),
                key: self.topic(),
                if_index: self.if_index(tables),
            },
            99 => RouteCommand::SetClusterVersion(self.random.below(5)),
            100..106 => {
                // Often the index at which the name was last drained, if that has changed its row.
                let broker = self.name();
                let counted = tables.broker(&broker).map_or(0, |row| row.modified);
                let change = match self.random.below(6) {
                    0..3 => DrainChange::Begin { for_ms: 5, reason: "r".into() },
                    3 => DrainChange::End,
                    _ => DrainChange::Count { counted, left_ms: self.random.below(2) },
                };
                RouteCommand::ChangeDrain { broker, change }
            }
            _ => RouteCommand::ChangeAccess(self.access_change()),
        }
    }

    fn access_change(&mut self) -> AccessChange {
        match self.random.below(12) {
            0..3 => AccessChange::PutCredential {
                name: self.credential(),
                role: self.pick(&[AccessRole::Reader, AccessRole::Broker, AccessRole::Admin]),
                brokers: (0..self.random.below(3))
                    .map(|_| self.pick(&["c0/a", "c0/*", "*/b", "c1/b"]))
                    .map(|pattern| pattern.parse().expect("a pattern"))
                    .collect(),
            },
            3 => AccessChange::RemoveCredential { name: self.credential() },
            4..8 => AccessChange::AddProof { credential: self.credential(), proof: self.proof() },
            8 => AccessChange::RemoveProof {
                credential: self.credential(),
                label: self.proof().label(),
            },
            9..11 => {
                let modes = [AccessMode::Open, AccessMode::Observe, AccessMode::Enforced];
                let mode = self.pick(&modes);
                AccessChange::SetMode {
                    mode: (!self.random.one_in(4)).then_some(mode),
                    anonymous_reads: self.random.one_in(4).then_some(mode == AccessMode::Open),
                }
            }
            _ => {
                let key = BrokersKey { access_key: "brokers".into(), secret: vec![1].into() };
                AccessChange::SetBrokersKey(self.random.one_in(2).then_some(key))
            }
        }
    }

    fn credential(&mut self) -> String {
        self.pick(&["x", "x", "y", "z"]).into()
    }

    fn proof(&mut self) -> Proof {
        match self.random.below(5) {
            0..2 => {
                let secret = vec![self.random.below(2)].into();
                Proof::SigningKey { access_key: self.pick(&["k0", "k1"]).into(), secret }
            }
            2 => Proof::Certificate { name: "c".into() },
            3 => Proof::Token { sha256: [self.random.below(2); 32] },
            _ => Proof::Network { network: "10.0.0.0/8".into() },
        }
    }

    fn register(&mut self, tables: &RouteTables) -> Register {
        let key = self.key();
        let claim = self.claim(tables, &key);
        let live = tables.registration(&key);
        let same_address = live.filter(|_| !self.random.one_in(4));
        let same_rest = live.filter(|_| self.random.one_in(2));
        let address = same_address.map_or_else(|| self.pick(&ADDRESSES), |live| &*live.address);
        let data_version = same_rest.map_or_else(|| self.data_version(), |live| live.data_version);
        let base = match (self.random.below(16), live) {
            (0..8, _) | (8..14, None) => None,
            (8..14, Some(live)) => Some(live.base()),
            (14, _) => {
                Some(Base { epoch: self.random.below(300), content_digest: self.random.next() })
            }
            _ if self.old_bases.is_empty() => None,
            _ => Some(self.old_bases[self.random.below(self.old_bases.len())]),
        };
        Register {
            protocol: match live {
                Some(live) if !self.random.one_in(6) => live.protocol,
                _ if self.random.one_in(2) => Protocol::Http,
                _ => Protocol::Remoting,
            },
            claim,
            ha_address: "ha:1".into(),
            address: address.into(),
            data_version,
            lease_ttl_ms: if self.random.one_in(10) { 9 } else { 120_000 },
            filter_servers: match self.random.below(6) {
                0 => Some(vec![]),
                1 => Some(vec!["fs:1".into()]),
                2 => Some(vec!["fs:1".into(), "fs:2".into()]),
                _ => None,
            },
            enable_acting_master: match same_rest {
                Some(live) => live.enable_acting_master,
                _ => self.pick(&[None, Some(true), Some(false)]),
            },
            zone: match same_rest {
                Some(live) => live.zone.as_deref().map(str::to_owned),
                _ => self.random.one_in(5).then(|| "z".into()),
            },
            base,
            topics: (0..self.random.below(5)).map(|_| (self.topic(), self.queues())).collect(),
            gone: (0..self.random.below(2)).map(|_| self.topic()).collect(),
            takeover: self.random.one_in(3),
            mappings: BTreeMap::new(),
            key,
        }
    }

    fn patch(&mut self, tables: &RouteTables) -> Patch {
        let key = self.live_key(tables);
        let any = Claim { incarnation: 1 + self.random.below(3), seq: 1 + self.random.below(4) };
        let claim = self.claim(tables, &key).unwrap_or(any);
        let topics: BTreeMap<_, _> = (0..self.random.below(3))
            .map(|_| (self.topic(), if self.random.one_in(3) { None } else { Some(self.queues()) }))
            .collect();
        let data_version = if self.random.one_in(2) { None } else { Some(self.data_version()) };
        let epoch = self.epoch(tables, &key);
        Patch { key, claim, epoch, data_version, topics }
    }

    /// Mostly the next write of the live process, or the first of the next one.
    fn claim(&mut self, tables: &RouteTables, key: &BrokerKey) -> Option<Claim> {
        let known = tables.highest_claim(key).unwrap_or(Claim { incarnation: 1, seq: 0 });
        let (incarnation, seq) = (known.incarnation, known.seq);
        let (incarnation, seq) = match self.random.below(12) {
            0..2 => return None,
            2..4 if tables.registration(key).is_none() => (incarnation + 1, 1),
            2..6 => (incarnation, seq + 1),
            9.. => (incarnation + 1, 1),
            6 => (incarnation, seq),
            7 => (incarnation, seq.saturating_sub(1)),
            _ => (self.random.below(incarnation + 1), self.random.below(9)),
        };
        Some(Claim { incarnation, seq })
    }

    fn epoch(&mut self, tables: &RouteTables, key: &BrokerKey) -> u64 {
        match tables.registration(key) {
            Some(live) if !self.random.one_in(5) => live.epoch,
            _ => self.random.below(200),
        }
    }

    fn if_index(&mut self, tables: &RouteTables) -> Option<u64> {
        let rows = tables.kv_namespace_rows("OTHER").into_iter().flatten();
        match self.random.below(4) {
            0 => rows.map(|(_, row)| row.modified).next(),
            1 => Some(0),
            _ => None,
        }
    }

    fn key(&mut self) -> BrokerKey {
        let id = self.pick(&[0, 0, 0, 1, 2]);
        BrokerKey { cluster: self.cluster(), name: self.name(), id }
    }

    /// Mostly the key of a live registration.
    fn live_key(&mut self, tables: &RouteTables) -> BrokerKey {
        let live: Vec<_> = tables.registrations().map(|live| (*live.key).clone()).collect();
        if live.is_empty() || self.random.one_in(5) { self.key() } else { self.pick(&live) }
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        self.random.pick(choices).clone()
    }

    fn cluster(&mut self) -> String {
        if self.random.one_in(4) { "c1".into() } else { "c0".into() }
    }

    fn name(&mut self) -> String {
        self.pick(&["a", "b"]).into()
    }

    fn topic(&mut self) -> String {
        self.pick(&TOPICS).into()
    }

    fn queues(&mut self) -> QueueConfig {
        QueueConfig {
            read_queues: 4 * (1 + self.random.below(2)),
            write_queues: 4,
            perm: self.pick(&[2, 4, 6, 7]),
            sys_flag: 0,
            order: self.random.one_in(8),
        }
    }

    fn data_version(&mut self) -> DataVersion {
        DataVersion {
            timestamp: self.random.below(3),
            counter: self.random.below(3),
            state_version: i64::from(self.random.one_in(6)),
        }
    }
}
