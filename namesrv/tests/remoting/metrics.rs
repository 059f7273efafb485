//! Metrics and log lines about RocketMQ's protocol.

use signpost_remoting::request as codes;
use signpost_testkit::assert_contains;
use signpost_testkit::logs::listen;
use signpost_testkit::wait::until_true;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::replica::{DEADLINE, Replica, look_up, request};

#[tokio::test]
async fn requests_are_counted_by_name_and_by_their_answers_codes() {
    let replica = Replica::with_master(&["T"]).await;
    for topic in ["T", "T", "nowhere"] {
        replica.ask(look_up(topic)).await;
    }
    for code in [codes::GET_NAMESRV_CONFIG, 4711, 4712] {
        replica.ask(request(code, &[])).await;
    }
    let (status, text) = replica.http("/metrics").await;
    assert_eq!(status, 200, "{text}");
    let parts = [
        r#"remoting_requests_total{request="GET_ROUTEINFO_BY_TOPIC",code="0"} 2"#,
        r#"remoting_requests_total{request="GET_ROUTEINFO_BY_TOPIC",code="17"} 1"#,
        r#"remoting_requests_total{request="GET_NAMESRV_CONFIG",code="0"} 1"#,
        r#"remoting_requests_total{request="other",code="3"} 2"#,
        r#"remoting_wait_seconds_count{request="GET_ROUTEINFO_BY_TOPIC"} 3"#,
        r#"remoting_wait_seconds_bucket{le="4.096",request="GET_ROUTEINFO_BY_TOPIC"} 3"#,
    ];
    assert_contains(&text, &parts);
    let never_waited = r#"remoting_wait_seconds_count{request="GET_NAMESRV_CONFIG"}"#;
    assert!(!text.contains(never_waited), "{text}");
}

#[tokio::test]
async fn a_request_is_one_debug_line_with_its_code_and_peer() {
    let (log, _guard) = listen();
    let replica = Replica::start().await;
    let mut peer = replica.dial().await;
    let address = peer.frames.get_ref().local_addr().expect("connected");
    peer.ask(look_up("nowhere")).await;
    let told = log.lines("code=105");
    let [line] = &told[..] else { panic!("one line for one request: {told:?}") };
    assert_contains(&line, &["DEBUG", "GET_ROUTEINFO_BY_TOPIC", &format!("peer={address}")]);
}

#[tokio::test]
async fn who_sends_what_is_no_frame_is_told_of_and_not_again_and_again() {
    let (log, _guard) = listen();
    let replica =
        Replica::start_with(|config| config.limits.registration_bytes = 1024 * 1024).await;
    for _ in 0..5 {
        let mut peer = replica.dial().await;
        // A frame of three megabytes, as its length says.
        peer.frames.get_mut().write_all(&[0, 0x30, 0, 0, 0, 0, 0, 0]).await.expect("connected");
        assert_eq!(peer.hear().await, None, "cut, and never answered");
    }
    let told = log.lines("cut a connection");
    assert!((1..5).contains(&told.len()), "{told:?}");
    let parts = ["INFO", "peer=127.0.0.1:", "over the limit", "--registration-bytes-max"];
    assert_contains(&told[0], &parts);
}

#[tokio::test]
async fn who_speaks_tls_or_http_is_named_for_it() {
    let (log, _guard) = listen();
    for (start, expected, answered) in [
        (&b"\x16\x03\x01\x02\x00\x01"[..], ["speaks TLS", "tls.enable=false"], &b"\x15\x03"[..]),
        (b"GET / HTTP/1.1\r\n\r\n", ["speaks HTTP", "--http-addr"], b"HTTP/1.1 400 "),
    ] {
        let replica = Replica::start().await;
        let mut stream = replica.dial().await.frames.into_inner();
        stream.write_all(start).await.expect("connected");
        let mut answer = Vec::new();
        let read = timeout(DEADLINE, stream.read_to_end(&mut answer));
        read.await.expect("in time").expect("it is ended, not reset");
        assert!(answer.starts_with(answered), "{}", answer.escape_ascii());
        if answered.starts_with(b"HTTP") {
            let own = &replica.service.status().members[0].http;
            assert_contains(&String::from_utf8(answer).expect("text"), &[own]);
        }
        drop(stream);
        until_true("it is logged", || !log.lines(expected[0]).is_empty()).await;
        let told = log.lines("cut a connection");
        let last = told.last().expect("one line");
        assert_contains(last, &expected);
        assert!(!last.contains("--registration-bytes-max"), "{last}");
    }
}
