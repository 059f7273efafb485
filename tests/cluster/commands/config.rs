//! `signpost config check` reports the problems that a start would report, in the same words.

use std::fs;

use tempfile::TempDir;

use super::addresses;
use crate::rollout::read;
use crate::support::program::run;
use crate::support::security::Certificates;

/// Writes a configuration file, and returns its path.
fn written(dir: &TempDir, text: &str) -> String {
    let path = dir.path().join("signpost.toml");
    fs::write(&path, text).expect("written");
    path.display().to_string()
}

/// A sample of `deploy/`, with its host names replaced by loopback addresses, so that nothing is resolved.
fn sample(name: &str) -> String {
    let text = read(&format!("deploy/{name}"));
    text.replace("name-", "127.0.0.").replace("broker-a.", "127.0.0.1.").replace(".example", "")
}

#[tokio::test]
async fn the_samples_are_accepted_and_shown() {
    let dir = TempDir::new().expect("a directory");
    for (file, service, open, shown) in [
        ("signpost.toml", "namesrv", ["node-id", "data-dir"], ("cluster-id", "production")),
        ("broker.toml", "broker", ["name", "data-dir"], ("cluster", "DefaultCluster")),
    ] {
        let words = ["config", "check", "-o", "json", &written(&dir, &sample(file))];
        let json = run(words, &[]).await.json();
        let verdict = &json["services"][0];
        assert_eq!((&verdict["service"], &verdict["ok"]), (&service.into(), &true.into()));
        assert_eq!(verdict["warnings"], serde_json::json!([]));
        let left_open = verdict["leftOpen"].as_array().expect("a list");
        assert!(open.iter().all(|option| left_open.contains(&(*option).into())), "{verdict}");
        let options = verdict["options"].as_array().expect("a list");
        let option = options.iter().find(|option| option["option"] == shown.0).expect("an option");
        assert_eq!((&option["value"], &option["from"]), (&shown.1.into(), &"file".into()));
    }
}

#[tokio::test]
async fn everything_that_is_wrong_is_told_at_once_and_nothing_is_made() {
    let dir = TempDir::new().expect("a directory");
    let data = dir.path().join("data");
    let (_ports, [peer, http, remoting]) = addresses();
    let text = format!(
        "[namesrv]\nnode-id = 4\ncluster-id = \"c\"\ndata-dir = \"{}\"\nlease-ttl = 120\n\
         election-timeout = \"60ms..90ms\"\nscan_interval = \"1s\"\nbrake-share = 7\n\
         peer-addr = \"{peer}\"\nhttp-addr = \"{http}\"\nremoting-addr = \"{http}\"\n\
         [namesrv.peers]\n1 = \"{peer}\"\n",
        data.display()
    );
    let file = &*written(&dir, &text);
    let checked = run(["config", "check", file], &[]).await;
    checked.exits(64, &["namesrv would not start", "lease-ttl: ", "\"namesrv.scan_interval\""]);
    let started = run(["namesrv", "--config", file], &[]).await;
    assert_eq!(started.code, 64);
    for problem in started.stderr.trim_start_matches("error: ").lines() {
        checked.says(&[problem]);
    }

    // Once those two mistakes are removed, the check reports the options that conflict.
    let text = text.replace("lease-ttl = 120\n", "").replace("scan_interval = \"1s\"\n", "");
    fs::write(file, text).expect("written");
    let checked = run(["config", "check", file], &[]).await;
    checked.exits(64, &["election-timeout: ", "brake-share", "remoting-addr: "]);
    assert!(!data.exists(), "a check makes nothing");

    let at_port = format!("--remoting-addr={remoting}");
    let more = "config check --service namesrv --config";
    let words = more.split_whitespace().chain([file, "--", "--node-id=1", "--brake-share=0.5"]);
    let timeout = ["--election-timeout=150ms..250ms"];
    let checked = run(words.clone().chain(timeout), &[]).await;
    checked.exits(64, &[&format!("remoting-addr: {http} is taken by http-addr")]);
    let elsewhere = [timeout[0], &at_port];
    let never = words.clone().chain(elsewhere).chain(["--heartbeat-interval=0ms"]);
    run(never, &[]).await.exits(64, &["heartbeat-interval: expected"]);
    let checked = run(words.clone().chain(elsewhere).chain(["--peers=1=[::1]:1"]), &[]).await;
    checked
        .exits(0, &["peer-addr: 127.0.0.1 takes no IPv6 connections", "call replica 1 at port 1,"]);
    checked
        .says(&["remoting-addr: 127.0.0.1 takes no IPv6 connections, which clients make to [::1]"]);
    let checked = run(words.chain(elsewhere).chain(["--lease-ttl=3s"]), &[]).await;
    checked.exits(0, &["namesrv would start", "command line"]);
    assert!(!checked.stdout.contains("scan-interval: "), "short leases make scans more frequent");
}

