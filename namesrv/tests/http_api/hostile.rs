//! Input that no well-behaved caller sends. Each is refused, the refusal names the field, and nothing changes.

use axum::body::Body;
use itertools::{Itertools as _, iproduct};
use serde_json::json;
use signpost_client::types::headers::{self, encode_name};
use signpost_namesrv::fake_log::stock_master;
use signpost_namesrv::routes::command::RouteCommand;
use signpost_testkit::logs::listen;

use crate::fixture::{BROKER, TestApi};

/// Sends every request, given as `METHOD URI JSON`, to a replica that holds something to damage. Each must be refused with
/// this status and name the field beside it.
async fn refuse_with<R: AsRef<str>>(status: u16, cases: &[(R, &str)]) {
    let api = TestApi::with_broker(&["TopicA"]).await;
    let state = || (api.log.last_index(), api.log.digest(), api.log.proposed().len());
    let before = state();
    for (request, field) in cases {
        let request = request.as_ref();
        let reply = api.request(request).token().send().await;
        assert_eq!(reply.status, status, "{request}: {reply:?}");
        let named = reply.problem().field.unwrap_or_default();
        assert_eq!(named, *field, "{request}: {reply:?}");
        assert!(reply.text.len() < 2_000, "{request}: {} bytes", reply.text.len());
    }
    assert_eq!(before, state(), "a refused request changed something");
}

/// Sends each body to the same `METHOD URI`.
async fn refuse_bodies(call: &str, bodies: &[(&str, &str)]) {
    let requests = bodies.iter().map(|(json, field)| (format!("{call} {json}"), *field));
    refuse_with(400, &requests.collect::<Vec<_>>()).await;
}

#[tokio::test(start_paused = true)]
async fn unknown_paths_and_methods() {
    let unknown = ["/", "/v1/", "/v1/../etc/passwd", "//v1/topics"];
    refuse_with(404, &unknown.map(|path| (format!("GET {path}"), ""))).await;
    let topics = ["", "TopicA/", "a%20b", "..%2f..%2fetc"];
    refuse_with(404, &topics.map(|topic| (format!("GET /v1/routes/{topic}"), ""))).await;
    let get_broker = format!("GET {BROKER}");
    let others = ["POST /v1/routes/TopicA {}", "PUT /v1/kv/N {}", &get_broker, "BREW /v1/topics"];
    refuse_with(405, &others.map(|request| (request, ""))).await;
    let reply = TestApi::start().put("/v1/topics", "").await;
    assert_eq!((reply.status, reply.header("allow")), (405, Some("GET,HEAD")));
}

