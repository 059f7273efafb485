use std::path::PathBuf;

use clap::CommandFactory as _;
use serde_json::{Value, json};
use signpost_client::types::{AccessRole, ProofAdded, ProofEntry, headers};
use signpost_testkit::name_cluster::{FakeCluster, Scripted, SeenRequest};

use super::*;
use crate::cli::Cli;
use crate::cli::fixtures::parse;
use crate::failure::{FAILED, UNKNOWN, USAGE};

/// The administrator's token.
const TOKEN: &str = "token-of-an-administrator";

/// A replica on loopback that answers what a test has told it.
struct Stage {
    replica: FakeCluster,
    namesrv: String,
    dir: tempfile::TempDir,
}

impl Stage {
    async fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("token"), format!("{TOKEN}\n")).expect("written");
        let replica = FakeCluster::new(1);
        let (namesrv, _) = replica.listen(None).await;
        Self { replica, namesrv, dir }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Runs a command, whose requests get these answers.
    async fn run(&self, line: &str, answers: &[(u16, Value)]) -> Result<u8, Failure> {
        let answers = answers.iter().map(|(status, body)| Scripted {
            body: body.to_string(),
            headers: vec![(headers::INDEX, "7".into()), (headers::QUORUM_AGE_MS, "0".into())],
            ..Scripted::status(*status)
        });
        self.replica.script(0, answers);
        let line = format!("--namesrv {} --token-file DIR/token {line}", self.namesrv);
        run(&parse(&line.replace("DIR", &self.dir.path().to_string_lossy())), Format::Json).await
    }

    fn last(&self) -> SeenRequest {
        self.replica.state().log.last().expect("a request").clone()
    }
}

/// A credential of two brokers, whose proofs were added from index 7 on.
pub(super) fn credential(name: &str, labels: &[&str]) -> CredentialEntry {
    let proof = |(added, label): (_, &&str)| ProofEntry { label: (*label).to_owned(), added };
    let proofs = (7..).zip(labels).map(proof).collect();
    let brokers = vec!["C/a".to_owned(), "C/b".to_owned()];
    CredentialEntry { name: name.to_owned(), role: AccessRole::Broker, brokers, proofs }
}

/// The answer to `GET /v1/access`.
fn status(credentials: &[(&str, &[&str])]) -> (u16, Value) {
    let credentials = credentials.iter().map(|(name, labels)| credential(name, labels));
    (200, json!(AccessStatus { credentials: credentials.collect(), ..AccessStatus::default() }))
}

fn written() -> (u16, Value) {
    (200, json!({ "index": 7 }))
}

fn added() -> (u16, Value) {
    (200, json!({ "index": 8, "label": "a-label" }))
}

fn problem(status: u16, reason: &str) -> (u16, Value) {
    (status, json!({ "status": status, "reason": reason }))
}

#[tokio::test]
async fn a_token_is_made_here_and_only_its_hash_is_sent() {
    let stage = Stage::new().await;
    let answers = [status(&[]), written(), added()];
    let ended = stage.run("add ci/1 --role admin --out DIR/ci", &answers).await;
    assert_eq!(ended, Ok(OK));
    let token = std::fs::read_to_string(stage.file("ci")).expect("written");
    assert_eq!(token.trim().len(), 64);
    let request = stage.last();
    assert_eq!(request.path, "/v1/access/credentials/ci%2F1/proofs");
    let sent: Value = serde_json::from_str(&request.body).expect("JSON");
    let hash = ring::digest::digest(&ring::digest::SHA256, token.trim().as_bytes());
    assert_eq!(sent, json!({ "tokenSha256": hex::encode(hash) }));
    let log = stage.replica.state().log.clone();
    assert_eq!(log.len(), 3);
    assert!(log.iter().all(|seen| seen.token.as_deref() == Some(&*format!("Bearer {TOKEN}"))));
}

