//! What a request leaves in the log: one debug line, in which nobody can forge another.

use signpost_testkit::logs::listen;

use crate::fixture::TestApi;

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
