//! A caller is judged by the replica that it calls, by the leader, and when its write is applied.

use std::path::Path;

use signpost_api::{NewProof, SigningKey};
use signpost_raft::replica::CallFuture;
use signpost_testkit::assert_contains;
use signpost_testkit::wait::until_true;

use super::super::AdmittedCaller;
use super::super::forwarding::UNREADABLE_CALL;
use super::*;
use crate::access::{AccessChange, AccessMode, AccessRole, Identity, Need};
use crate::alarms::SECRETS_KEY;
use crate::answers::{ModeChange, QueueChange, StockRenewal, StockRenewalAnswer, TopicChange};
use crate::fake_log::{Rounds, secrets_key_file};

/// A replica whose secrets key consists of this byte.
fn replica(node_id: NodeId, key: Option<u8>) -> (Arc<FakeLog>, Arc<NameService>) {
    let file = key.map(secrets_key_file);
    FakeLog::lead(node_id, |config| {
        config.remoting.secrets_key_file = file.as_ref().map(|file| file.path().into());
    })
}

impl Pair {
    /// A pair in which both replicas know that the upgrade is finished, and that `ops` is an administrator.
    async fn secured() -> Self {
        let pair = Self::of(|node_id| replica(node_id, Some(1)));
        pair.leader_log.set_peer(call_handler(&pair.follower));
        let (operator, deadline) = (pair.leader.by_operator(), pair.leader.deadline());
        let finished = operator.finish_upgrade(deadline).await.expect("all are new");
        assert_eq!(finished.cluster_version, 2);
        let ops = || "ops".to_owned();
        operator.put_credential(ops(), AccessRole::Admin, &[], deadline).await.expect("created");
        let proof = NewProof::Certificate("OPS.example".into());
        let added = operator.add_proof(ops(), proof, deadline).await.expect("added");
        assert_eq!(added.label, "cert:ops.example");
        pair.follower_log.catch_up_with(&pair.leader_log);
        pair
    }

    async fn set_mode(&self, mode: AccessMode, force: bool) -> Result<(), ServiceError> {
        let change = ModeChange { mode: Some(mode), anonymous_reads: None, force };
        let operator = self.leader.by_operator();
        operator.change_access_mode(change, self.leader.deadline()).await?;
        self.follower_log.catch_up_with(&self.leader_log);
        Ok(())
    }
}

/// The administrator `ops`, admitted by this replica.
fn ops(service: &Arc<NameService>) -> AdmittedCaller {
    let identity = service.access.holder_of_certificate(&["ops.example".to_owned()]);
    service
        .admit(identity.expect("known"), &Need::Admin, None, "TEST", None)
        .expect("an administrator")
}

fn removal_of_ops() -> AccessChange {
    AccessChange::RemoveCredential { name: "ops".into() }
}

fn refused_with(error: ServiceError, status: u16, words: &str) {
    let said = error.to_string();
    assert!(error.wire().status == status && said.contains(words), "{status} {words}: {said}");
}

#[tokio::test(start_paused = true)]
async fn a_call_without_a_caller_is_not_executed_under_enforcement_and_may_be_repeated() {
    let pair = Pair::secured().await;
    pair.set_mode(AccessMode::Enforced, true).await.expect("enforced");
    let refused = pair.call(Request::Heartbeat(heartbeat(1))).await.expect_err("of nobody");
    assert_eq!((refused.wire().status, refused.wire().reason), (503, "behind"));
}

