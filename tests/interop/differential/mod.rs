//! The same requests to a stock 5.5.1 name server and to one replica of ours: a random sequence of
//! every request that name servers know, from simulated brokers, operators and clients, in which
//! every answer must be equal, but for what is listed in [`differences`].
//!
//! ```text
//! cargo long-tests differential
//! SIGNPOST_DIFFERENTIAL_SEED=7 cargo long-tests differential         the same run again
//! SIGNPOST_DIFFERENTIAL_REQUESTS=100000 cargo long-tests differential    a longer one
//! ```
//!
//! | file | holds |
//! | --- | --- |
//! | [`differences`] | where answers differ on purpose, each with its reason |
//! | [`sides`] | both name servers, asked the same |
//! | [`answer`] | answers in a form in which they can be compared |
//! | [`brokers`] | simulated brokers: what they have and send |
//! | [`game`] | what brokers do; [`tools`] what operators and clients do |

mod answer;
mod brokers;
mod differences;
mod game;
mod sides;

use std::time::Duration;

use signpost_chaos::random::Random;
use signpost_remoting::request;
use signpost_testkit::random::number_from;

use self::game::{Game, tools};
use self::sides::Sides;
use crate::support::cluster::Settings;
use crate::support::stock::servers::name_server;
use crate::support::stock::{Version, start_cluster};

/// How many requests a run makes at least, unless the environment says otherwise.
const REQUESTS: u64 = 6_000;
/// How many requests of each code a run makes at least.
const EACH: u64 = 100;
/// All tables are compared each time after this many steps.
const LOOK_INTERVAL: u64 = 100;

/// The entry of [`CODES`] that stands for malformed requests of any code.
const NONSENSE: i32 = 0;

/// The weight with which each code is chosen for a step.
const CODES: [(u64, i32); 24] = [
    (3, request::PUT_KV_CONFIG),
    (2, request::GET_KV_CONFIG),
    (2, request::DELETE_KV_CONFIG),
    (25, request::REGISTER_BROKER),
    (14, request::UNREGISTER_BROKER),
    (6, request::GET_ROUTEINFO_BY_TOPIC),
    (2, request::GET_BROKER_CLUSTER_INFO),
    (2, request::WIPE_WRITE_PERM_OF_BROKER),
    (2, request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER),
    (3, request::DELETE_TOPIC_IN_NAMESRV),
    (3, request::REGISTER_TOPIC_IN_NAMESRV),
    (2, request::GET_KVLIST_BY_NAMESPACE),
    (2, request::GET_TOPICS_BY_CLUSTER),
    (2, request::GET_SYSTEM_TOPIC_LIST_FROM_NS),
    (2, request::GET_UNIT_TOPIC_LIST),
    (2, request::GET_HAS_UNIT_SUB_TOPIC_LIST),
    (2, request::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST),
    (2, request::GET_NAMESRV_CONFIG),
    (4, request::QUERY_DATA_VERSION),
    (2, request::ADD_WRITE_PERM_OF_BROKER),
    (2, request::GET_BROKER_MEMBER_GROUP),
    (4, request::BROKER_HEARTBEAT),
    (2, tools::UNKNOWN),
    (8, NONSENSE),
];

#[tokio::test]
async fn answers_are_those_of_a_stock_name_server() {
    let Some(mut cluster) = start_cluster(settings()).await else { return };
    let (stock, home) = (cluster.port(), cluster.directory("stock"));
    // With more threads, a later request could overtake a one-way request.
    let one_thread = ("defaultThreadPoolNums", "1");
    let more = [("orderMessageEnable", "true"), ("supportActingMaster", "true"), one_thread];
    let _stock = name_server(Version::Five, stock, &home, &more).await;

    let seed = number_from("SIGNPOST_DIFFERENTIAL_SEED").unwrap_or(std::process::id().into());
    let requests = number_from("SIGNPOST_DIFFERENTIAL_REQUESTS").unwrap_or(REQUESTS);
    eprintln!("SIGNPOST_DIFFERENTIAL_SEED={seed}");
    let sides = Sides::new(cluster.remoting(1), stock);
    let mut game = Game::begin(sides, Random::fork(seed, 0)).await;
    play(&mut game, requests).await;
    game.look_at_all().await;

    game.sides.report();
    assert_eq!(game.sides.unmet(), [""; 0], "these differ no more: take them from the list");
}

