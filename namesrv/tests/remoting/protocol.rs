//! Unknown codes, bounds, load balancers and nonsense. The rest of the protocol is tested in `remoting/tests/connections`.

use signpost_namesrv::config::NodeConfig;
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

const CODES: [i32; 23] = [
    100, 101, 102, 103, 104, 105, 106, 205, 206, 216, 217, 219, 224, 304, 311, 312, 313, 318, 319,
    322, 327, 901, 904,
];

/// Every field that any of these calls reads.
const FIELDS: &str = "namespace key value brokerName brokerAddr clusterName brokerId haServerAddr compressed \
    bodyCrc32 heartbeatTimeoutMillis enableActingMaster topic acceptStandardJsonOnly cluster \
    epoch maxOffset confirmOffset heartbeatTimeoutMills electionPriority __ZONE_NAME __ZONE_MODE";

const BODIES: [&str; 2] = [
    "{}",
    r#"{"queueDatas":[{"brokerName":null,"perm":1e99}],"topicConfigSerializeWrapper":7,
        "counter":"x","dataVersion":[]}"#,
];

/// Nonsense under every request code except the controller's is answered, leaves an existing route as it is, and puts no
/// overlong name into the tables.
#[tokio::test]
async fn nonsense_is_answered_and_harms_nobody() {
    let mut random = seeded();
    let fields: Vec<&str> = FIELDS.split(' ').collect();
    let replica = Replica::start().await;
    replica.master("good", &["T", "U"]);
    let before = replica.ask(look_up("T")).await;
    let mut peer = replica.dial().await;
    for _ in 0..3_000 {
        let request =
            nonsense::request(&mut random, &CODES, &fields, &["a", "127.0.0.1:10911"], &BODIES);
        let (code, fields) = (request.code, request.ext.clone());
        let answer = peer.ask(request).await;
        assert_ne!(answer.code, 3, "{code} is served");
        assert!(answer.code >= 0, "{code} with {fields:?}: {answer:?}");
    }
    assert_eq!(replica.ask(look_up("T")).await.body, before.body);
    let view = replica.service.reads().view_unchecked();
    assert!(view.tables.topics().all(|(topic, _)| topic.len() <= 255), "an endless name got in");
    assert!(view.tables.brokers().all(|(name, _)| name.len() <= 255));
}