#[tokio::test(start_paused = true)]
async fn a_removed_credential_is_refused_by_the_leader_although_the_called_replica_lags() {
    let pair = Pair::secured().await;
    pair.set_mode(AccessMode::Enforced, false).await.expect("nobody would be refused");
    let (deadline, caller) = (pair.leader.deadline(), ops(&pair.follower));
    let register = registration("a", 1, &["T"]);
    let epoch = caller.register(register, deadline).await.expect("allowed").epoch;
    let logged = pair.leader_log.proposed().pop().expect("it was proposed");
    let RouteCommand::By { caller: by, .. } = logged else { panic!("nobody is named") };
    assert_eq!((by.role, &*by.call), (AccessRole::Admin, "TEST"));

    pair.leader.by_operator().change_access(removal_of_ops(), deadline).await.expect("removed");
    let renewal = || StockRenewal { key: master("a"), epoch, content_digest: None };
    let asked = vec![caller.renewal(renewal()), pair.follower.by_operator().renewal(renewal())];
    let renewed = pair.follower.renew_stock_leases(asked, deadline).await.expect("answered");
    let unchanged = StockRenewalAnswer::Unchanged { master: None };
    assert_eq!(renewed, [StockRenewalAnswer::CompareAnew, unchanged]);
    let refused = caller.heartbeat(heartbeat(epoch), deadline).await.expect_err("removed");
    refused_with(refused, 403, "credential \"ops\" (cert:ops.example) was removed");
    pair.follower_log.catch_up_with(&pair.leader_log);
    assert!(pair.follower.access.holder_of_certificate(&["ops.example".to_owned()]).is_none());
}

#[tokio::test(start_paused = true)]
async fn a_credential_that_is_removed_while_its_write_is_under_way_writes_nothing() {
    let pair = Pair::secured().await;
    pair.set_mode(AccessMode::Enforced, false).await.expect("nobody would be refused");
    let (deadline, caller) = (pair.leader.deadline(), ops(&pair.leader));
    pair.leader_log.set_proposals(Proposals::Hold);
    let write = tokio::spawn(caller.register(registration("a", 1, &["T"]), deadline));
    let removal = tokio::spawn(pair.leader.by_operator().change_access(removal_of_ops(), deadline));
    until_true("both are proposed", || pair.leader_log.held() >= 2).await;
    assert!(pair.leader_log.decide_at(1, Decision::Apply), "the removal comes first");
    removal.await.expect("no panic").expect("removed");
    assert!(pair.leader_log.decide(Decision::Apply));
    let refused = write.await.expect("no panic").expect_err("its credential is gone");
    refused_with(refused, 403, "was removed");
    assert!(pair.leader.reads().view_unchecked().tables.topic("T").is_none());
}

#[tokio::test(start_paused = true)]
async fn the_rules_are_enforced_when_nobody_would_be_refused_any_more() {
    let pair = Pair::secured().await;
    pair.set_mode(AccessMode::Observe, false).await.expect("always possible");
    let deadline = pair.leader.deadline();
    let host = Some([10, 0, 0, 7].into());
    let admit = |service: &Arc<NameService>, need: &Need<'_>| {
        service.admit(Identity::Anonymous, need, host, "DELETE_TOPIC_IN_NAMESRV", None)
    };
    for service in [&pair.leader, &pair.follower] {
        admit(service, &Need::Read).expect("anonymous callers read");
        let caller = admit(service, &Need::Admin).expect("only noted");
        caller.delete_topic("T".into(), None, deadline).await.expect("done");
    }
    assert_eq!((pair.follower.counters().observed, pair.follower.counters().denied), (1, 0));
    let refused = pair.set_mode(AccessMode::Enforced, false).await.expect_err("not yet");
    refused_with(refused, 503, "`signpost access refusals` lists calls");
    let operator = pair.leader.by_operator();
    let listed = operator.refused_calls(true, deadline).await.expect("listed");
    assert_eq!((listed.refusals.len(), listed.missing_members.len()), (1, 0));
    let first = &listed.refusals[0];
    assert_eq!((first.count, first.host.as_deref()), (2, Some("10.0.0.7")));

    pair.leader_log.set_calls(Calls::Refuse);
    let refused = pair.set_mode(AccessMode::Enforced, false).await.expect_err("they are silent");
    refused_with(refused, 503, "replica 2 does not say");
    pair.set_mode(AccessMode::Enforced, true).await.expect("insisted");
    for service in [&pair.leader, &pair.follower] {
        admit(service, &Need::Read).expect("anonymous callers still read");
        let refused = admit(service, &Need::Admin).err().expect("refused");
        refused_with(refused, 401, "DELETE_TOPIC_IN_NAMESRV needs the role admin");
    }
    assert_eq!(pair.follower.counters().denied, 1);
    // If an endpoint checks for too few rights, the leader still refuses the call.
    let caller = admit(&pair.follower, &Need::Anyone).expect("anyone");
    let refused = caller.delete_topic("T".into(), None, deadline).await.expect_err("refused");
    refused_with(refused, 401, "needs the role admin");
    pair.set_mode(AccessMode::Open, false).await.expect("always possible");
    caller.delete_topic("T".into(), None, deadline).await.expect("everybody may again");
}

