//! What signatures and certificates prove, and when they prove nothing.

use futures_util::{SinkExt as _, StreamExt as _};
use signpost_remoting::{DialTls, FrameCodec};
use signpost_testkit::assert_contains;
use signpost_testkit::certificates::TestAuthority;
use signpost_tls::{ServerCheck, TlsClient, TlsKeys};
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

use super::*;
use crate::access::AccessChange;
use crate::fake_log::{FakeLog, registration};

#[tokio::test]
async fn a_recorded_lookup_that_comes_back_as_a_deletion_deletes_nothing_in_plain_text() {
    let mut recorded = route("T").with_body("{}");
    SigningKey::new("admin", SECRET).sign(&mut recorded);
    let deletion = RemotingCommand { code: code::DELETE_TOPIC_IN_NAMESRV, ..recorded.clone() };
    // Behind a load balancer, both the balancer and the client must be in trusted networks.
    let proxy = "PROXY TCP4 192.0.2.1 192.0.2.2 40000 9876\r\n";
    for (network, header) in itertools::iproduct!(["192.0.2.0/24", "127.0.0.0/8"], ["", proxy]) {
        let is_trusted = (network, header) == ("127.0.0.0/8", "");
        let replica = SecuredReplica::start(PortSecurity::Plain, network).await;
        prepare(&replica, code::GET_ROUTEINFO_BY_TOPIC).await;
        replica.set_mode(AccessMode::Enforced, false).await;
        let answer = replica.send(&replica.client, recorded.clone()).await;
        assert_eq!(answer.code, response::SUCCESS, "{answer:?}");
        let mut stream = TcpStream::connect(&replica.address).await.expect("it listens");
        stream.write_all(header.as_bytes()).await.expect("connected");
        let mut frames = tokio_util::codec::Framed::new(stream, FrameCodec::default());
        frames.send(deletion.clone()).await.expect("connected");
        let answer = frames.next().await.expect("an answer").expect("a frame");
        // In a trusted network nobody can have recorded the request, so the deletion is accepted there.
        assert_eq!(replica.has_topic("T"), !is_trusted, "{answer:?}");
        if !is_trusted {
            let words = ["access denied by Signpost", "AccessKey admin): a signature", "over TLS"];
            assert_contains(&answer.remark.expect("a reason"), &words);
            let listed = replica.operator().refused_calls(false, replica.deadline()).await;
            assert_contains(&listed.expect("listed").refusals[0].why, &words[1..]);
        }
    }
}

#[tokio::test]
async fn a_wrong_signature_of_a_known_key_is_refused_for_reads_too() {
    let replica = SecuredReplica::trusting().await;
    prepare(&replica, code::GET_ROUTEINFO_BY_TOPIC).await;
    let wrong = replica.signing("admin", "another secret");
    let observed = || replica.service.counters().observed;
    assert_eq!(replica.send(&wrong, route("T")).await.code, response::SUCCESS);
    assert_eq!(observed(), 0, "nobody is judged in open mode");

    replica.set_mode(AccessMode::Observe, true).await;
    for request in [route("T"), write(code::PUT_KV_CONFIG)] {
        assert_eq!(replica.send(&wrong, request).await.code, response::SUCCESS);
    }
    assert_eq!(observed(), 2);
    let listed = replica.operator().refused_calls(true, replica.deadline()).await.expect("listed");
    let calls: Vec<&str> = listed.refusals.iter().map(|refused| &*refused.call).collect();
    let note = "(wrong signature of AccessKey admin)";
    assert_eq!(calls, [format!("GET_ROUTEINFO_BY_TOPIC {note}"), format!("PUT_KV_CONFIG {note}")]);
    for refused in &listed.refusals {
        let why = &refused.why;
        assert!(why.contains("another SecretKey") && !why.contains("needs the role"), "{why}");
    }

    replica.set_mode(AccessMode::Enforced, true).await;
    let before = replica.state();
    for request in [route("T"), write(code::DELETE_KV_CONFIG)] {
        let answer = replica.send(&wrong, request).await;
        assert_eq!(answer.code, response::NO_PERMISSION);
        assert!(answer.remark.expect("a reason").contains("another SecretKey"));
    }
    assert_eq!(replica.state(), before);
    assert_eq!(replica.ask("", route("T")).await.code, response::SUCCESS, "unsigned");
}

#[tokio::test]
async fn a_key_looks_up_routes_until_it_is_removed() {
    let replica = SecuredReplica::trusting().await;
    prepare(&replica, code::GET_ROUTEINFO_BY_TOPIC).await;
    replica.set_mode(AccessMode::Enforced, false).await;
    assert_eq!(replica.ask("reader", route("T")).await.code, response::SUCCESS);
    let (credential, label) = ("reader".into(), "key:reader".into());
    replica.change_access(AccessChange::RemoveProof { credential, label }).await;
    for caller in ["reader", "unknown", ""] {
        assert_eq!(replica.ask(caller, route("T")).await.code, response::NO_PERMISSION, "{caller}");
    }
}

