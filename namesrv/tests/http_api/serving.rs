//! A real listener: which connections it accepts, which it closes, and how it shuts down.

use std::time::Duration;

use signpost_namesrv::http::{ServeLimits, nodelay, serve};
use signpost_testkit::listen;
use signpost_testkit::wait::until_true;
use signpost_tls::PortSecurity;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::fixture::{BROKER, TestApi};

const DEADLINE: Duration = Duration::from_secs(20);

pub(crate) struct Served {
    pub(crate) api: TestApi,
    pub(crate) address: String,
    stop: CancellationToken,
    task: JoinHandle<()>,
}

async fn serving(limits: ServeLimits) -> Served {
    serving_with(TestApi::start(), PortSecurity::Plain, limits).await
}

pub(crate) async fn serving_api(api: TestApi, security: PortSecurity) -> Served {
    serving_with(api, security, ServeLimits::default()).await
}

async fn serving_with(api: TestApi, security: PortSecurity, limits: ServeLimits) -> Served {
    let (listener, address) = listen().await;
    let stop = CancellationToken::new();
    let serving = serve(nodelay(listener), security, api.router.clone(), limits, stop.clone());
    Served { api, address, stop, task: tokio::spawn(serving) }
}

impl Served {
    pub(crate) async fn dial(&self) -> TcpStream {
        TcpStream::connect(&self.address).await.expect("the listener is open")
    }

    /// A new connection on which this was sent.
    pub(crate) async fn sent(&self, text: &str) -> TcpStream {
        let mut stream = self.dial().await;
        send(&mut stream, text).await;
        stream
    }

    pub(crate) async fn end(self) {
        self.stop.cancel();
        timeout(DEADLINE, self.task).await.expect("it ends").expect("without a panic");
    }
}

pub(crate) async fn send(stream: &mut (impl AsyncWrite + Unpin), text: &str) {
    stream.write_all(text.as_bytes()).await.expect("the connection is open");
}

const GET: &str = "GET /v1/topics HTTP/1.1\r\nhost: x\r\n\r\n";
const PUT: &str = "PUT /v1/kv/N/K HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n\
    signpost-deadline-ms: 60000\r\ncontent-length: 13\r\n\r\n{\"value\":\"v\"}";

/// Reads until the text that has come contains `word`, or the peer closes.
pub(crate) async fn hear(stream: &mut (impl AsyncRead + Unpin), word: &str) -> String {
    let mut text = Vec::with_capacity(4096);
    let reading = async {
        while !String::from_utf8_lossy(&text).contains(word) {
            let Ok(1..) = stream.read_buf(&mut text).await else { break };
        }
    };
    timeout(DEADLINE, reading).await.expect("an answer or an end");
    String::from_utf8_lossy(&text).into_owned()
}

/// Reads to the end of the stream.
pub(crate) async fn hear_all(stream: &mut (impl AsyncRead + Unpin)) -> String {
    hear(stream, "\u{0}never\u{0}").await
}

