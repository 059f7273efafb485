//! Errors name the broken certificate or file, and unfinished handshakes do not harm other clients.

use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use signpost_client::types::AccessMode;
use signpost_client::{CallError, Client, ReadMode};
use signpost_local::usage::resident_memory;
use signpost_testkit::wait::{until, until_seen};
use signpost_tls::issue::Authority;
use signpost_tls::{TlsClient, TlsFiles, TlsKeys};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{OPS, administered, set_mode};
use crate::backup::on_replica;
use crate::support::brokers::register;
use crate::support::cluster::{Cluster, Settings};
use crate::support::process::raise_limit_on_open_files;
use crate::support::program::{Ended, run, signpost};
use crate::support::security::Certificates;

/// Clients that begin a handshake and never finish it.
const UNFINISHED: usize = 1_000;
/// How much of a replica's memory one unfinished handshake may use.
const BYTES_EACH_MAX: u64 = 64 << 10;
/// How many reads an honest client makes meanwhile, and how long 99 % of them may take at most.
const CALLS: usize = 300;
const P99_MAX: Duration = Duration::from_millis(100);

#[tokio::test]
async fn a_thousand_unfinished_handshakes_cost_little_memory_and_no_honest_client_waits() {
    raise_limit_on_open_files();
    let certificates = Certificates::create().await;
    let cluster = Cluster::start_alone(Settings::default().certified(&certificates)).await;
    let honest = cluster.encrypted_client(&certificates.issue("client honest").await);
    register(&honest, "broker", &["topic"], (1, 1)).await.expect("a write");
    let (leader, _) = cluster.leader().await;
    let memory = || resident_memory(cluster.pid(leader)).expect("it runs").0;
    let before = memory();

    let hello = client_hello(&certificates.anonymous()).await;
    let ports = [cluster.remoting(leader), cluster.http(leader)];
    let mut beginning = JoinSet::new();
    for number in 0..UNFINISHED {
        // Half of them break off within their first message, the others when the server has answered it.
        let is_whole = number % 4 < 2;
        let length = if is_whole { hello.len() } else { hello.len() / 2 };
        beginning.spawn(begin(ports[number % 2], hello[..length].to_vec(), is_whole));
    }
    let unfinished = beginning.join_all().await;

    register(&honest, "broker", &["topic"], (1, 2)).await.expect("a write beside them");
    cluster.converged().await;
    let mut p99 = honest_reads(&honest).await;
    let more = memory().saturating_sub(before);
    if p99 > P99_MAX {
        // The machine may have stalled. The handshakes would delay the next calls as well.
        p99 = honest_reads(&honest).await;
    }
    let each = more / unfinished.len() as u64;
    assert!(each <= BYTES_EACH_MAX, "{each} bytes for each unfinished handshake");
    assert!(p99 <= P99_MAX, "p99 {p99:?}");
}

