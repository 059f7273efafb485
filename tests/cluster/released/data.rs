//! This program opens the released program's data without loss, even if its first starts are killed.
//!
//! In `data.tar.gz`, `data` is the directory of a released `signpost dev` whose five processes were killed with -9, and
//! `answers` holds what they had answered last. `SIGNPOST_ROUNDS` sets how many rounds the test runs.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use itertools::Itertools as _;
use signpost_remoting::request;
use signpost_testkit::random::{Random, number_from, seeded};
use signpost_testkit::requests::command;
use signpost_testkit::wait::{until, until_seen};
use tokio::time::sleep;

use crate::commands::dev::Site;
use crate::support::calls::{ask, client};
use crate::support::http;
use crate::support::process::Process;

const ROUNDS: u64 = 2;
/// How often each process is started and killed in a round.
const KILLS: usize = 3;
/// A process is killed after 2^n ms at most, with a random n below this. So kills hit early and late steps of a start.
const LIFE_BITS: usize = 11;

#[tokio::test]
async fn released_data_opens_whole_after_starts_that_were_killed() {
    let mut random = seeded();
    for _ in 0..number_from("SIGNPOST_ROUNDS").unwrap_or(ROUNDS) {
        let site = Site::new().await;
        let data = site.dir.path().join("data");
        unpack(site.dir.path());
        for _ in 0..KILLS {
            start_and_kill(&data, &site, &mut random).await;
        }
        let mut dev = site.dev(&["--data-dir", &data.to_string_lossy()]).await;
        assert_answers(&site.dir.path().join("answers"), &site).await;
        assert_consumer_offsets(&site).await;
        dev.stop().await;
    }
}

fn unpack(dir: &Path) {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/released/data.tar.gz");
    let status = Command::new("tar").args(["-xzf", archive, "-C"]).arg(dir).status();
    assert!(status.expect("tar starts").success());
}

/// Starts the five processes at the ports that `dev` will use, and kills each at a random moment.
async fn start_and_kill(data: &Path, site: &Site, random: &mut Random) {
    let at = |first_port: u16, number: u16| site.at(first_port + 10 * (number - 1));
    let peers = [1, 2, 3].map(|id| format!("{id}={}", at(7876, id))).join(",");
    let replicas = [1, 2, 3].map(|id| {
        let (peer, http, remoting) = (at(7876, id), at(8876, id), at(9876, id));
        let line = format!(
            "namesrv --node-id {id} --cluster-id signpost-local --peers {peers} --peer-addr {peer} \
             --http-addr {http} --remoting-addr {remoting}"
        );
        (format!("namesrv-{id}"), line)
    });
    let brokers = [("broker-a", 1), ("broker-b", 2)].map(|(name, number)| {
        let (listen, namesrv) = (at(10911, number), at(8876, 1));
        let line = format!(
            "broker --name {name} --listen {listen} --namesrv {namesrv} --disk-clean-above 1 \
             --disk-refuse-above 1"
        );
        (name.to_owned(), line)
    });
    let lives = replicas.into_iter().chain(brokers).map(|(name, line)| {
        let longest_ms = 1 << random.below(LIFE_BITS);
        let life = Duration::from_micros(random.below(1_000 * longest_ms) as u64);
        let line = format!("{line} --data-dir {}", data.join(&name).display());
        async move {
            let mut process = Process::signpost(&name, &line, &data.join(format!("{name}.log")));
            sleep(life).await;
            assert_eq!(process.exit_status(), None, "{name} has ended by itself");
            process.kill();
        }
    });
    join_all(lives).await;
}

async fn assert_answers(answers: &Path, site: &Site) {
    let answer = |name: &str| fs::read_to_string(answers.join(name)).expect("an answer of then");
    let mut calls = vec![("/v1/clusters".to_owned(), "clusters.json".to_owned())];
    for topic in ["orders", "delayed", "hand", "made-by-operator"] {
        calls.push((format!("/v1/routes/{topic}"), format!("route-{topic}.json")));
    }
    for namespace in ["ns1", "ns2", "ns3", "ns4", "ORDER_TOPIC_CONFIG"] {
        calls.push((format!("/v1/kv/{namespace}"), format!("kv-{namespace}.json")));
    }
    for port in [8876, 8886, 8896] {
        for (path, file) in &calls {
            // The brokers have moved to this test's ports.
            let expected = answer(file)
                .replace(":14211", &format!(":{}", site.at(10911).port()))
                .replace(":14221", &format!(":{}", site.at(10921).port()));
            let (what, ask) = (format!("{path}: {expected}"), || http::get(site.at(port), path));
            until_seen(&what, ask, |seen| seen.text() == expected).await;
        }
    }
    let consume = async || site.signpost("consume orders --from earliest -o json").await.result();
    let consumed = until("it consumes", consume).await;
    itertools::assert_equal(consumed.lines().sorted(), answer("orders.jsonl").lines().sorted());
}

/// Asks the brokers how far the consumer group has read each queue.
async fn assert_consumer_offsets(site: &Site) {
    let client = client();
    for (port, offsets) in [(10911, ["2", "3", "3", "3"]), (10921, ["3", "2", "2", "2"])] {
        for (queue, expected) in offsets.into_iter().enumerate() {
            let (topic, queue) = ("GoProbe1797563901302", &*queue.to_string());
            let fields = [("consumerGroup", "GO_CG"), ("topic", topic), ("queueId", queue)];
            let query = command(request::QUERY_CONSUMER_OFFSET, &fields);
            let answer = ask(&client, site.at(port), query).await.expect("an answer");
            assert_eq!(answer.ext.get("offset"), Some(expected), "queue {queue} at {port}");
        }
    }
}