/// Reads the answer to [`GET`].
async fn is_answered(stream: &mut TcpStream) {
    assert!(hear(stream, "[]}").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn connections_are_kept_alive_and_without_delay() {
    use axum::serve::Listener;
    let (listener, address) = listen().await;
    let mut listener = nodelay(listener);
    let (accepted, _client) = tokio::join!(listener.accept(), TcpStream::connect(address));
    assert!(accepted.0.nodelay().expect("an open socket"));

    let served = serving(ServeLimits::default()).await;
    let mut stream = served.dial().await;
    for _ in 0..3 {
        send(&mut stream, GET).await;
        is_answered(&mut stream).await;
    }
    drop(stream);
    served.end().await;
}

#[tokio::test]
async fn connections_beyond_the_bound_wait_for_a_place() {
    let served = serving(ServeLimits { connections_max: 2, ..ServeLimits::default() }).await;
    let (mut first, mut second) = (served.sent(GET).await, served.sent(GET).await);
    is_answered(&mut first).await;
    is_answered(&mut second).await;
    let mut third = served.sent(GET).await;
    let early = timeout(Duration::from_millis(300), third.read_u8()).await;
    assert!(early.is_err(), "answered although two are served already");
    drop(first);
    is_answered(&mut third).await;
    drop((second, third));
    served.end().await;
}

#[tokio::test]
async fn a_lease_is_renewed_although_no_connection_is_free() {
    let served = serving(ServeLimits { connections_max: 0, ..ServeLimits::default() }).await;
    let epoch = served.api.register("broker-a", &[]).await;
    let body = format!(r#"{{"incarnation":7,"epoch":{epoch}}}"#);
    let headers = format!("content-type: application/json\r\ncontent-length: {}", body.len());
    let request = format!("POST {BROKER}/heartbeat HTTP/1.1\r\nhost: x\r\n{headers}\r\n\r\n{body}");
    let heard = hear_all(&mut served.sent(&request).await).await;
    assert!(heard.starts_with("HTTP/1.1 200") && heard.contains("connection: close"), "{heard}");
    let heard = hear_all(&mut served.sent(&GET.replace("v1/topics", "livez")).await).await;
    assert!(heard.starts_with("HTTP/1.1 200"), "a health check is answered too: {heard}");
    served.end().await;
}

#[tokio::test]
async fn a_head_that_does_not_come_is_not_waited_for() {
    let served = serving(ServeLimits { header_read_ms: 200, ..ServeLimits::default() }).await;
    let begun = Instant::now();
    let mut slow = served.sent("GET /v1/topics HTTP/1.1\r\nhost:").await;
    let heard = hear_all(&mut slow).await;
    assert!(!heard.contains("200 OK"), "{heard}");
    assert!(begun.elapsed() >= Duration::from_millis(150) && begun.elapsed() < DEADLINE / 2);
    // A connection is not idle while its request waits for a change.
    let mut idle = served.sent(&GET.replace("topics", "history?after=0&wait=500ms")).await;
    assert!(hear_all(&mut idle).await.starts_with("HTTP/1.1 200"), "closed after it idled");
    served.end().await;
}

#[tokio::test]
async fn a_body_that_does_not_come_is_not_waited_for() {
    let served = serving(ServeLimits::default()).await;
    let head = "PUT /v1/kv/N/K HTTP/1.1\r\nhost: x\r\ncontent-type: application/json\r\n\
        signpost-deadline-ms: 200\r\ncontent-length: 100\r\n\r\n{";
    let mut slow = served.sent(head).await;
    let heard = hear(&mut slow, "slow-body").await;
    assert!(heard.starts_with("HTTP/1.1 408"), "{heard}");
    drop(slow);
    let mut cut = served.sent(&head.replace("200\r\n", "9000\r\n")).await;
    cut.shutdown().await.expect("half closed");
    let heard = hear_all(&mut cut).await;
    assert!(!heard.contains("200 OK"), "{heard}");
    assert_eq!(served.api.log.proposed().len(), 0);
    drop(cut);
    served.end().await;
}

#[tokio::test]
async fn a_client_that_reads_only_after_its_upload_hears_the_refusal() {
    let (served, body) = (serving(ServeLimits::default()).await, " ".repeat(8 << 20));
    for (kind, status) in [("application/json", "HTTP/1.1 413"), ("text/plain", "HTTP/1.1 415")] {
        let headers = format!("content-type: {kind}\r\ncontent-length: {}", body.len());
        let upload = format!("PUT /v1/kv/N/K HTTP/1.1\r\n{headers}\r\n\r\n{body}");
        let heard = hear_all(&mut served.sent(&upload).await).await;
        assert!(heard.starts_with(status) && heard.contains("connection: close"), "{heard}");
    }
}

#[tokio::test]
async fn garbage_ends_its_connection_and_nothing_else() {
    let served = serving(ServeLimits::default()).await;
    for garbage in [
        "\0\0\0\0\0\0\0\0\r\n\r\n",
        "GET\r\n\r\n",
        "GET / HTTP/9.9\r\n\r\n",
        "GET /\u{1} HTTP/1.1\r\n\r\n",
        "POST / HTTP/1.1\r\ncontent-length: -1\r\n\r\n",
        "POST / HTTP/1.1\r\ncontent-length: 5\r\ncontent-length: 6\r\n\r\n",
        "POST / HTTP/1.1\r\ntransfer-encoding: nonsense\r\n\r\n",
        "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
    ] {
        let mut stream = served.dial().await;
        // The server may close the connection before all has been sent.
        let _ = stream.write_all(garbage.as_bytes()).await;
        let heard = hear_all(&mut stream).await;
        assert!(!heard.contains("HTTP/1.1 2"), "{garbage:.40}: {heard}");
    }
    is_answered(&mut served.sent(GET).await).await;
    served.end().await;
}

#[tokio::test]
async fn a_head_that_is_too_large_is_answered_with_what_to_do() {
    let served = serving(ServeLimits::default()).await;
    let get = |uri: &str, more: &str| format!("GET {uri} HTTP/1.1\r\nhost: x\r\n{more}\r\n");
    let padded = |bytes| get("/v1/topics", &format!("x-padding: {}\r\n", "y".repeat(bytes)));
    let path = |bytes| get(&format!("/v1/routes?topics={}", "t".repeat(bytes)), "");
    let headers = |number| get("/v1/topics", &"a: b\r\n".repeat(number));
    for (request, status, word) in [
        (padded(127 * 1024), "200", "[]}"),
        (padded(129 * 1024), "431", "128 KiB"),
        (padded(190 * 1024), "431", "128 KiB"),
        (padded(2 * 1024 * 1024), "431", "128 KiB"),
        (headers(99), "200", "[]}"),
        (headers(100), "431", "100 headers"),
        (path(60_000), "400", "topics"),
        (path(70_000), "414", "65,534 bytes"),
        ("GET / HTTP/9.9\r\n\r\n".to_owned(), "400", "HTTP/1.1"),
    ] {
        let (mut reading, mut writing) = served.dial().await.into_split();
        // The answer may come, and the connection end, before all has been sent.
        let sending = tokio::spawn(async move {
            writing.write_all(request.as_bytes()).await.ok();
            writing
        });
        let heard = hear(&mut reading, word).await;
        sending.abort();
        assert!(heard.starts_with(&format!("HTTP/1.1 {status}")), "{status}, {word}: {heard}");
        assert!(heard.contains(word), "{status}, {word}: {heard}");
    }
    served.end().await;
}

#[tokio::test]
async fn a_stop_ends_waits_and_closes_idle_connections() {
    let served = serving(ServeLimits::default()).await;
    let mut idle = served.sent(GET).await;
    hear(&mut idle, "[]}").await;
    let index = served.api.log.last_index();
    let wait = format!("GET /v1/routes/A?index={index}&wait=60s HTTP/1.1\r\nhost: x\r\n\r\n");
    let mut waiting = served.sent(&wait).await;
    let begun = Instant::now();
    until_true("the wait begins", || served.api.service.counters().waiters > 0).await;
    served.stop.cancel();
    served.api.service.shutdown().await;
    let heard = hear_all(&mut waiting).await;
    assert!(heard.starts_with("HTTP/1.1 503") && heard.contains("stopping"), "{heard}");
    assert_eq!(hear_all(&mut idle).await, "");
    timeout(DEADLINE, served.task).await.expect("drained").expect("without a panic");
    TcpStream::connect(served.address).await.expect_err("the listener is closed");
    assert!(begun.elapsed() < DEADLINE / 2, "it did not sit the wait out");
}

#[tokio::test]
async fn a_write_that_was_on_its_way_at_a_stop_is_refused_and_not_left_unanswered() {
    let (last_request_ms, drain_ms) = (60_000, 60_000);
    let served = serving(ServeLimits { last_request_ms, drain_ms, ..ServeLimits::default() }).await;
    let mut idle = served.sent(GET).await;
    is_answered(&mut idle).await;
    served.stop.cancel();
    served.api.service.shutdown().await;
    until_true("the listener closes", || std::net::TcpStream::connect(&served.address).is_err())
        .await;
    send(&mut idle, PUT).await;
    let heard = hear_all(&mut idle).await;
    assert!(heard.starts_with("HTTP/1.1 503") && heard.contains("stopping"), "{heard}");
    assert!(heard.contains("connection: close"), "{heard}");
    served.end().await;
}

#[tokio::test]
async fn half_a_head_does_not_delay_a_stop() {
    let served = serving(ServeLimits { drain_ms: 600_000, ..ServeLimits::default() }).await;
    let _unfinished = served.sent("GET /livez HTTP/1.1\r\nho").await;
    // Connections are accepted in order.
    is_answered(&mut served.sent(GET).await).await;
    served.end().await;
}

#[tokio::test]
async fn what_does_not_end_is_cut_after_the_drain() {
    let served = serving(ServeLimits { drain_ms: 200, ..ServeLimits::default() }).await;
    served.api.log.set_proposals(signpost_namesrv::fake_log::Proposals::Hold);
    let mut hung = served.sent(PUT).await;
    until_true("it is proposed", || served.api.log.held() > 0).await;
    served.end().await;
    assert_eq!(hear_all(&mut hung).await, "");
}
