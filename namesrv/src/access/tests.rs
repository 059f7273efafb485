//! Changes of the access table, and who may do what by it.

use itertools::iproduct;
use signpost_raft::codec;

use super::AccessRole::{Admin, Anonymous, Broker, Reader};
use super::judging::ClaimedBroker;
use super::*;
use crate::fake_log::by;
use crate::routes::RouteTables;
use crate::routes::command::{Refusal, RouteCommand, RouteOutcome};

struct AccessScene {
    tables: RouteTables,
}

impl AccessScene {
    /// Tables with credentials that have no proofs yet. Those of brokers may speak for `C/a`.
    fn with(credentials: &[(&str, AccessRole)]) -> Self {
        let mut scene = Self { tables: RouteTables::new() };
        scene.tables.apply(1, RouteCommand::SetClusterVersion(2));
        for (name, role) in credentials {
            assert_eq!(scene.put(name, *role), Ok(true));
        }
        scene
    }

    /// Tables with a credential and a certificate for each role. Both have the role's name.
    fn with_each_role() -> Self {
        let roles = [("reader", Reader), ("broker", Broker), ("admin", Admin)];
        let mut scene = Self::with(&roles);
        for (name, _) in roles {
            assert_eq!(scene.add(name, certificate(name)), Ok(true));
        }
        scene
    }

    /// Returns whether anything has changed.
    fn change(&mut self, change: AccessChange) -> Result<bool, AccessConflict> {
        let command = by(caller("operator"), RouteCommand::ChangeAccess(change));
        let outcome = self.tables.apply(2, command);
        self.tables.access().check().expect("a table that agrees with itself");
        match outcome {
            RouteOutcome::Written { changed: changed @ (0 | 1) } => Ok(changed == 1),
            RouteOutcome::Refused(Refusal::Access(conflict)) => Err(conflict),
            other => panic!("{other:?}"),
        }
    }

    fn put(&mut self, name: &str, role: AccessRole) -> Result<bool, AccessConflict> {
        let brokers = Vec::from_iter((role == Broker).then(|| "C/a".parse().expect("a pattern")));
        self.change(AccessChange::PutCredential { name: name.into(), role, brokers })
    }

    fn add(&mut self, credential: &str, proof: Proof) -> Result<bool, AccessConflict> {
        self.change(AccessChange::AddProof { credential: credential.into(), proof })
    }

    fn remove(&mut self, credential: &str, label: &str) -> Result<bool, AccessConflict> {
        let (credential, label) = (credential.into(), label.into());
        self.change(AccessChange::RemoveProof { credential, label })
    }
}

fn key(access_key: &str, sealed: &[u8]) -> Proof {
    Proof::SigningKey { access_key: access_key.into(), secret: sealed.to_vec().into() }
}

fn token(text: &str) -> Proof {
    Proof::Token { sha256: token_hash(text) }
}

fn certificate(name: &str) -> Proof {
    Proof::Certificate { name: name.into() }
}

fn network(text: &str) -> Proof {
    Proof::Network { network: text.into() }
}

fn identity(name: &str, proof: &str) -> Identity {
    Identity::Credential { name: name.into(), proof: proof.into() }
}

fn caller(name: &str) -> Identity {
    match name {
        "anonymous" => Identity::Anonymous,
        "operator" => Identity::Operator { replica: 1 },
        name => identity(name, &format!("cert:{name}")),
    }
}

