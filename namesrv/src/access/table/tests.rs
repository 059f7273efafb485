use super::*;

/// A table that takes changes as the replicated tables do.
#[derive(Default)]
struct AccessScene {
    table: AccessTable,
    index: Index,
}

impl AccessScene {
    fn change(&mut self, change: AccessChange) -> Result<bool, AccessConflict> {
        self.index += 1;
        let write = self.table.decide(self.index, change)?;
        let is_changed = write.is_some();
        match write {
            Some(AccessWrite::Settings(settings)) => drop(self.table.set_settings(settings)),
            Some(AccessWrite::Credential(name, credential)) => {
                self.table.set_credential(&name, credential.map(Arc::new));
            }
            None => {}
        }
        self.table.check().expect("a table that agrees with itself");
        Ok(is_changed)
    }

    fn put(&mut self, name: &str, role: AccessRole) -> Result<bool, AccessConflict> {
        let brokers = Vec::new();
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

fn identity(name: &str, proof: &str) -> Option<Identity> {
    Some(Identity::Credential { name: name.into(), proof: proof.into() })
}

#[test]
fn each_proof_leads_to_its_owner_until_it_is_removed() {
    let mut scene = AccessScene::default();
    scene.put("ops", AccessRole::Admin).expect("created");
    scene.put("old", AccessRole::Broker).expect("created");
    for proof in [key("ak", b"1"), token("t-1"), token("t-2"), certificate("ops.example")] {
        assert_eq!(scene.add("ops", proof.clone()), Ok(true));
        assert_eq!(scene.add("ops", proof), Ok(false), "it has it already");
    }
    let table = &scene.table;
    let (signer, secret) = table.signer("ak").expect("known");
    assert_eq!((Some(signer), secret), (identity("ops", "key:ak"), &b"1".to_vec().into()));
    assert!(table.signer("AK").is_none());
    let of_token = |text| table.holder_of_token(&token_hash(text));
    assert!(of_token("t-1").is_some() && of_token("t-1") != of_token("t-2"));
    assert_eq!(of_token("t-3"), None);
    let mut others_bytes = token_hash("t-1");
    others_bytes[31] ^= 1;
    assert_eq!(table.holder_of_token(&others_bytes), None, "the label alone proves nothing");
    let names = ["unknown.example".to_owned(), "ops.example".to_owned()];
    let holder = table.holder_of_certificate(&names);
    assert_eq!(holder, identity("ops", "cert:ops.example"));
    let Some(holder) = holder else { unreachable!() };
    assert_eq!(table.role_of(&holder), AccessRole::Admin);

    assert_eq!(scene.remove("ops", "cert:ops.example"), Ok(true));
    assert_eq!(scene.remove("ops", "cert:ops.example"), Ok(false));
    assert_eq!(scene.table.holder_of_certificate(&names), None);
    assert_eq!(scene.table.role_of(&holder), AccessRole::Anonymous);
    scene.change(AccessChange::RemoveCredential { name: "ops".into() }).expect("removed");
    assert!(scene.table.signer("ak").is_none());
}

#[test]
fn a_proof_has_one_owner() {
    let mut scene = AccessScene::default();
    scene.put("a", AccessRole::Admin).expect("created");
    scene.put("b", AccessRole::Admin).expect("created");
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
    let mut scene = AccessScene::default();
    scene.put("ops", AccessRole::Admin).expect("created");
    let conflict =
        |of: &str| Err(AccessConflict::NetworkProvesBrokersOnly { credential: of.to_owned() });
    assert_eq!(scene.add("ops", network("10.0.0.0/8")), conflict("ops"));
    for (name, of) in [("all", "10.0.0.0/8"), ("few", "10.1.0.0/16"), ("one", "10.1.2.3/32")] {
        scene.put(name, AccessRole::Broker).expect("created");
        scene.add(name, network(of)).expect("added");
    }
    let at = |scene: &AccessScene, address: &str| {
        scene.table.neighbour(address.parse().expect("an address"))
    };
    assert_eq!(at(&scene, "10.1.2.3"), identity("one", "network:10.1.2.3/32"));
    assert_eq!(at(&scene, "::ffff:10.1.2.4"), identity("few", "network:10.1.0.0/16"));
    assert_eq!(at(&scene, "10.2.0.1"), identity("all", "network:10.0.0.0/8"));
    assert_eq!(at(&scene, "11.0.0.1"), None);
    assert_eq!(scene.put("few", AccessRole::Admin), conflict("few"));
    scene.remove("few", "network:10.1.0.0/16").expect("removed");
    assert_eq!(at(&scene, "10.1.2.4"), identity("all", "network:10.0.0.0/8"));
    assert_eq!(scene.put("few", AccessRole::Admin), Ok(true));
}

#[test]
fn settings_change_one_by_one() {
    let mut scene = AccessScene::default();
    let set = |mode, anonymous_reads| AccessChange::SetMode { mode, anonymous_reads };
    assert_eq!(scene.change(set(Some(AccessMode::Open), Some(true))), Ok(false));
    assert_eq!(scene.change(set(Some(AccessMode::Observe), None)), Ok(true));
    assert_eq!(scene.change(set(None, Some(false))), Ok(true));
    let expected =
        AccessSettings { mode: AccessMode::Observe, anonymous_reads: false, brokers_key: None };
    assert_eq!(*scene.table.settings(), expected);
}
