//! Tokens and other secrets, and what is refused before access control can be used.

use std::time::Duration;

use signpost_namesrv::fake_log::{Rounds, by};
use signpost_namesrv::routes::command::{AccessChange, AccessMode, Identity, RouteCommand};
use signpost_testkit::logs::listen;
use signpost_tls::PortSecurity;

use crate::fixture::{TestApi, sha256, token_of};
use crate::serving::{hear, send, serving_api};

/// What no answer, log line or metric may hold.
const SECRET: &str = "never-to-be-repeated";

#[tokio::test(start_paused = true)]
async fn a_wrong_body_is_not_repeated() {
    let (log, _guard) = listen();
    let api = TestApi::secured().await;
    let proposed = api.log.proposed().len();
    for call in [
        "PUT /v1/access/mode",
        "PUT /v1/access/credentials/reader",
        "POST /v1/access/credentials/reader/proofs",
        "PUT /v1/access/broker-key",
    ] {
        for body in [
            r#""SECRET""#,
            r#"{"SECRET":1}"#,
            r#"{"SECRET"#,
            r#"{"role":"SECRET"}"#,
            r#"{"role":"reader","brokers":"SECRET"}"#,
            r#"{"mode":"SECRET"}"#,
            r#"{"mode":"open","force":"SECRET"}"#,
            r#"{"tokenSha256":"SECRET"}"#,
            r#"{"network":"SECRET"}"#,
            r#"{"signingKey":"SECRET"}"#,
            r#"{"signingKey":{"accessKey":"a","SECRET":"b"}}"#,
            r#"{"signingKey":{"accessKey":"a","secretKey":"SECRET","more":1}}"#,
            r#"{"accessKey":"a","secretKey":["SECRET"]}"#,
            r#"{"accessKey":"a","secretKey":"SECRET"} SECRET"#,
            r#"{"accessKey":"a","secretKey":"SECRET","secretKey":"SECRET"}"#,
        ] {
            let body = body.replace("SECRET", SECRET);
            let reply = api.request(&format!("{call} {body}")).token().send().await;
            assert_eq!(reply.status, 400, "{call} {body}: {reply:?}");
            assert!(!reply.text.contains(SECRET), "{call} {body}: {reply:?}");
        }
    }
    let absent = api.request(r#"PUT /v1/access/broker-key {"accessKey":"a"}"#).token();
    assert_eq!(absent.send().await.problem().field.as_deref(), Some("secretKey"));
    assert_eq!(api.log.proposed().len(), proposed);
    assert!(!api.get("/metrics").await.text.contains(SECRET));
    assert_eq!(log.lines(SECRET), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_token_is_not_repeated_however_long() {
    let (log, _guard) = listen();
    let api = TestApi::enforced().await;
    for (times, status) in [(1, 401), (4 * 1024, 401), (1024 * 1024 / SECRET.len() + 1, 431)] {
        for call in ["GET /v1/routes/T", "DELETE /v1/topics/T"] {
            let reply = api.request(call).bearer(&SECRET.repeat(times)).send().await;
            assert_eq!(reply.status, status, "{times} {call}");
            assert!(!reply.text.contains(SECRET), "{reply:?}");
        }
    }
    assert_eq!(api.metric("signpost_access_denied_total").await, "4");
    assert!(!api.get("/metrics").await.text.contains(SECRET));
    let listed = api.operate("GET /v1/access/refusals").await;
    assert!(listed.text.contains("DELETE /v1/topics/{topic}") && !listed.text.contains(SECRET));
    assert_eq!(log.lines(SECRET), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn all_refusals_are_counted_and_few_are_logged() {
    let (log, _guard) = listen();
    let api = TestApi::enforced().await;
    for lines in 1..=2 {
        for _ in 0..50 {
            assert_eq!(api.delete("/v1/topics/T").await.status, 401);
        }
        assert_eq!(log.lines("a call was refused").len(), lines);
        tokio::time::sleep(Duration::from_secs(60)).await;
    }
    assert_eq!(api.metric("signpost_access_denied_total").await, "100");
}

#[tokio::test(start_paused = true)]
async fn anonymous_reads_are_refused_only_after_they_were_observed_or_by_force() {
    let api = TestApi::secured().await;
    let close = r#"PUT /v1/access/mode {"mode":"enforced","anonymousReads":false}"#;
    for mode in ["observe", "enforced"] {
        api.operate(&format!(r#"PUT /v1/access/mode {{"mode":"{mode}"}}"#)).await;
        let reply = api.request(close).token().send().await;
        assert!(reply.status == 503 && reply.text.contains("were not observed"), "{reply:?}");
        assert_eq!(api.get("/v1/routes/T").await.status, 200);
    }
    api.operate(r#"PUT /v1/access/mode {"mode":"observe","anonymousReads":false}"#).await;
    api.operate(close).await;
    assert_eq!(api.get("/v1/routes/T").await.status, 401);
}

#[tokio::test(start_paused = true)]
async fn the_log_names_who_has_changed_the_members() {
    let (log, _guard) = listen();
    let api = TestApi::secured().await;
    let add = api.request(r#"POST /v1/cluster/members {"id":4,"peer":"peer-4:7876"}"#);
    assert_eq!(add.bearer(&token_of("admin")).send().await.status, 200);
    let [line] = &log.lines("the cluster was changed")[..] else { panic!("one line is expected") };
    let parts = ["role=admin", "POST /v1/cluster/members", "add replica 4 at peer-4:7876"];
    signpost_testkit::assert_contains(&line, &parts);
}

#[tokio::test(start_paused = true)]
async fn the_last_proof_that_a_credential_may_have_can_be_added_again() {
    let api = TestApi::secured().await;
    for (number, status) in (2..=100).map(|number| (number, 200)).chain([(101, 400), (100, 200)]) {
        let add =
            format!(r#"POST /v1/access/credentials/reader/proofs {{"certificate":"c{number}"}}"#);
        assert_eq!(api.request(&add).token().send().await.status, status, "{number}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_secret_is_short_enough_for_all_of_a_credential_s_proofs_to_fit_into_a_row() {
    let api = TestApi::secured().await;
    for (bytes, status) in [(1025, 400), (1024, 200)] {
        let key = format!(r#"{{"accessKey":"new","secretKey":"{}"}}"#, "x".repeat(bytes));
        let add = format!(r#"POST /v1/access/credentials/reader/proofs {{"signingKey":{key}}}"#);
        assert_eq!(api.request(&add).token().send().await.status, status, "{bytes}");
    }
}

#[tokio::test]
async fn a_revoked_token_is_refused_on_an_open_connection() {
    let served = serving_api(TestApi::enforced().await, PortSecurity::Plain).await;
    let token = token_of("reader");
    let get =
        format!("GET /v1/topics HTTP/1.1\r\nhost: x\r\nauthorization: Bearer {token}\r\n\r\n");
    let mut stream = served.sent(&get).await;
    assert!(hear(&mut stream, "]}").await.starts_with("HTTP/1.1 200"));
    let label = format!("token:{}", &sha256(&token)[..8]);
    served.api.operate(&format!("DELETE /v1/access/credentials/reader/proofs/{label}")).await;
    send(&mut stream, &get).await;
    assert!(hear(&mut stream, "unauthorized").await.starts_with("HTTP/1.1 401"));
    drop(stream);
    served.end().await;
}

#[tokio::test]
async fn a_large_registration_is_told_that_it_is_refused() {
    let served = serving_api(TestApi::enforced().await, PortSecurity::Plain).await;
    let bytes = 32 * 1024 * 1024;
    let (mut reading, mut writing) = served.dial().await.into_split();
    let sending = tokio::spawn(async move {
        let head =
            "PUT /v1/brokers/C/broker-a/0 HTTP/1.1\r\nhost: x\r\ncontent-type: application/json";
        send(&mut writing, &format!("{head}\r\ncontent-length: {bytes}\r\n\r\n")).await;
        send(&mut writing, &" ".repeat(bytes)).await;
        writing
    });
    let heard = hear(&mut reading, "unauthorized").await;
    assert!(heard.starts_with("HTTP/1.1 401"), "{heard}");
    drop((reading, sending.await.expect("all was sent")));
    served.end().await;
}

#[tokio::test(start_paused = true)]
async fn access_control_waits_for_the_end_of_the_upgrade() {
    let api = TestApi::start();
    let put = r#"PUT /v1/access/credentials/new {"role":"reader"}"#;
    let early = api.request(put).token().send().await;
    early.assert_refused(503, "cluster-version");
    assert!(early.problem().detail.contains("finish-upgrade"), "{early:?}");
    let finish = api.request("POST /v1/cluster/finish-upgrade").token().send().await;
    assert_eq!((finish.status, &*finish.reason()), (503, "refused"), "the others are silent");
    api.log.set_status(|status| status.members.truncate(1));
    let finished = api.operate("POST /v1/cluster/finish-upgrade").await.json();
    assert_eq!(finished["clusterVersion"], 2);
    api.operate(put).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_replica_judges_nobody_by_the_beginning_of_its_log() {
    let api = TestApi::start();
    api.log.set_status(|status| status.initialized = false);
    // Its background tasks begin, and find it without data.
    tokio::time::sleep(Duration::from_millis(10)).await;
    api.log.set_status(|status| status.initialized = true);
    api.log.set_rounds(Rounds::Fail(signpost_raft::rounds::ReadError::NoLeader));
    assert_eq!(api.get("/livez").await.status, 200);
    assert_eq!(api.get_within(50, "/v1/routes/T?consistency=local").await.status, 503);

    // The entries that the replica has now let everybody read. The rest of its log forbids that.
    let arrives = async {
        tokio::time::sleep(Duration::from_millis(100)).await;
        let (mode, anonymous_reads) = (Some(AccessMode::Enforced), Some(false));
        let change = RouteCommand::ChangeAccess(AccessChange::SetMode { mode, anonymous_reads });
        api.log.apply(RouteCommand::SetClusterVersion(2));
        api.log.apply(by(Identity::Operator { replica: 1 }, change));
        api.log.set_rounds(Rounds::Confirm);
    };
    let (reply, ()) = tokio::join!(api.get("/v1/routes/T"), arrives);
    assert_eq!(reply.status, 401, "{reply:?}");
}