#[test]
fn each_proof_leads_to_its_owner_until_it_is_removed() {
    let mut scene = AccessScene::with(&[("ops", Admin), ("old", Broker)]);
    for proof in [key("ak", b"1"), token("t-1"), token("t-2"), certificate("ops.example")] {
        assert_eq!(scene.add("ops", proof.clone()), Ok(true));
        assert_eq!(scene.add("ops", proof), Ok(false), "it has it already");
    }
    let table = scene.tables.access();
    let (signer, secret) = table.signer("ak").expect("known");
    assert_eq!((signer, secret), (identity("ops", "key:ak"), &b"1".to_vec().into()));
    assert!(table.signer("AK").is_none());
    let of_token = |text| table.holder_of_token(&token_hash(text));
    assert!(of_token("t-1").is_some() && of_token("t-1") != of_token("t-2"));
    assert_eq!(of_token("t-3"), None);
    let mut others_bytes = token_hash("t-1");
    others_bytes[31] ^= 1;
    assert_eq!(table.holder_of_token(&others_bytes), None, "the label alone proves nothing");
    let names = ["unknown.example".to_owned(), "ops.example".to_owned()];
    let holder = table.holder_of_certificate(&names).expect("known");
    assert_eq!(holder, identity("ops", "cert:ops.example"));
    assert_eq!(table.role_of(&holder), Admin);

    assert_eq!(scene.remove("ops", "cert:ops.example"), Ok(true));
    assert_eq!(scene.remove("ops", "cert:ops.example"), Ok(false));
    assert_eq!(scene.tables.access().holder_of_certificate(&names), None);
    assert_eq!(scene.tables.access().role_of(&holder), Anonymous);
    scene.change(AccessChange::RemoveCredential { name: "ops".into() }).expect("removed");
    assert!(scene.tables.access().signer("ak").is_none());
}

#[test]
fn a_proof_has_one_owner() {
    let mut scene = AccessScene::with(&[("a", Admin), ("b", Admin)]);
    scene.add("a", key("ak", b"1")).expect("added");
    let (label, credential) = ("key:ak".to_owned(), "a".to_owned());
    let taken = Err(AccessConflict::ProofTaken { label, credential });
    assert_eq!(scene.add("b", key("ak", b"2")), taken);
    assert_eq!(scene.add("a", key("ak", b"2")), Ok(true), "the same key, another secret");
    scene.add("a", token("t")).expect("added");
    let mut sha256 = token_hash("t");
    sha256[31] ^= 1;
    scene.add("a", Proof::Token { sha256 }).expect_err("another token with the same label");
    let unknown = Err(AccessConflict::UnknownCredential { name: "c".into() });
    assert_eq!(scene.add("c", token("u")), unknown);
}

#[test]
fn networks_prove_brokers_and_the_smallest_one_counts() {
    let mut scene = AccessScene::with(&[("ops", Admin)]);
    let conflict =
        |of: &str| Err(AccessConflict::NetworkProvesBrokersOnly { credential: of.to_owned() });
    assert_eq!(scene.add("ops", network("10.0.0.0/8")), conflict("ops"));
    for (name, of) in [("all", "10.0.0.0/8"), ("few", "10.1.0.0/16"), ("one", "10.1.2.3/32")] {
        scene.put(name, Broker).expect("created");
        scene.add(name, network(of)).expect("added");
    }
    let at = |scene: &AccessScene, address: &str| {
        scene.tables.access().holder_of_network(address.parse().expect("an address"))
    };
    assert_eq!(at(&scene, "10.1.2.3"), Some(identity("one", "network:10.1.2.3/32")));
    assert_eq!(at(&scene, "::ffff:10.1.2.4"), Some(identity("few", "network:10.1.0.0/16")));
    assert_eq!(at(&scene, "10.2.0.1"), Some(identity("all", "network:10.0.0.0/8")));
    assert_eq!(at(&scene, "11.0.0.1"), None);
    assert_eq!(scene.put("few", Admin), conflict("few"));
    scene.remove("few", "network:10.1.0.0/16").expect("removed");
    assert_eq!(at(&scene, "10.1.2.4"), Some(identity("all", "network:10.0.0.0/8")));
    assert_eq!(scene.put("few", Admin), Ok(true));
}

#[test]
fn settings_change_one_by_one() {
    let mut scene = AccessScene::with(&[]);
    let set = |mode, anonymous_reads| AccessChange::SetMode { mode, anonymous_reads };
    assert_eq!(scene.change(set(Some(AccessMode::Open), Some(true))), Ok(false));
    assert_eq!(scene.change(set(Some(AccessMode::Observe), None)), Ok(true));
    assert_eq!(scene.change(set(None, Some(false))), Ok(true));
    let expected =
        AccessSettings { mode: AccessMode::Observe, anonymous_reads: false, brokers_key: None };
    assert_eq!(*scene.tables.access().settings(), expected);
}