#[tokio::test(start_paused = true)]
async fn operators_calls_need_an_administrator_in_every_mode() {
    let pair = Pair::secured().await;
    for mode in [AccessMode::Open, AccessMode::Observe, AccessMode::Enforced] {
        pair.set_mode(mode, true).await.expect("changed");
        for service in [&pair.leader, &pair.follower] {
            let deadline = service.deadline();
            let admitted = service.admit(Identity::Anonymous, &Need::Anyone, None, "TEST", None);
            let anonymous = admitted.expect("anyone");
            let refused = anonymous.promote_member(3, deadline).await;
            assert_eq!(refused, Err(ServiceError::Unauthorized), "{mode}");
            let refused = anonymous.change_access(removal_of_ops(), deadline).await;
            assert_eq!(refused, Err(ServiceError::Unauthorized), "{mode}");
            ops(service).promote_member(3, deadline).await.expect("an administrator may");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn signing_keys_need_the_same_secrets_key_on_all_replicas() {
    let pair = Pair::secured().await;
    let deadline = pair.leader.deadline();
    let add = async |service: &Arc<NameService>, access_key: &str, secret: &str| {
        let key = SigningKey { access_key: access_key.into(), secret_key: secret.into() };
        ops(service).add_proof("ops".into(), NewProof::SigningKey(key), deadline).await
    };
    add(&pair.leader, "ak", "the-former-secret").await.expect("added");
    let added = add(&pair.follower, "ak", "not-a-real-secret").await.expect("replaced");
    assert_eq!(added.label, "key:ak");
    pair.follower_log.catch_up_with(&pair.leader_log);
    for service in [&pair.leader, &pair.follower] {
        let (_, key) = service.access.signer("ak").expect("decrypted").expect("known");
        let mut request = signpost_remoting::RemotingCommand::request(105);
        signpost_remoting::SigningKey::new("ak", "not-a-real-secret").sign(&mut request);
        assert!(key.has_signed(&request));
        assert!(service.access.signer("unknown").expect("nothing to decrypt").is_none());
    }
    let shipped = add(&pair.leader, "rocketmq2", "12345678").await;
    refused_with(shipped.expect_err("everybody knows it"), 400, "RocketMQ is shipped with this");
    let log = format!("{:?}", pair.leader_log.proposed());
    assert!(log.contains("key:ak") && !log.contains("not-a-real-secret"));

    for (other_key, words) in [(None, "it has no secrets key"), (Some(2), "is not the one")] {
        let (log, service) = replica(3, other_key);
        assert!(!service.alarms.stands(SECRETS_KEY));
        pair.leader_log.proposed().into_iter().for_each(|command| drop(log.apply(command)));
        let alarms = service.alarms.list(3);
        assert!(alarms[0].kind == SECRETS_KEY && alarms[0].detail.contains(words), "{alarms:?}");
        pair.leader_log.set_peer_of(3, call_handler(&service));
        let enforced = pair.set_mode(AccessMode::Enforced, false).await;
        refused_with(enforced.expect_err("it would misjudge callers"), 503, words);
        let released = service.by_operator().release_alarm(SECRETS_KEY.into(), deadline).await;
        refused_with(released.expect_err("it stays"), 503, "only when its cause is repaired");
        refused_with(service.access.signer("ak").expect_err("no key"), 503, "ask another one");
        let refused = add(&service, "al", "secret").await.expect_err("it takes none");
        refused_with(refused, 503, "--secrets-key-file");
        service.by_operator().change_access(removal_of_ops(), deadline).await.expect("removed");
        assert!(!service.alarms.stands(SECRETS_KEY), "there is nothing left to decrypt");
    }
}

#[tokio::test(start_paused = true)]
async fn a_secrets_key_file_that_a_restart_could_not_use_raises_an_alarm() {
    let (pair, file) = (Pair::secured().await, secrets_key_file(1));
    let (log, service) =
        FakeLog::lead(3, |config| config.remoting.secrets_key_file = Some(file.path().into()));
    let alarm_with = |source: &Path| {
        std::fs::copy(source, file.path()).expect("copied");
        service.check_secrets_key_file();
        service.alarms.own_problems().concat()
    };
    assert_eq!(alarm_with(secrets_key_file(2).path()), "", "there is nothing to lose yet");

    let key = SigningKey { access_key: "ak".into(), secret_key: "not-a-real-secret".into() };
    let (key, deadline) = (NewProof::SigningKey(key), pair.leader.deadline());
    ops(&pair.leader).add_proof("ops".into(), key, deadline).await.expect("added");
    pair.leader_log.proposed().into_iter().for_each(|command| drop(log.apply(command)));
    let alarm = alarm_with(secrets_key_file(2).path());
    assert_contains(&alarm, &["after a restart", "holds another key"]);
    assert!(service.access.signer("ak").is_ok(), "the key of the start stays in use");
    for name in ["CN=second", "authority/broker-b/tls.crt", "second.example."] {
        let proof = NewProof::Certificate(name.into());
        let added = ops(&pair.leader).add_proof("ops".into(), proof, deadline).await;
        assert_contains(&added.expect_err(name), &["a DNS name"]);
    }
    let name = NewProof::Certificate("second.example".into());
    ops(&pair.leader).add_proof("ops".into(), name, deadline).await.expect("added");
    drop(log.apply(pair.leader_log.proposed().pop().expect("a command")));
    assert!(service.alarms.stands(SECRETS_KEY), "a change of the credentials does not end it");
    assert_eq!(alarm_with(secrets_key_file(1).path()), "");
    std::fs::remove_file(file.path()).expect("removed");
    service.check_secrets_key_file();
    assert!(service.alarms.stands(SECRETS_KEY));
}

/// A replica of the first release, which cannot read any of the new questions.
fn first_release(_from: u64, _call: Vec<u8>) -> CallFuture {
    let why = format!("{UNREADABLE_CALL}: invalid value");
    let reply: Reply = Err(Unavailable::Refused(why).into());
    Box::pin(async move { encode(&reply).expect("small") })
}

#[tokio::test(start_paused = true)]
async fn an_upgrade_is_finished_when_all_members_are_new() {
    let pair = Pair::new();
    pair.leader_log.set_peer_of(2, call_handler(&pair.follower));
    let (operator, deadline) = (pair.leader.by_operator(), pair.leader.deadline());
    let too_early = operator.change_access(removal_of_ops(), deadline).await;
    refused_with(too_early.expect_err("version 1"), 503, "`signpost cluster finish-upgrade`");
    let silent = operator.finish_upgrade(deadline).await.expect_err("replica 3 is down");
    refused_with(silent, 503, "replica 3 does not say");
    pair.leader_log.set_peer_of(3, Arc::new(first_release));
    let old = operator.finish_upgrade(deadline).await.expect_err("replica 3 is old");
    refused_with(old, 503, "replica 3 runs an earlier release");
    assert_eq!(pair.leader_log.proposed(), []);
    pair.leader_log.set_peer_of(3, call_handler(&pair.follower));
    // Any replica takes the call.
    let finished = pair.follower.by_operator().finish_upgrade(deadline).await.expect("all new");
    assert_eq!(pair.leader_log.proposed(), [RouteCommand::SetClusterVersion(2)]);
    let again = operator.finish_upgrade(deadline).await.expect("no error");
    assert_eq!((again.cluster_version, again.index), (2, finished.index));
    pair.leader_log.set_peer_of(4, Arc::new(first_release));
    let late = operator.promote_member(4, deadline).await.expect_err("it cannot read the log");
    refused_with(late, 503, "replica 4 runs an earlier release");

    pair.follower_log.set_peer(Arc::new(first_release));
    let old_leader = pair.follower.by_operator().finish_upgrade(deadline).await;
    refused_with(old_leader.expect_err("it cannot read it"), 503, "the leader runs an earlier");
}

#[tokio::test(start_paused = true)]
async fn a_leader_of_the_first_release_changes_the_routes_and_all_brokers_are_missing() {
    let pair = Pair::new();
    let leader = call_handler(&pair.leader);
    pair.follower_log.set_peer(Arc::new(move |from, call| {
        match decode::<Envelope>(&call).expect("a call").request {
            Request::PutTopic { .. } | Request::DeleteTopic { .. } => leader(from, call),
            _ => first_release(from, call),
        }
    }));
    for log in [&pair.leader_log, &pair.follower_log] {
        log.apply(RouteCommand::Register(registration("a", 1, &["T"])));
    }
    let put = TopicChange::Put([("a".to_owned(), QueueChange::default())].into());
    for (topic, change, is_routed) in [("U", put, true), ("T", TopicChange::Delete, false)] {
        let (operator, deadline) = (pair.follower.by_operator(), pair.follower.deadline());
        let changed = operator.change_topic(topic.into(), change, deadline).await.expect(topic);
        assert!(changed.missing[0].reason.contains("earlier release"), "{changed:?}");
        assert_eq!(pair.leader.published.load().tables.topic(topic).is_some(), is_routed);
    }
    let (operator, deadline) = (pair.follower.by_operator(), pair.follower.deadline());
    let system = operator.change_topic("TBW102".into(), TopicChange::Delete, deadline).await;
    refused_with(system.expect_err("brokers need it"), 400, "system topic");
    pair.follower_log.set_rounds(Rounds::Hold);
    let stale = operator.change_topic("T".into(), TopicChange::Delete, deadline).await;
    assert_eq!(stale, Err(Unavailable::NoQuorum.into()), "its tables may be stale");
    pair.follower_log.set_peer(call_handler(&pair.leader));
    let refused = operator.change_topic("a".into(), TopicChange::Delete, pair.leader.deadline());
    refused_with(refused.await.expect_err("a new leader's refusal is final"), 400, "system topic");
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_changes_no_access_before_it_knows_the_writes_of_the_former_one() {
    let pair = Pair::secured().await;
    pair.leader_log.set_rounds(Rounds::Hold);
    pair.leader_log.begin_term(9, 1);
    pair.set_mode(AccessMode::Observe, false).await.expect_err("its tables may be stale");
    let (operator, deadline) = (pair.leader.by_operator(), pair.leader.deadline());
    let put = operator.put_credential("r".into(), AccessRole::Reader, &[], deadline).await;
    put.expect_err("its tables may be stale");
    pair.leader_log.set_rounds(Rounds::Confirm);
    pair.set_mode(AccessMode::Observe, false).await.expect("it has caught up");
}

#[tokio::test(start_paused = true)]
async fn calls_without_a_caller_are_refused_once_the_rules_are_enforced() {
    let pair = Pair::secured().await;
    let put = || {
        let brokers = [("a".to_owned(), queues())].into();
        Request::PutTopic { topic: "T".into(), brokers }
    };
    pair.leader_log.apply(RouteCommand::Register(registration("a", 1, &[])));
    pair.call(put()).await.expect("from a replica that has not applied the version yet");
    pair.set_mode(AccessMode::Enforced, true).await.expect("enforced");
    refused_with(pair.call(put()).await.expect_err("nobody is named"), 503, "retry");
    let moved = Request::AddMember { id: 2, peer: "moved-2:7876".into() };
    pair.call(moved).await.expect("a replica tells its own address");
}

#[tokio::test(start_paused = true)]
async fn one_replica_logs_who_has_changed_the_members_before_and_after_the_upgrade() {
    for (pair, lines) in [(Pair::new(), 2), (Pair::secured().await, 1)] {
        let (log, _guard) = signpost_testkit::logs::listen();
        let operator = pair.follower.by_operator();
        operator.add_member(4, "peer-4:7876".into(), pair.leader.deadline()).await.expect("added");
        let (changed, named) =
            (log.lines("the cluster was changed"), log.lines("by=the operator of"));
        assert_eq!((changed.len(), named.len()), (lines, 1), "{changed:?}");
    }
}