#[tokio::test]
async fn a_mistake_is_told_once_and_also_if_only_a_new_replica_would_meet_it() {
    let dir = TempDir::new().expect("a directory");
    let replica = "[namesrv]\ncluster-id = 'c'\npeers = '1=127.0.0.1:7876'\n";
    let broker = "[broker]\nnamesrv = '127.0.0.1:8876'\n";
    for (text, said) in [
        (
            format!("{replica}heartbeat-interval = '200ms'\nelection-timeout = '300ms..1s'"),
            "wrong:",
        ),
        (format!("{replica}election-timeout = '150ms..150.5ms'"), "wrong:"),
        (format!("{broker}disk-clean-above = 0.95\ndisk-refuse-above = 0.8"), "wrong:"),
        (format!("{replica}join = true"), "doubtful: http-advertise"),
    ] {
        let checked = run(["config", "check", &written(&dir, &text)], &[]).await;
        assert_eq!(checked.stdout.matches(said).count(), 1, "{checked:?}");
    }
}

#[tokio::test]
async fn what_is_left_open_hides_no_mistake_and_makes_none() {
    let dir = TempDir::new().expect("a directory");
    let broker = "[broker]\nnamesrv = \"127.0.0.1:8876\"\n";
    for (text, said) in [
        ("[namesrv]\ncluster-id = \"c\"\nheartbeat-interval = \"200ms\"\n", "heartbeat"),
        ("[namesrv]\ncluster-id = \"c\"\npeers = \"1=127.0.0.1:1,2=0.0.0.0:1\"\n", "advertise"),
        (&format!("{broker}retention = \"1h\"\n"), "retention"),
        (&format!("{broker}advertise = \"[::0]:10911\"\n"), "advertise: "),
        (
            &format!("{broker}replicate = \"sync\"\nmetrics-listen = \"0.0.0.0:10912\"\n"),
            "is taken",
        ),
        (
            &format!(
                "{broker}replicate = \"sync\"\nstock-slaves = true\nha-listen = \"0.0.0.0:10909\"\n"
            ),
            "is taken",
        ),
        (&format!("{broker}name = \"my broker\"\n"), "`name`"),
    ] {
        let ended = run(["config", "check", &written(&dir, text)], &[]).await;
        ended.exits(64, &[said]);
        assert!(!ended.stdout.contains("required argument"), "{ended:?}");
    }
    let peers = "1=[::1]:7876,2=[::2]:7876,3=127.0.0.1:7876";
    let text = format!("[namesrv]\ncluster-id = \"c\"\npeers = \"{peers}\"\n");
    let ended = run(["config", "check", &written(&dir, &text)], &[]).await;
    assert_eq!(ended.stdout.matches("doubtful: peer-addr: ").count(), 1, "{ended:?}");
}

