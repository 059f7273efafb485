//! Unknown codes, bounds, load balancers and nonsense. The rest of the protocol is tested in `remoting/tests/connections`.

use signpost_namesrv::config::NodeConfig;
use signpost_namesrv::routes::command::RouteCommand;
use signpost_remoting::{HeaderKind, RemotingCommand};
use signpost_testkit::logs::listen;
use signpost_testkit::random::seeded;
use signpost_testkit::{assert_contains, nonsense};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::replica::{DEADLINE, Replica, look_up, remark, request};

#[tokio::test]
async fn unknown_codes_are_3_in_both_header_kinds() {
    let replica = Replica::start().await;
    let mut peer = replica.dial().await;
    // 310, 34 and 300 are requests to brokers. A name server sends 905, but does not serve it.
    for code in [310, 34, 905, 300, 0, -1, 32_767] {
        for header in [HeaderKind::Json, HeaderKind::Binary] {
            let answer = peer.ask(RemotingCommand { header, ..request(code, &[]) }).await;
            assert_eq!(remark(answer, 3), format!(" request type {code} not supported"));
        }
    }
}

#[tokio::test]
async fn large_bodies_are_for_registrations_only() {
    let replica = Replica::start_with(|config| {
        config.limits.body_bytes = 1_000;
        config.limits.registration_bytes = 10_000;
    })
    .await;
    let mut peer = replica.dial().await;
    let refused = peer.ask(request(217, &[("topic", "T")]).with_body(vec![b' '; 1_001])).await;
    assert!(remark(refused, 1).contains("limit of 1000"));
    // The connection lives on; a frame that is larger than any registration ends it, unread.
    assert_eq!(peer.ask(request(106, &[])).await.code, 0);
    let mut stream = replica.dial().await.frames.into_inner();
    stream.write_u32(3_000_000).await.expect("sent");
    timeout(DEADLINE, stream.read_u8()).await.expect("it is closed").expect_err("no answer");
    assert_eq!(peer.ask(request(106, &[])).await.code, 0, "and nobody else's");
}

/// What a connection may begin with instead of a frame: the header of a load balancer.
#[tokio::test]
async fn a_connection_behind_a_load_balancer_is_served_and_its_client_known_if_that_is_trusted() {
    let (log, _guard) = listen();
    let trust = |config: &mut NodeConfig| {
        config.remoting.trusted_proxies =
            ["10.0.0.0/8", "127.0.0.0/8"].map(|network| network.parse().expect("CIDR")).into();
    };
    let (usual, trusting) = (Replica::start().await, Replica::start_with(trust).await);
    for (replica, client) in [(usual, "127.0.0.1:"), (trusting, "10.1.1.1:40000")] {
        let mut peer = replica.dial().await;
        let header = b"PROXY TCP4 10.1.1.1 10.1.1.2 40000 9876\r\n";
        peer.frames.get_mut().write_all(header).await.expect("connected");
        assert_eq!(peer.ask(request(206, &[])).await.code, 0);
        let told = log.lines("connection opened");
        assert_contains(&told.last().expect("it was told of"), &[&format!("origin={client}")]);
    }
}

/// The fields that name server and controller read.
const FIELDS: &str = "namespace key value brokerName=pair brokerAddr=pair-1:10911 clusterName=C brokerId \
    haServerAddr=pair-1:10912 compressed=false bodyCrc32=0 heartbeatTimeoutMillis=60000 enableActingMaster topic \
    acceptStandardJsonOnly cluster=C epoch maxOffset confirmOffset heartbeatTimeoutMills=60000 electionPriority \
    __ZONE_NAME __ZONE_MODE appliedBrokerId=3 registerCheckCode=pair-3:10911;1 brokerAddress=pair-1:10911 \
    masterBrokerId masterEpoch designateElect brokerControllerIdsToClean=3 isCleanLivingBroker";

const BODIES: [&str; 5] = [
    "{}",
    r#"{"queueDatas":[{"brokerName":null,"perm":1e99}],"topicConfigSerializeWrapper":7,
        "counter":"x","dataVersion":[]}"#,
    r#"{"syncStateSet":[1,-1,9223372036854775807],"syncStateSetEpoch":2147483647}"#,
    r#"{"syncStateSet":[1],"syncStateSetEpoch":2}"#,
    r#"["pair",""]"#,
];

/// Nonsense under every request code is answered, leaves an existing route as it is, and puts no overlong name into the tables.
#[tokio::test]
async fn nonsense_is_answered_and_harms_nobody() {
    let mut random = seeded();
    // An expiry would close the connection on which the nonsense has registered a broker.
    let replica = Replica::start_with(|config| config.timings.first_scan = 100 * DEADLINE).await;
    replica.master("good", &["T", "U"]);
    replica.apply(RouteCommand::SetClusterVersion(2));
    replica.log.add_pair(&replica.service, "pair", true);
    let before = replica.ask(look_up("T")).await;
    let mut peer = replica.dial().await;
    let codes = nonsense::served_codes(async |request| peer.ask(request).await).await;
    assert!(codes.len() >= 34, "{codes:?}");
    for _ in 0..3_000 {
        let request = nonsense::request(&mut random, &codes, FIELDS, &["a", "2", "a:1"], &BODIES);
        let (code, fields) = (request.code, request.ext.clone());
        let answer = peer.ask(request).await;
        assert!(answer.code >= 0 && answer.code != 3, "{code} with {fields:?}: {answer:?}");
    }
    assert_eq!(replica.ask(look_up("T")).await.body, before.body);
    let view = replica.service.reads().view_unchecked();
    assert!(view.tables.topics().all(|(topic, _)| topic.len() <= 255), "an endless name got in");
    assert!(view.tables.brokers().all(|(name, _)| name.len() <= 255));
}