/// The 99th percentile of the times that reads take. Writes are not timed, because they wait for the disk.
async fn honest_reads(honest: &Client) -> Duration {
    let mut times = Vec::new();
    for _ in 0..CALLS {
        let begun = Instant::now();
        honest.route("topic", ReadMode::Linearizable).await.expect("a read");
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    times[CALLS * 99 / 100]
}

async fn client_hello(tls: &TlsClient) -> Vec<u8> {
    let (near, mut far) = duplex(64 << 10);
    let tls = tls.clone();
    let handshake = tokio::spawn(async move { tls.connect(near, "127.0.0.1:1").await.map(drop) });
    let mut message = Vec::with_capacity(64 << 10);
    far.read_buf(&mut message).await.expect("the client speaks first");
    handshake.abort();
    message
}

/// Begins a handshake, and waits for the server's answer if there is to be one.
async fn begin(server: SocketAddr, message: Vec<u8>, is_whole: bool) -> TcpStream {
    let mut stream = TcpStream::connect(server).await.expect("it accepts connections");
    stream.write_all(&message).await.expect("it reads");
    if is_whole {
        let first = stream.read_u8().await.expect("an answer");
        assert_eq!(first, 0x16, "a handshake goes on");
    }
    stream
}

#[tokio::test]
async fn a_secret_that_nobody_reads_is_a_failure() {
    let (_certificates, cluster, _) = administered(Settings::single()).await;
    let add =
        format!("access add ci --role reader --token-file {}", cluster.token_file(1).display());
    assert_eq!(cluster.spawn_unread(&add).wait().await.expect("it runs").code(), Some(1));
    cluster.access("list").await.says(&["ci", "token:"]);
}

#[tokio::test]
async fn a_certificate_that_has_ended_proves_nothing_and_is_named() {
    let settings = Settings::single().allow("or of its authority has ended");
    let (certificates, cluster, ops) = administered(settings).await;
    set_mode(&ops, AccessMode::Enforced, false).await.expect("nothing speaks against it");
    register(&ops, "broker", &[], (1, 1)).await.expect("an administrator may");

    replace(&certificates, OPS, "ops.client.signpost", Duration::ZERO);
    let refusal = async || {
        // Each client reads the files anew.
        let late = cluster.encrypted_client(&certificates.dir(OPS));
        register(&late, "broker", &[], (1, 2)).await.err().ok_or("it is accepted")
    };
    let is_named =
        |why: &CallError| why.status() == Some(401) && why.to_string().contains("has expired");
    until_seen("it proves nothing any more", refusal, is_named).await;
    let (replica, dir) = (cluster.http(1), certificates.dir(OPS));
    let list = format!("access list --namesrv https://{replica} --tls-dir {}", dir.display());
    signpost(&list, &[]).await.exits(1, &["of this command or of its authority has ended"]);

    let keys = TlsKeys::load(TlsFiles::in_dir(&certificates.dir(OPS))).expect("readable");
    let running = cluster.client_showing(keys.clone());
    register(&running, "broker", &[], (1, 3)).await.expect_err("it has ended");
    replace(&certificates, OPS, "ops.client.signpost", Duration::from_hours(1));
    keys.reload().expect("readable");
    register(&running, "broker", &[], (1, 3)).await.expect("a refused client connects anew");

    cluster.kill(1);
    replace(&certificates, "replica 1", "1.replica.signpost", Duration::ZERO);
    cluster.start_replica(1).await;
    let reader = certificates.issue("client reader").await;
    let target = format!("--namesrv https://{replica} --tls-dir {}", reader.display());
    let line = format!("brokers --timeout 1s {target}");
    // The certificate expires at the end of the second in which it was issued.
    let refusal = async || signpost(&line, &[]).await.result().err().ok_or("it is accepted");
    until("the replica's certificate is refused", refusal).await.says(&["expired"]);
    let config = cluster.path("expired.toml");
    let tls = certificates.dir("replica 1");
    for section in [
        "[namesrv]\ncluster-id = \"c\"\nnode-id = 1\npeers = \"1=127.0.0.1:7876\"",
        "[broker]\nnamesrv = \"127.0.0.1:8876\"\nadvertise = \"127.0.0.1:10911\"",
    ] {
        fs::write(&config, format!("{section}\ntls-dir = {tls:?}\n")).expect("written");
        let checked = signpost(&format!("config check {}", config.display()), &[]).await;
        checked.exits(0, &["doubtful: a certificate of this", "has ended"]);
    }
    let produce = format!("produce t --send-timeout 1ms {target}");
    let is_told = |ended: &Ended| ended.stderr.contains("expired");
    until_seen("so it is by produce", async || Ok::<_, ()>(signpost(&produce, &[]).await), is_told)
        .await;
    cluster.until_logged(1, "has ended on").await;
    let alarms = async || Ok::<_, ()>(cluster.signpost("cluster alarms").await.stdout);
    until_seen("it raises an alarm", alarms, |alarms| alarms.contains("has ended on")).await;
}

/// Replaces a certificate by one for the same names that expires after `valid`.
fn replace(certificates: &Certificates, owner: &str, name: &str, valid: Duration) {
    let read = |file: &str| fs::read_to_string(certificates.authority().join(file)).expect("read");
    let authority = Authority::open(&read("ca.crt"), &read("ca.key")).expect("its own files");
    let names = vec![name.to_owned(), "127.0.0.1".to_owned()];
    let issued = authority.issue(names, valid).expect("a certificate");
    let dir = certificates.dir(owner);
    fs::write(dir.join("tls.crt"), issued.certificate).expect("written");
    fs::write(dir.join("tls.key"), issued.key).expect("written");
}

#[tokio::test]
async fn a_start_with_files_that_cannot_be_used_names_the_file_and_no_secret() {
    let certificates = Certificates::create().await;
    let cluster = Cluster::prepare(Settings::single().certified(&certificates)).await;
    let dir = certificates.dir("replica 1");
    let key = fs::read_to_string(dir.join("tls.key")).expect("read");
    let secret = key.lines().nth(1).expect("a line of the key itself").to_owned();
    let another = fs::read(certificates.dir("replica 2").join("tls.key")).expect("read");
    let start_is_refused = async |file: &str| {
        let ended = run([vec!["namesrv".to_owned()], cluster.options_of(1)].concat(), &[]).await;
        ended.exits(64, &[&dir.join(file).display().to_string()]);
        assert!(!ended.stdout.contains(&secret) && !ended.stderr.contains(&secret), "{ended:?}");
    };
    for (file, content) in [
        ("tls.key", &another[..]),
        ("tls.key", secret.as_bytes()),
        ("tls.crt", &[]),
        ("secrets.key", secret.as_bytes()),
    ] {
        let path = dir.join(file);
        let former = fs::read(&path).expect("read");
        fs::write(&path, content).expect("written");
        start_is_refused(file).await;
        fs::write(&path, former).expect("written");
    }
    // Nobody can read a directory, not even the superuser.
    fs::remove_file(dir.join("tls.key")).expect("removed");
    fs::create_dir(dir.join("tls.key")).expect("made");
    start_is_refused("tls.key").await;
}

#[tokio::test]
async fn files_that_fail_only_later_are_reported_at_once() {
    let (certificates, foreign) = tokio::join!(Certificates::create(), Certificates::create());
    let settings = Settings::single().certified(&certificates).allow(" WARN ");
    let mut cluster = Cluster::upgraded(settings).await;
    cluster.mint("key", "add tools --role admin --mint signing-key").await;
    let key_of = |certificates: &Certificates| certificates.dir("replica 1").join("secrets.key");
    fs::copy(key_of(&foreign), key_of(&certificates)).expect("copied");

    let dir = certificates.issue("broker a").await.display().to_string();
    let urls = cluster.namesrv().replace("http:", "https:");
    let options = [("tls-dir", &*dir), ("namesrv", &*urls), ("advertise", "127.0.0.8:10911")];
    let address = cluster.port();
    let mut broker = cluster.start_broker("a", address, &options);
    broker.says("not for the advertised host 127.0.0.8").await;
    cluster.until_logged(1, "after a restart this replica would not be able to decrypt").await;
    broker.stop().await;

    cluster.give_option(1, "http-advertise", "127.0.0.9:8876");
    cluster.kill(1);
    let asked = on_replica(&cluster, 1, "force-new-cluster").await;
    asked.exits(1, &["cannot decrypt 1 of the signing keys"]);
    cluster.launch(1);
    cluster.until_logged(1, "not for the advertised host 127.0.0.9").await;
}