#[tokio::test]
async fn another_host_and_a_missing_secrets_key_are_doubtful_and_a_wrong_key_is_one_problem() {
    let (dir, certificates) = (TempDir::new().expect("a directory"), Certificates::create().await);
    let tls = certificates.dir("replica 1");
    let check = async |host: &str| {
        let text = format!(
            "[namesrv]\ncluster-id = \"c\"\nnode-id = 1\npeers = \"1={host}:7876\"\ntls-dir = {tls:?}\n\
             http-tls = \"tls\"\npeer-tls = \"tls\"\n"
        );
        run(["config", "check", &written(&dir, &text)], &[]).await
    };
    assert!(!check("127.0.0.1").await.ok().contains("doubtful"));
    check("127.0.0.9").await.exits(0, &["not for the advertised host 127.0.0.9"]);
    fs::remove_file(tls.join("secrets.key")).expect("removed");
    check("127.0.0.1").await.exits(0, &["doubtful: secrets-key-file: ", "secrets.key is missing"]);
    let of_broker = certificates.issue("broker a").await;
    for (host, is_wrong) in [("127.0.0.1", false), ("127.0.0.8", true)] {
        let text = format!(
            "[broker]\nnamesrv = \"127.0.0.1:8876\"\nadvertise = \"{host}:10911\"\ntls-dir = {of_broker:?}\n"
        );
        let ended = run(["config", "check", &written(&dir, &text)], &[]).await;
        assert_eq!(ended.ok().contains("not for the advertised host"), is_wrong, "{host}");
    }
    std::fs::copy(certificates.dir("replica 2").join("tls.key"), tls.join("tls.key"))
        .expect("copied");
    let ended = check("127.0.0.1").await;
    ended.exits(64, &["not the key of the certificate"]);
    assert!(!ended.stdout.contains("TLS needs a certificate"), "{ended:?}");
}

#[tokio::test]
async fn variables_count_when_they_are_filled_in_and_are_named_when_they_are_wrong() {
    let dir = TempDir::new().expect("a directory");
    let check = ["config", "check", &written(&dir, &sample("signpost.toml"))];
    let ended = run(check, &[("SIGNPOST_LEASE_TTL", ""), ("SIGNPOST_SCAN_INTERVAL", "7s")]).await;
    assert_eq!(ended.code, 0, "{ended:?}");
    let line = |option: &str| {
        let line = ended.stdout.lines().find(|line| line.starts_with(option)).expect(option);
        line.split_whitespace().map(str::to_owned).collect::<Vec<_>>()
    };
    assert_eq!(line("lease-ttl"), ["lease-ttl", "120s", "default"]);
    assert_eq!(line("scan-interval"), ["scan-interval", "7s", "environment"]);
    let wrong = [("SIGNPOST_LEASE_TTL", "soon"), ("SIGNPOST_LOG", "inof")];
    let said = ["variable SIGNPOST_LEASE_TTL: ", "'soon'", "variable SIGNPOST_LOG: ", "info"];
    run(check, &wrong).await.exits(64, &said);
    let (_ports, [peer, http, remoting]) = addresses();
    let line = format!(
        "namesrv --node-id 1 --cluster-id c --data-dir /dev/null/d --peers 1={peer} \
         --peer-addr {peer} --http-addr {http} --remoting-addr {remoting}"
    );
    let said = ["SIGNPOST_LEASE_TLL sets no option; is it SIGNPOST_LEASE_TTL?"];
    run(line.split(' '), &[("SIGNPOST_LEASE_TLL", "5s")]).await.exits(1, &said);
}

#[tokio::test]
async fn a_service_that_does_not_understand_its_options_says_so_as_its_log_is_written() {
    let dir = TempDir::new().expect("a directory");
    let (_ports, [namesrv, listen]) = addresses();
    let text = format!(
        "log-format = \"json\"\n[broker]\nname = \"a\"\nretention = 7\nnamesrv = \"{namesrv}\"\n\
         listen = \"{listen}\"\n"
    );
    let ended = run(["broker", "--config", &written(&dir, &text)], &[]).await;
    assert_eq!((ended.code, ended.stderr.lines().count()), (64, 1), "{ended:?}");
    let line: serde_json::Value = serde_json::from_str(&ended.stderr).expect("JSON");
    let message = line["fields"]["message"].as_str().expect("a text");
    assert!(message.contains("broker.retention") && message.contains("--data-dir"), "{message}");
}