/// Takes random steps until there are enough requests, then steps for the codes that have too few, then random steps
/// until each intended difference has occurred.
async fn play(game: &mut Game, requests: u64) {
    for steps in 1_u64.. {
        let few =
            CODES.iter().find(|(_, code)| *code != NONSENSE && game.sides.count(*code) < EACH);
        let code = match few {
            _ if game.sides.total() < requests => game.random.weighted(&CODES),
            Some((_, code)) => *code,
            // A difference that has not occurred after so many requests no longer exists.
            None if game.sides.unmet().is_empty() || game.sides.total() > 4 * requests => return,
            None => game.random.weighted(&CODES),
        };
        game.sides.log(format!("-- step {steps}"));
        step(game, code).await;
        if steps.is_multiple_of(LOOK_INTERVAL) {
            game.look_at_all().await;
        }
    }
}

async fn step(game: &mut Game, code: i32) {
    match code {
        request::PUT_KV_CONFIG
        | request::GET_KV_CONFIG
        | request::DELETE_KV_CONFIG
        | request::GET_KVLIST_BY_NAMESPACE => game.kv(code).await,
        request::REGISTER_BROKER => register(game).await,
        request::UNREGISTER_BROKER => match game.random.below(2) {
            0 => game.stop().await,
            _ => game.restart().await,
        },
        request::GET_ROUTEINFO_BY_TOPIC => game.any_route().await,
        request::WIPE_WRITE_PERM_OF_BROKER | request::ADD_WRITE_PERM_OF_BROKER => {
            game.permission(code).await;
        }
        request::DELETE_TOPIC_IN_NAMESRV => game.any_deletion().await,
        request::REGISTER_TOPIC_IN_NAMESRV => match game.random.below(10) {
            0 => game.half_known_topic().await,
            _ => game.any_new_topic().await,
        },
        request::GET_TOPICS_BY_CLUSTER => game.topics_of_cluster().await,
        request::GET_BROKER_MEMBER_GROUP => game.any_group().await,
        request::QUERY_DATA_VERSION | request::BROKER_HEARTBEAT => game.query_or_heartbeat().await,
        tools::UNKNOWN => game.unknown_code().await,
        NONSENSE => game.nonsense().await,
        code => _ = game.ask(code, &[]).await,
    }
}

async fn register(game: &mut Game) {
    match game.random.below(100) {
        0..25 => game.repeat().await,
        25..50 => game.change().await,
        50..55 => game.split().await,
        55..65 => game.same_version().await,
        65..70 => game.older().await,
        70..76 => game.reconnect().await,
        76..82 => game.take_over().await,
        82..88 => game.promote().await,
        88..92 => game.conflict().await,
        92..96 => game.delete_and_repeat().await,
        _ => game.wipe_and_change().await,
    }
}

/// A name service of one replica, as much like a stock one as it can be.
fn settings() -> Settings {
    let switches = ["SIGNPOST_ORDER_MESSAGES", "SIGNPOST_ACTING_MASTERS"];
    let environment = switches.map(|name| (name.to_owned(), "true".to_owned())).into();
    Settings { replicas: 1, environment, ..Settings::ttl(Duration::from_secs(120)) }
        // A broker that disconnects is removed almost as soon as by a stock name server.
        .option("close-grace", "10ms")
        // Reads wait until they are fresh. A slow answer does no harm here.
        .option("remoting-reads", "linearizable")
        .option("remoting-read-patience", "5s")
        .allow("a registration was passed over: a later master holds this identity")
}