/// `AccessMode` is defined with the HTTP API, where the order of its variants does not matter. In the log it does.
#[test]
fn the_log_stores_modes_by_these_numbers() {
    let stored = codec::encode(&[AccessMode::Open, AccessMode::Observe, AccessMode::Enforced]);
    assert_eq!(stored.expect("small"), codec::encode(&[0_u32, 1, 2]).expect("small"));
}

/// For each caller: what it may do when the rules are enforced. The order is that of [`needs`].
const RULES: [(&str, [bool; 7]); 6] = [
    // anyone, read, broker C/a, broker C/b, brokers C/a and C/b, admin, admin always
    ("anonymous", [true, true, false, false, false, false, false]),
    ("reader", [true, true, false, false, false, false, false]),
    ("broker", [true, true, true, false, false, false, false]),
    ("admin", [true, true, true, true, true, true, true]),
    ("operator", [true, true, true, true, true, true, true]),
    ("removed", [true, true, false, false, false, false, false]),
];

fn needs() -> [Need<'static>; 7] {
    let of = |name| ClaimedBroker { cluster: Some("C"), name };
    [
        Need::Anyone,
        Need::Read,
        Need::Broker(vec![of("a")]),
        Need::Broker(vec![of("b")]),
        Need::Broker(vec![of("a"), of("b")]),
        Need::Admin,
        Need::AdminAlways,
    ]
}

#[test]
fn each_role_may_do_what_the_table_says_in_each_mode() {
    let mut scene = AccessScene::with_each_role();
    let modes = [AccessMode::Open, AccessMode::Observe, AccessMode::Enforced];
    for (mode, anonymous_reads) in iproduct!(modes, [true, false]) {
        let set =
            AccessChange::SetMode { mode: Some(mode), anonymous_reads: Some(anonymous_reads) };
        scene.change(set).expect("set");
        for (name, allowed) in RULES {
            for (need, allowed) in needs().iter().zip(allowed) {
                let has_proved = !matches!(name, "anonymous" | "removed");
                let by_rules = allowed && (*need != Need::Read || anonymous_reads || has_proved);
                let judged = scene.tables.judge(&caller(name), need).is_ok();
                assert_eq!(judged, by_rules, "{name} {need:?}");
                let is_enforced = mode == AccessMode::Enforced || *need == Need::AdminAlways;
                let admitted = scene.tables.admit_caller(&caller(name), need).is_ok();
                assert_eq!(admitted, by_rules || !is_enforced, "{mode} {name} {need:?}");
            }
        }
    }
}

#[test]
fn a_refusal_says_who_may_not_do_what() {
    let tables = AccessScene::with_each_role().tables;
    let of_b = &needs()[3];
    for (name, words) in [
        ("anonymous", ["REGISTER_BROKER needs the role broker", "signing key"]),
        ("reader", ["credential \"reader\" (cert:reader) has the role reader", "broker"]),
        ("broker", ["credential \"broker\"", "may not speak for the broker C/b"]),
        ("removed", ["credential \"removed\"", "was removed"]),
    ] {
        let denial = tables.judge(&caller(name), of_b).expect_err("refused");
        let why = denial.explain(&caller(name), "REGISTER_BROKER");
        assert!(words.iter().all(|word| why.contains(word)), "{name}: {why}");
    }
}

#[test]
fn a_refusal_is_short_and_printable_whatever_the_request_named() {
    let text = format!("\u{1b}[2J\n{}", "x".repeat(100_000));
    let denial = Denial::Broker { cluster: Some(text.clone()), name: text };
    let why = denial.explain(&caller("broker"), "REGISTER_BROKER");
    assert!(why.len() < 1_000 && !why.contains(char::is_control), "{why}");
}