#[tokio::test]
async fn a_secret_in_place_of_its_file_is_refused_and_never_printed() {
    let (dir, secret) = (TempDir::new().expect("a directory"), "6cd0/a5f".repeat(5) + "abc=");
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{secret}\n-----END PRIVATE KEY-----\n");
    let file =
        written(&dir, "[broker]\nnamesrv = '127.0.0.1:1'\nname = 'a'\ndata-dir = '/dev/null/d'");
    for variable in [("SIGNPOST_TLS_KEY", &*pem), ("SIGNPOST_TOKEN_FILE", &secret)] {
        for command in [["config", "check", &file], ["broker", "--config", &file]] {
            let ended = run(command, &[variable]).await;
            ended.exits(64, &["give the file's name"]);
            assert!(!format!("{ended:?}").contains(&secret), "{ended:?}");
        }
    }
    let (token_file, signing_key) = (written(&dir, &secret), format!("secretKey: {secret}"));
    for command in [
        &["config", "check", &token_file][..],
        &["status", "--namesrv", "127.0.0.1:1", "--tls-key", &pem],
        &["access", "add", "x", "--role=reader", "--namesrv=127.0.0.1:1", "--import", &signing_key],
    ] {
        let ended = run(command, &[]).await;
        ended.exits(64, &["is not shown"]);
        assert!(!(ended.stdout + &ended.stderr).contains(&secret), "{command:?}");
    }
}

#[tokio::test]
async fn the_report_warns_of_what_a_start_would_refuse_or_take_literally() {
    let dir = TempDir::new().expect("a directory");
    let text = "[namesrv]\ncluster-id = 'c'\nnode-id = 1\ndata-dir = '~/d'\npid-file = '/dev/null/p'\n\
                journal = '/dev/null/j'\n[broker]\nnamesrv = '127.0.0.1:1'";
    let check = ["config", "check", &written(&dir, text), "--", "--lease-ttl=9s", "--node-id=2"];
    let ended = run(check, &[("SIGNPOST_LEASE_TLL", "5s")]).await;
    for start in [
        "environment variable SIGNPOST_LEASE_TLL",
        "data-dir: ~/d is in a directory named ~",
        "peers: this replica has no entry",
        "pid-file: there is no directory",
        "journal: there is no directory",
        "the options after -- were given to each service",
    ] {
        assert!(ended.stdout.contains(&format!("doubtful: {start}")), "{start}: {ended:?}");
    }
    let ended = run(["config", "check", &written(&dir, "[namesrv]\nlistenPort = 1")], &[]).await;
    ended.exits(64, &["the keys are the long options"]);

    let (_ports, [peer, http, remoting]) = addresses();
    let line = format!(
        "namesrv --node-id 1 --cluster-id c --data-dir {} --peers 1={peer} --peer-addr {peer} \
         --http-addr {http} --remoting-addr {remoting} --journal /dev/null/j",
        dir.path().join("d").display()
    );
    run(line.split(' '), &[]).await.exits(64, &["journal: /dev/null/j: "]);
}

#[tokio::test]
async fn a_broker_ends_with_64_if_no_restart_can_help() {
    let dir = TempDir::new().expect("a directory");
    let identity = r#"{"cluster":"DefaultCluster","name":"a","id":0,"logId":1,"incarnation":1}"#;
    fs::write(dir.path().join("identity.json"), identity).expect("written");
    for (more, said) in [
        ("--name b", "belongs to broker DefaultCluster/a/0"),
        ("--name a --advertise 0.0.0.0:1", "no address that clients can dial"),
    ] {
        let at = dir.path().display();
        let line =
            format!("broker --namesrv 127.0.0.1:1 --listen 127.0.0.1:0 --data-dir {at} {more}");
        run(line.split(' '), &[]).await.exits(64, &[said]);
    }
}

#[tokio::test]
async fn the_last_log_line_of_a_service_has_no_control_characters() {
    let line =
        "broker --namesrv 127.0.0.1:1 --name a --listen 127.0.0.1:0 --data-dir /dev/null/\x1b[2J";
    let ended = run(line.split(' '), &[]).await;
    ended.exits(1, &[r"/dev/null/\u{1b}[2J"]);
    assert!(!ended.stderr.contains('\x1b'), "{ended:?}");
}