#[tokio::test(start_paused = true)]
async fn paths() {
    let cases = [
        ("GET /v1/routes/%00", "topic"),
        ("GET /v1/routes/%0d%0aX:1", "topic"),
        ("GET /v1/routes/%ff%fe", "path"),
        ("GET /v1/routes/%RETRY%25g", "path"),
        ("GET /v1/routes/TopicA%", "path"),
        ("GET /v1/routes/%2", "path"),
        ("GET /v1/routes/%+1", "path"),
        (r#"PUT /v1/brokers/C/broker-a/-1 {"address":"a:1"}"#, "id"),
        (r#"PUT /v1/brokers/C/broker-a/9007199254740992 {"address":"a:1"}"#, "id"),
        (r#"PUT /v1/brokers/C%20D/broker-a/0 {"address":"a:1"}"#, "cluster"),
        (r#"PUT /v1/brokers/C/broker%2fa/0 {"address":"a:1"}"#, "name"),
        ("PUT /v1/topics/a%0ab {}", "topic"),
        ("DELETE /v1/topics/TBW102", "topic"),
        ("GET /v1/kv/N/%0a", "key"),
        ("GET /v1/kv/%7f/K", "namespace"),
        ("DELETE /v1/cluster/members/x", "id"),
        ("POST /v1/alarms/a%20b/release", "kind"),
    ];
    refuse_with(400, &cases).await;
}

#[tokio::test(start_paused = true)]
async fn parameters() {
    let cases = [
        ("GET /v1/routes/TopicA?min_indx=7", "min_indx"),
        ("GET /v1/routes/TopicA?Consistency=local", "Consistency"),
        ("GET /v1/routes/TopicA?consistency=eventual", "consistency"),
        ("GET /v1/routes/TopicA?consistency=local&consistency=local", "consistency"),
        ("GET /v1/routes/TopicA?min_index=-1", "min_index"),
        ("GET /v1/routes/TopicA?min_index=%ff", "min_index"),
        ("GET /v1/routes/TopicA?min_index=%zz", "query"),
        ("GET /v1/routes/TopicA?index=1", "wait"),
        ("GET /v1/routes/TopicA?wait=1s", "index"),
        ("GET /v1/routes/TopicA?index=1&wait=61s", "wait"),
        ("GET /v1/routes/TopicA?index=x&wait=1s", "index"),
        ("GET /v1/routes", "topics"),
        ("GET /v1/routes?topics=", "topics"),
        ("GET /v1/routes?topics=a,,b", "topics"),
        ("GET /v1/routes?topics=a,b%00c", "topics"),
        (r#"PUT /v1/kv/N/K?if_index=x {"value":"v"}"#, "if_index"),
        (r#"PUT /v1/brokers/C/broker-a/0?takeover=yes {"address":"a:1"}"#, "takeover"),
        (r#"PUT /v1/brokers/C/broker-a/0?take_over=true {"address":"a:1"}"#, "take_over"),
        ("DELETE /v1/brokers/C/broker-a/0?incarnation=7", "seq"),
        ("DELETE /v1/brokers/C/broker-a/0?seq=7", "incarnation"),
        ("DELETE /v1/brokers/C/broker-a/0?epoch=0", "epoch"),
        ("DELETE /v1/brokers/C/broker-a/0?epoch=abc", "epoch"),
        ("DELETE /v1/topics/TopicA?cluster=C", "cluster"),
        ("GET /v1/history?limit=0", "limit"),
        ("GET /v1/history?limit=1001", "limit"),
        ("GET /v1/history?kind=brokers", "kind"),
        ("GET /v1/history?wait=1s", "after"),
        ("GET /v1/history?after=1&wait=1h", "wait"),
        ("GET /v1/history?topic=", "topic"),
        ("GET /readyz?quorum=maybe", "quorum"),
        ("POST /v1/cluster/snapshot?now", "now"),
    ];
    refuse_with(400, &cases).await;
}

/// Windows PowerShell saves text in this way.
#[tokio::test(start_paused = true)]
async fn a_body_in_utf_16_is_named_as_such() {
    let api = TestApi::start();
    for (mark, bytes_of) in iproduct!(["", "\u{feff}"], [u16::to_le_bytes, u16::to_be_bytes]) {
        let text = format!(r#"{mark}{{"value":"v"}}"#);
        let bytes: Vec<u8> = text.encode_utf16().flat_map(bytes_of).collect();
        let put = api.request("PUT /v1/kv/N/K").header("content-type", "application/json");
        let reply = put.body(Body::from(bytes)).send().await;
        assert!(reply.status == 400 && reply.text.contains("this is UTF-16"), "{reply:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn registrations() {
    let bodies = [
        ("null", "body"),
        ("[]", "body"),
        (r#"[7,1,"a:1",null,null,{},null,null]"#, "body"),
        ("7", "body"),
        (r#""text""#, "body"),
        ("{", "body"),
        (r#"{"address":"a:1"}}"#, "body"),
        (r#"{"address":"a:1"} {"address":"b:1"}"#, "body"),
        (r#"{'address':'a:1'}"#, "body"),
        ("\u{feff}\u{feff}{\"address\":\"a:1\"}", "body"),
        ("   ", "body"),
        ("{}", "address"),
        (r#"{"adress":"a:1"}"#, "adress"),
        (r#"{"address":"a:1","Topics":{}}"#, "Topics"),
        (r#"{"address":"a:1","address":"b:1"}"#, "address"),
        (r#"{"address":null}"#, "address"),
        (r#"{"address":7}"#, "address"),
        (r#"{"address":"a"}"#, "address"),
        (r#"{"address":"a:1","haAddress":"nowhere"}"#, "haAddress"),
        (r#"{"address":"a:1","incarnation":0,"seq":1}"#, "incarnation"),
        (r#"{"address":"a:1","incarnation":1.5,"seq":1}"#, "incarnation"),
        (r#"{"address":"a:1","incarnation":"7","seq":1}"#, "incarnation"),
        (r#"{"address":"a:1","incarnation":9007199254740992,"seq":1}"#, "incarnation"),
        (r#"{"address":"a:1","seq":1}"#, "incarnation"),
        (r#"{"address":"a:1","incarnation":9,"seq":-1}"#, "seq"),
        (r#"{"address":"a:1","leaseTtlMs":0}"#, "leaseTtlMs"),
        (r#"{"address":"a:1","leaseTtlMs":999999999999}"#, "leaseTtlMs"),
        (r#"{"address":"a:1","dataVersion":{"count":1}}"#, "dataVersion.count"),
        (r#"{"address":"a:1","dataVersion":7}"#, "dataVersion"),
        (r#"{"address":"a:1","filterServers":"f:1"}"#, "filterServers"),
        (r#"{"address":"a:1","filterServers":["f:1",""]}"#, "filterServers[1]"),
        (r#"{"address":"a:1","topics":["a"]}"#, "topics"),
        (r#"{"address":"a:1","topics":{"":{}}}"#, "topics."),
        (r#"{"address":"a:1","topics":{"a b":{}}}"#, "topics.a b"),
        (r#"{"address":"a:1","topics":{"T":null}}"#, "topics.T"),
        (r#"{"address":"a:1","topics":{"T":{"perms":6}}}"#, "topics.T.perms"),
        (r#"{"address":"a:1","topics":{"T":{"perm":8}}}"#, "topics.T.perm"),
        (r#"{"address":"a:1","topics":{"T":{"perm":4294967296}}}"#, "topics.T.perm"),
        (r#"{"address":"a:1","topics":{"T":{"readQueueNums":65536}}}"#, "topics.T.readQueueNums"),
        (r#"{"address":"a:1","topics":{"T":{"writeQueueNums":65536}}}"#, "topics.T.writeQueueNums"),
        (
            r#"{"address":"a:1","topics":{"T":{"topicSysFlag":2147483648}}}"#,
            "topics.T.topicSysFlag",
        ),
        (r#"{"address":"a:1","topics":{"T":{"perm":1,"perm":2}}}"#, "topics.T.perm"),
        (r#"{"address":"a:1","topics":{"T":{"order":1}}}"#, "topics.T.order"),
    ];
    refuse_bodies(&format!("PUT {BROKER}"), &bodies).await;
}

#[tokio::test(start_paused = true)]
async fn other_bodies() {
    refuse_with(415, &[("POST /v1/brokers/C/broker-a/0/heartbeat", "content-type")]).await;
    let patches = [
        ("{}", "incarnation"),
        (r#"{"incarnation":7,"seq":2,"topics":{}}"#, "epoch"),
        (r#"{"incarnation":0,"epoch":2,"seq":2,"topics":{}}"#, "incarnation"),
        (r#"{"incarnation":7,"epoch":0,"seq":2,"topics":{}}"#, "epoch"),
        (r#"{"incarnation":7,"epoch":2,"seq":2,"topics":{"a/b":null}}"#, "topics.a/b"),
        (r#"{"incarnation":7,"epoch":2,"seq":2,"topics":{"T":{"perm":9}}}"#, "topics.T.perm"),
    ];
    refuse_bodies(&format!("PATCH {BROKER}/topics"), &patches).await;
    let heartbeats = [
        ("{}", "epoch"),
        (r#"{"epoch":0}"#, "epoch"),
        (r#"{"epoch":2,"incarnation":0}"#, "incarnation"),
        (r#"{"epoch":2,"seq":1}"#, "seq"),
    ];
    refuse_bodies(&format!("POST {BROKER}/heartbeat"), &heartbeats).await;
    let drains = [
        (r#"{"forMs":999,"reason":"r"}"#, "forMs"),
        (r#"{"forMs":2592000001,"reason":"r"}"#, "forMs"),
        (r#"{"forMs":1000,"reason":""}"#, "reason"),
        (r#"{"forMs":1000,"reason":"\u001b[2J"}"#, "reason"),
    ];
    refuse_bodies("PUT /v1/drains/broker-a", &drains).await;
    let permissions =
        ["{}", r#"{"writable":"no"}"#, r#"{"writable":null}"#].map(|json| (json, "writable"));
    refuse_bodies("POST /v1/brokers/C/broker-a/write-permission", &permissions).await;
    let cases = [
        ("PUT /v1/topics/T {}", "brokers"),
        (r#"PUT /v1/topics/T {"brokers":{}}"#, "brokers"),
        (r#"PUT /v1/topics/T {"brokers":{"a\u0000b":{}}}"#, "brokers.a\\u{0}b"),
        (r#"PUT /v1/topics/T {"brokers":{"a":{"perm":8}}}"#, "brokers.a.perm"),
        (r#"PUT /v1/topics/a%20b {"brokers":{"a":{}}}"#, "topic"),
        (r#"PUT /v1/topics/TBW102 {"brokers":{"a":{}}}"#, "topic"),
        (r#"PUT /v1/kv/SIGNPOST_PENDING_TOPICS/T {"value":"{}"}"#, "namespace"),
        (r#"PUT /v1/kv/N/K {"value":7}"#, "value"),
        (r#"PUT /v1/kv/N/K {"value":"\ud800"}"#, "body"),
        ("PUT /v1/kv/N/K {}", "value"),
        (r#"POST /v1/cluster/members {"id":0,"peer":"p:1"}"#, "id"),
        (r#"POST /v1/cluster/members {"id":4,"peer":"p"}"#, "peer"),
        (r#"POST /v1/cluster/members {"id":4}"#, "peer"),
        (r#"POST /v1/cluster/transfer {"leader":0}"#, "leader"),
        (r#"POST /v1/cluster/transfer {"to":2}"#, "to"),
        (r#"POST /v1/cluster/snapshot {"now":true}"#, "body"),
        (r#"DELETE /v1/brokers/C/broker-a/0 {"incarnation":7}"#, "body"),
        ("DELETE /v1/topics/TopicA garbage", "body"),
    ];
    refuse_with(400, &cases).await;
}

#[tokio::test(start_paused = true)]
async fn headers_that_make_no_sense() {
    let api = TestApi::start();
    for (name, value) in [
        (headers::CLUSTER, "not-a-uuid"),
        (headers::CLUSTER, ""),
        (headers::DEADLINE_MS, "0"),
        (headers::DEADLINE_MS, "-5"),
        (headers::DEADLINE_MS, "soon"),
        (headers::DEADLINE_MS, "99999999999999999999"),
        (headers::DEADLINE_MS, "1.5"),
    ] {
        let reply = api.request("GET /v1/topics").header(name, value).send().await;
        assert_eq!((reply.status, reply.problem().field.as_deref()), (400, Some(name)), "{value}");
    }
    let ask = api.request("GET /v1/topics");
    let twice = ask.header(headers::DEADLINE_MS, "5").header(headers::DEADLINE_MS, "6");
    assert_eq!(twice.send().await.status, 400);
}

#[tokio::test(start_paused = true)]
async fn bodies_that_are_not_called_json() {
    let api = TestApi::start();
    let put = format!("PUT {BROKER}");
    let others = ["text/plain", "application/x-www-form-urlencoded", "application/jsonp", ""];
    for content_type in others.map(Some).into_iter().chain([None]) {
        let mut ask = api.request(&put).body(Body::from(r#"{"address":"a:1"}"#));
        if let Some(content_type) = content_type {
            ask = ask.header("content-type", content_type);
        }
        let reply = ask.send().await;
        assert_eq!(reply.status, 415, "{content_type:?}");
        assert_eq!(reply.problem().field.as_deref(), Some("content-type"));
    }
    assert_eq!(api.log.proposed().len(), 0);
    let ask = api.request(&put).header("content-type", "Application/JSON; charset=utf-8");
    // A byte order mark is allowed, once.
    let marked = Body::from("\u{feff}{\"address\":\"a:1\"}");
    assert_eq!(ask.body(marked).send().await.status, 200);
    let empty = api.request(&format!("DELETE {BROKER}")).body(Body::from("{\r\n}\r\n"));
    assert_eq!(empty.send().await.status, 200, "an empty object counts as no body");
}

#[tokio::test(start_paused = true)]
async fn bodies_beyond_their_limit() {
    let api = TestApi::start_with(|config| {
        config.limits.registration_bytes = 10_000;
        config.limits.body_bytes = 1_000;
        config.limits.topics_per_registration = 20;
    });
    let padded = |bytes: usize| format!(r#"{{"address":"a:1"{}}}"#, " ".repeat(bytes));
    assert_eq!(api.put(BROKER, &padded(5_000)).await.status, 200);
    let entries = api.log.proposed().len();
    assert_eq!(api.put(BROKER, &padded(10_001)).await.status, 413);
    let value = format!(r#"{{"value":"{}"}}"#, "x".repeat(1_001));
    assert_eq!(api.put("/v1/kv/N/K", &value).await.status, 413);
    let put = format!("PUT {BROKER}");
    // The limit also holds if `content-length` is missing or wrong.
    for (declared, actual) in [(None, 10_001), (Some("5"), 10_001), (Some("99999999999"), 10)] {
        let chunks = [padded(actual), padded(actual)].map(Ok::<_, std::io::Error>);
        let body = Body::from_stream(futures_util::stream::iter(chunks));
        let mut ask = api.request(&put).header("content-type", "application/json");
        if let Some(declared) = declared {
            ask = ask.header("content-length", declared);
        }
        assert_eq!(ask.body(body).send().await.status, 413, "{declared:?}");
    }
    let topics: Vec<String> = (0..21).map(|topic| format!(r#""t{topic}":{{}}"#)).collect();
    let many = format!(r#"{{"address":"a:1","topics":{{{}}}}}"#, topics.join(","));
    let reply = api.put(BROKER, &many).await;
    assert_eq!((reply.status, reply.problem().field.as_deref()), (400, Some("topics")));
    assert_eq!(api.log.proposed().len(), entries);
}

#[tokio::test(start_paused = true)]
async fn deep_and_long_input() {
    let api = TestApi::start_with(|config| config.limits.topics_per_read = 100);
    let deep = format!(r#"{{"address":{}"#, "[".repeat(100_000));
    assert_eq!(api.put(BROKER, &deep).await.status, 400);
    let long = "x".repeat(30_000);
    for uri in [
        format!("/v1/routes/{long}"),
        format!("/v1/kv/{long}/K"),
        format!("/v1/topics?{long}=1"),
        format!("/{long}"),
        format!("/v1/routes?topics={}", vec!["t"; 101].join(",")),
    ] {
        let reply = api.get(&uri).await;
        std::assert_matches!(reply.status, 400 | 404, "{reply:?}");
        assert!(reply.text.len() < 2_000, "{} bytes", reply.text.len());
    }
    let value = format!(r#"{{"value":"{}"}}"#, "v".repeat(64 * 1024 + 1));
    let reply = api.put("/v1/kv/N/K", &value).await;
    assert_eq!((reply.status, reply.problem().field.as_deref()), (400, Some("value")));
    let field = format!(r#"{{"address":"a:1","{}":1}}"#, "\\u001b[31m".repeat(1_000));
    let reply = api.put(BROKER, &field).await;
    assert_eq!(reply.status, 400);
    assert!(!reply.text.contains("\\u001b") && reply.text.len() < 2_000, "{reply:?}");
    assert_eq!(api.log.proposed().len(), 0);
}

/// What a request leaves in the log: one debug line, in which nobody can forge another.
#[tokio::test(start_paused = true)]
async fn a_request_is_one_line_however_long_or_odd() {
    let (log, _guard) = listen();
    let api = TestApi::start();
    for request in [
        "GET /v1/topics?consistency=local",
        &format!("{} /{}", "M".repeat(5_000), "x".repeat(5_000)),
        r#"PUT /v1/brokers/C/broker-a/0 {"address":"a\u000aINFO forged"}"#,
    ] {
        api.request(request).send().await;
    }
    let lines = log.lines("signpost_namesrv::http");
    assert_eq!(lines.len(), 3, "{lines:?}");
    assert!(lines[0].contains("method=GET path=\"/v1/topics\""), "{}", lines[0]);
    assert!(lines[0].contains("status=200") && lines[0].contains("elapsed_us="), "{}", lines[0]);
    assert!(lines[1].len() < 1_000 && lines[1].contains("status=404"), "{}", lines[1]);
    assert!(lines[2].contains("status=400"), "{}", lines[2]);
    let forged = log.lines("INFO forged");
    assert!(!forged.iter().any(|line| line.starts_with("INFO forged")), "{forged:?}");
}

const ODD_TOPICS: [&str; 6] = ["shop.orders", "订单", "a/b", "a b", "a,b", "\"quoted\""];

/// RocketMQ's protocol accepts names that cannot be created over HTTP. Whatever is listed can be read and deleted.
#[tokio::test(start_paused = true)]
async fn what_is_listed_can_be_read_and_deleted() {
    let api = TestApi::start();
    api.log.apply(RouteCommand::Register(stock_master("db1.example 订单", &ODD_TOPICS)));
    let listed = api.get("/v1/topics").await.json();
    assert_eq!(listed["topics"].as_array().map(Vec::len), Some(ODD_TOPICS.len()), "{listed}");
    let together = ODD_TOPICS.into_iter().filter(|it| !it.contains(',')).map(encode_name).join(",");
    let routes = api.get(&format!("/v1/routes?topics={together}")).await.json();
    for topic in ODD_TOPICS {
        let route = api.get(&format!("/v1/routes/{}", encode_name(topic))).await;
        assert_eq!(route.status, 200, "{topic}: {route:?}");
        if !topic.contains(',') {
            assert_eq!(routes["routes"][topic], route.json(), "{topic}");
        }
        let uri = format!("/v1/topics/{}", encode_name(topic));
        let changed = api.put(&uri, r#"{"brokers":{"db1.example 订单":{}}}"#).await;
        assert_eq!(changed.status, 400, "nobody makes such a topic over HTTP: {changed:?}");
        assert_eq!(api.delete(&uri).await.status, 200, "{topic}");
    }
    assert_eq!(api.get("/v1/topics").await.json(), json!({"topics":[]}));
    let uri = format!("/v1/brokers/C/{}/0", encode_name("db1.example 订单"));
    assert_eq!(api.delete(&uri).await.status, 200);
    assert_eq!(api.get("/v1/brokers").await.json(), json!({"brokers":[]}));
}