#[tokio::test]
async fn the_key_that_mqadmin_is_shipped_with_reads_and_does_not_write() {
    let replica = SecuredReplica::trusting().await;
    prepare(&replica, code::GET_ROUTEINFO_BY_TOPIC).await;
    replica.set_mode(AccessMode::Enforced, true).await;
    let mqadmin = replica.signing("rocketmq2", "12345678");
    for code in [code::GET_ROUTEINFO_BY_TOPIC, code::GET_BROKER_CLUSTER_INFO] {
        let answer = replica.send(&mqadmin, command(code, &[("topic", "T")])).await;
        assert_eq!(answer.code, response::SUCCESS, "{answer:?}");
    }
    let before = replica.state();
    for (code, _) in WRITES {
        replica.send(&mqadmin, write(code)).await;
        assert_eq!(replica.state(), before, "{code}");
    }
    let refused = replica.send(&mqadmin, write(code::DELETE_TOPIC_IN_NAMESRV)).await;
    let why = refused.remark.expect("a reason");
    assert_contains(&why, &["needs the role admin", "no credential has"]);
}

#[tokio::test]
async fn calls_with_unknown_keys_are_listed_together_and_apart_from_unsigned_ones() {
    let replica = SecuredReplica::trusting().await;
    replica.set_mode(AccessMode::Observe, true).await;
    for caller in ["unknown", "another unknown", ""] {
        replica.ask(caller, put("value")).await;
    }
    let listed = replica.operator().refused_calls(true, replica.deadline()).await.expect("listed");
    let rows = listed.refusals.iter();
    let rows = rows.map(|row| (&*row.call, row.count, row.why.contains("no credential has")));
    let expected = [("PUT_KV_CONFIG", 1, false), ("PUT_KV_CONFIG (unknown AccessKey)", 2, true)];
    assert_eq!(Vec::from_iter(rows), expected);
}

#[tokio::test]
async fn over_tls_signatures_and_certificates_tell_who_calls_and_plain_text_does_nothing() {
    let authority = TestAuthority::new();
    let security = PortSecurity::TlsOnly(authority.keys(&["127.0.0.1"]));
    let replica = SecuredReplica::start(security, "127.0.0.0/8").await;
    let over_tls = |keys: TlsKeys| {
        let tls = TlsClient::new(keys, ServerCheck::Host);
        Client::new(ClientOptions::default().with_tls(tls, DialTls::Always))
    };
    let admin = Some(Arc::new(SigningKey::new("admin", SECRET)));
    for mode in [AccessMode::Open, AccessMode::Enforced] {
        replica.set_mode(mode, true).await;
        let before = replica.state();
        for caller in ["", "admin"] {
            let answer = replica.ask(caller, put("plain")).await;
            assert_eq!(answer.code, response::NO_PERMISSION, "{mode}");
        }
        assert_eq!(replica.state(), before, "{mode}");
    }
    let nobody = over_tls(authority.trust());
    for (client, value, is_allowed) in [
        (over_tls(authority.keys(&["admin"])), "by certificate", true),
        (over_tls(authority.keys(&["reader"])), "by reader", false),
        (nobody.signing_with(admin), "by signature", true),
        (nobody, "by nobody", false),
    ] {
        let answer = replica.send(&client, put(value)).await;
        assert_eq!(answer.code == response::SUCCESS, is_allowed, "{value}: {answer:?}");
        let tables = replica.tables();
        let stored = tables.kv("n", "k").expect("the first one was allowed");
        assert_eq!(*stored.value == *value, is_allowed, "{value}");
    }
}

#[tokio::test]
async fn a_replica_without_the_secrets_key_says_that_it_cannot_check_a_signature() {
    let able = SecuredReplica::trusting().await;
    able.set_mode(AccessMode::Enforced, true).await;
    let mut config = NodeConfig::new(1, "test");
    config.remoting.trusted_networks = vec!["127.0.0.0/8".parse().expect("a network")];
    let mut commands = vec![RouteCommand::SetClusterVersion(2)];
    commands.extend(able.log.proposed());
    let (log, service) = FakeLog::lead_with(config, commands);
    let replica = SecuredReplica::serve(Scene { log, service }, PortSecurity::Plain).await;
    replica.register(registration("a", 1, &["T"])).await.expect("registered");
    let read = replica.ask("admin", route("T")).await;
    assert_eq!(read.code, response::SUCCESS, "everybody may read");
    let answer = replica.ask("admin", write(code::DELETE_TOPIC_IN_NAMESRV)).await;
    let why = answer.remark.expect("a reason");
    assert_contains(&why, &["lacks the cluster's secrets key", "`signpost status` names"]);
    assert!(replica.has_topic("T"));
    let told_to_register = replica.ask("of-a", write(code::QUERY_DATA_VERSION)).await;
    assert_eq!(told_to_register.ext.get("changed"), Some("true"));
}
