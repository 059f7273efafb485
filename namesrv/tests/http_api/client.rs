//! signpost-client calls this API, so that both sides of the contract are tested together.

use std::collections::BTreeMap;

use signpost_client::types::{
    AccessMode, AccessRole, Conflict, Heartbeat, NewProof, Patch, PutAccessMode, PutCredential,
    Registration, SigningKey, TopicConfig,
};
use signpost_client::{BrokerIdentity, Claim, Client, Consistency, Options, ReadMode};
use signpost_tls::PortSecurity;

use crate::fixture::{TOKEN, TestApi, token_of};
use crate::serving::serving_api;

fn registration(topic: &str) -> Registration {
    let topics = [(topic.to_owned(), TopicConfig::default())].into();
    let (incarnation, seq, address) = (Some(7), Some(1), "a:10911".into());
    Registration { incarnation, seq, address, topics, ..Registration::default() }
}

#[tokio::test]
async fn a_brokers_life() {
    let served = serving_api(TestApi::start(), PortSecurity::Plain).await;
    let client = Client::new([served.address.clone()], Options::default()).expect("an address");
    let broker = BrokerIdentity { cluster: "C".into(), name: "broker-a".into(), id: 0 };
    let registered = client.register(&broker, &registration("%RETRY%g"), false).await;
    let epoch = registered.expect("registered").value.epoch;
    let beat = Heartbeat { incarnation: Some(7), epoch };
    assert_eq!(client.heartbeat(&broker, beat).await.expect("renewed").value.epoch, epoch);
    let topics = BTreeMap::from([("A|b".to_owned(), Some(TopicConfig::default()))]);
    let patch = Patch { incarnation: 7, epoch, seq: 2, data_version: None, topics };
    client.patch_topics(&broker, &patch).await.expect("patched");
    let at_least = ReadMode::AtLeast(epoch);
    for mode in [ReadMode::Linearizable, ReadMode::Local, at_least, ReadMode::AnyLocal] {
        let route = client.route("A|b", mode).await.expect("read");
        assert_eq!(route.value.expect("exists").broker_datas[0].master(), Some("a:10911"));
        let local = mode != ReadMode::Linearizable;
        let expected = if local { Consistency::Local } else { Consistency::Linearizable };
        assert_eq!(route.freshness.consistency, Some(expected));
        assert_eq!(route.freshness.index, served.api.log.last_index());
    }
    let both = client.routes(["%RETRY%g", "Never"], ReadMode::Local).await.expect("read").value;
    assert!(both.routes["%RETRY%g"].is_some() && both.routes["Never"].is_none());
    assert_eq!(client.brokers(ReadMode::Local).await.expect("read").value.brokers.len(), 1);
    let stale = client.register(&broker, &registration("Z"), false).await;
    assert_eq!(stale.expect_err("stale").conflict(), Some(Conflict::Stale));
    let wiped = client.set_write_permission("C", "broker-a", false).await.expect("wiped");
    assert_eq!(wiped.value.changed_topics, 2);
    let claim = Claim { incarnation: 7, seq: 3 };
    client.unregister(&broker, Some(claim), Some(epoch)).await.expect("gone");
    let expired = client.heartbeat(&broker, beat).await.expect_err("gone");
    assert_eq!(expired.status(), Some(410));
    assert!(client.route("A|b", ReadMode::Linearizable).await.expect("read").value.is_none());
    served.end().await;
}

#[tokio::test]
async fn an_operator_closes_a_cluster() {
    let served = serving_api(TestApi::secured().await, PortSecurity::Plain).await;
    let client_with = |options| Client::new([served.address.clone()], options);
    let admin_token = Some(TOKEN.into());
    let operator = client_with(Options { admin_token, ..Options::default() }).expect("an address");
    let caller = client_with(Options::default()).expect("an address");

    let role = AccessRole::Broker;
    let credential = PutCredential { role, brokers: vec!["C/*".into()] };
    operator.put_credential("new", &credential).await.expect("created");
    let key = SigningKey { access_key: "ak".into(), secret_key: "not-a-real-secret".into() };
    let proof = NewProof::SigningKey(key.clone());
    let added = operator.add_proof("new", &proof).await.expect("added").value;
    assert_eq!(added.label, "key:ak");
    operator.set_broker_key(&key).await.expect("set");
    let status = operator.access_status(ReadMode::Linearizable).await.expect("read").value;
    assert_eq!((status.mode, status.anonymous_reads), (AccessMode::Open, true));
    assert_eq!((status.broker_key.as_deref(), status.problems.len()), (Some("ak"), 0));
    let new = status.credentials.iter().find(|known| known.name == "new").expect("listed");
    assert_eq!((new.role, &*new.brokers), (role, &["C/*".to_owned()][..]));
    assert_eq!((&*new.proofs[0].label, new.proofs[0].added), ("key:ak", added.index));
    operator.remove_broker_key().await.expect("removed");
    operator.remove_proof("new", "key:ak").await.expect("removed");
    operator.remove_credential("new").await.expect("removed");
    let status = operator.access_status(ReadMode::Local).await.expect("read").value;
    assert_eq!((status.broker_key, status.credentials.len()), (None, 4));

    let set = async |mode| {
        let mode = PutAccessMode { mode, ..PutAccessMode::default() };
        operator.set_access_mode(&mode).await
    };
    set(AccessMode::Observe).await.expect("always possible");
    caller.set_write_permission("C", "broker-a", false).await.expect("only noted");
    let too_early = set(AccessMode::Enforced).await.expect_err("somebody would be refused");
    assert!(too_early.to_string().contains("--force enforces it anyway"), "{too_early}");
    let listed = operator.refusals().await.expect("listed").value;
    let [refused] = &listed.refusals[..] else { panic!("{listed:?}") };
    assert_eq!(refused.call, "POST /v1/brokers/{cluster}/{name}/write-permission");
    assert_eq!((refused.host.as_deref(), refused.count), (Some("127.0.0.1"), 1));
    assert_eq!(operator.forget_refusals().await.expect("forgotten").value.refusals.len(), 1);
    set(AccessMode::Enforced).await.expect("nobody would be refused");

    let refused = caller.set_write_permission("C", "broker-a", true).await;
    assert_eq!(refused.expect_err("anonymous").status(), Some(401));
    caller.set_token(Some(token_of("reader").into()));
    let refused = caller.set_write_permission("C", "broker-a", true).await;
    assert_eq!(refused.expect_err("a reader").status(), Some(403));
    caller.set_token(Some(token_of("admin").into()));
    caller.set_write_permission("C", "broker-a", true).await.expect("an administrator");
    assert_eq!(operator.finish_upgrade().await.expect("again").value.cluster_version, 2);
    served.end().await;
}