#[tokio::test]
async fn the_file_of_a_secret_that_was_not_accepted_goes_and_one_that_may_be_valid_stays() {
    let stage = Stage::new().await;
    let refused = [status(&[]), written(), problem(403, "denied")];
    let failure =
        stage.run("add ci --role admin --out DIR/ci", &refused).await.expect_err("refused");
    assert_eq!(failure.code, FAILED);
    assert!(failure.message.contains("`rotate`") && !stage.file("ci").exists(), "{failure}");

    let nothing_asked = stage.run("add ci --role admin --network 10.0.0.0/8", &[]).await;
    assert_eq!(nothing_asked.expect_err("only for brokers").code, USAGE);

    let unknown = [status(&[]), written(), problem(504, "unknown")];
    let failure = stage.run("add ci --role admin --out DIR/ci", &unknown).await.expect_err("lost");
    assert_eq!((failure.code, stage.file("ci").exists()), (UNKNOWN, true));
    signpost_testkit::assert_contains(&failure.message, &["is kept", "may have this proof"]);
}

#[tokio::test]
async fn a_new_signing_key_is_written_as_rocketmqs_tools_read_it() {
    let stage = Stage::new().await;
    let answers = [status(&[("ops", &["key:old"])]), added()];
    assert_eq!(stage.run("rotate ops --out DIR/tools.yml", &answers).await, Ok(OK));
    let key = key_file::read("import", &stage.file("tools.yml"), None).expect("a key");
    assert!(key.access_key.starts_with("ops-"), "{key:?}");
    let sent: Value = serde_json::from_str(&stage.last().body).expect("JSON");
    assert_eq!(sent["signingKey"]["secretKey"], key.secret_key.reveal());
    // `rotate` cannot make a certificate, so the kind of the new proof must be given.
    let answers = [status(&[("b", &["cert:b.example"])])];
    assert_eq!(stage.run("rotate b", &answers).await.expect_err("which kind?").code, USAGE);
    let answers = [status(&[("b", &["cert:b.example"])]), added()];
    assert_eq!(stage.run("rotate b --certificate-name B2.Example", &answers).await, Ok(OK));
    assert_eq!(stage.last().body, r#"{"certificate":"b2.example"}"#);
}

#[tokio::test]
async fn a_slip_changes_nobody_elses_credential() {
    let stage = Stage::new().await;
    let there = || [status(&[("ops", &[])])];
    let failure = stage.run("add ops --role admin", &there()).await.expect_err("there is one");
    assert!(failure.message.contains("already"), "{failure}");
    stage.run("change opps --role admin", &there()).await.expect_err("there is none");
    for line in ["add b --role broker", "add b --role reader --brokers C/a"] {
        assert_eq!(stage.run(line, &[]).await.expect_err(line).code, USAGE, "{line}");
    }
    let changes = stage.replica.state().log.iter().filter(|seen| seen.method != "GET").count();
    assert_eq!(changes, 0);
    let answers = [status(&[]), written(), added()];
    let line = "add b --role broker --brokers C/a,C/b --network 10.1.0.0/16";
    assert_eq!(stage.run(line, &answers).await, Ok(OK));
    let log = stage.replica.state().log.clone();
    assert_eq!(log[log.len() - 2].body, r#"{"role":"broker","brokers":["C/a","C/b"]}"#);
}

#[tokio::test]
async fn revoking_what_is_not_there_fails() {
    let stage = Stage::new().await;
    let there = || status(&[("ops", &["token:1"])]);
    for line in ["revoke opps", "revoke opps --proof token:1", "revoke ops --proof token:2"] {
        assert_eq!(stage.run(line, &[there()]).await.expect_err(line).code, FAILED, "{line}");
        assert_eq!(stage.last().method, "GET", "{line}");
    }
    for line in ["revoke ops --proof token:1", "revoke ops"] {
        assert_eq!(stage.run(line, &[there(), written()]).await, Ok(OK), "{line}");
        assert_eq!(stage.last().method, "DELETE", "{line}");
    }
}

#[tokio::test]
async fn what_only_an_operator_can_change_is_not_asked_again() {
    let stage = Stage::new().await;
    for reason in ["refused", "cluster-version"] {
        // A second request would succeed.
        let observed = AccessStatus { mode: AccessMode::Observe, ..AccessStatus::default() };
        let answers = [(200, json!(observed)), (200, json!({"brokers": []})), problem(503, reason)];
        let refused = stage.run("mode enforced --anonymous-reads off", &answers).await;
        assert_eq!(refused.expect_err(reason).code, FAILED);
    }
    let expected = r#"{"mode":"enforced","anonymousReads":false,"force":false}"#;
    assert_eq!(stage.last().body, expected);
    assert_eq!(stage.replica.count(&"PUT".parse().expect("a method"), "/v1/access/mode"), 2);
}

#[tokio::test]
async fn neither_errors_nor_logs_show_a_secret() {
    const SECRET: &str = "not-a-real-secret";
    let stage = Stage::new().await;
    let (log, _guard) = signpost_testkit::logs::listen_at(tracing::Level::TRACE);
    let key = format!("accessKey: ops\nsecretKey: {SECRET}\n");
    std::fs::write(stage.file("tools.yml"), key).expect("written");
    let answers = [status(&[]), written(), problem(400, "invalid")];
    let line = "add ops --role admin --import DIR/tools.yml";
    let refused = stage.run(line, &answers).await.expect_err("refused");
    assert!(stage.last().body.contains(SECRET), "it was sent");
    let line = "broker-key --import DIR/tools.yml";
    let denied = stage.run(line, &[problem(401, "unauthorized")]).await.expect_err("refused");
    assert!(stage.last().token.is_some_and(|token| token.contains(TOKEN)), "it was sent");
    tracing::info!("the log is kept");
    let log = log.lines("").join("\n");
    let said = format!("{refused:?} {refused} {denied:?} {denied} {log}");
    assert!(log.contains("the log is kept"), "{log}");
    assert!(!said.contains(SECRET) && !said.contains(TOKEN), "{said}");
}

#[test]
fn a_secret_is_shown_once_or_written() {
    let dir = tempfile::tempdir().expect("a directory");
    let added = ProofAdded { index: 8, label: "a-label".to_owned() };
    for kind in [SecretKind::Token, SecretKind::SigningKey] {
        let prepare = |out| {
            let options = ProofOptions { out, ..ProofOptions::default() };
            PreparedProof::prepare("ops", &options, kind).expect("a secret")
        };
        let prepared = prepare(None);
        let shown = prepared.shown("ops", &added);
        let (text, json) = (shown.for_people(), serde_json::to_value(&shown).expect("JSON"));
        let secret = json["token"].as_str().or(json["secretKey"].as_str()).expect("a secret");
        assert_eq!(text.matches(secret).count(), 1, "{text}");
        assert!(!format!("{prepared:?}").contains(secret));

        let file = dir.path().join(format!("{kind:?}"));
        let prepared = prepare(Some(file.clone()));
        let shown = prepared.shown("ops", &added);
        let shown = shown.for_people() + &serde_json::to_string(&shown).expect("JSON");
        let written = std::fs::read_to_string(&file).expect("written");
        let secret = written.split_whitespace().last().expect("a secret");
        assert!(secret.len() == 64 && !shown.contains(secret), "{shown}");
    }
}

/// Other users of a machine see command lines, and shells remember them.
#[test]
fn no_option_takes_a_secret_itself() {
    fn look(command: &clap::Command, found: &mut usize) {
        for arg in command.get_opts() {
            let name = arg.get_long().unwrap_or_default();
            if ["token", "secret", "password", "tls-key"].iter().any(|word| name.contains(word)) {
                let value = arg.get_value_names().and_then(|names| names.first());
                assert_eq!(value.map(|name| name.as_str()), Some("FILE"), "--{name}");
                *found += 1;
            }
        }
        command.get_subcommands().for_each(|command| look(command, found));
    }
    let mut found = 0;
    look(&Cli::command(), &mut found);
    assert!(found > 10, "the options have other names now");
}

#[tokio::test]
async fn a_rotation_does_not_replace_the_secret_of_a_key_that_is_in_use() {
    let stage = Stage::new().await;
    let key = "accessKey: ops\nsecretKey: another-secret\n";
    std::fs::write(stage.file("tools.yml"), key).expect("written");
    let line = "rotate ops --import DIR/tools.yml";
    let failure = stage.run(line, &[status(&[("ops", &["key:ops"])])]).await.expect_err("refused");
    assert!(failure.message.contains("has the AccessKey ops already"), "{failure}");
    assert_eq!(stage.last().path, "/v1/access", "nothing was sent");
    let ended = stage.run(line, &[status(&[("ops", &["key:former"])]), added()]).await;
    assert_eq!(ended, Ok(OK));
}
