//! Logins, and what keeps other sites out. The mode is `open`, in which the API would refuse little.

use std::time::Duration;

use super::super::logins::{LOGIN_LASTS, LOGINS_OF_TOKEN_MAX};
use super::super::{CHANGES, LOGOUT, STREAMS_MAX};
use super::*;

async fn is_logged_in(scene: &ConsoleScene, browser: &Browser) -> bool {
    scene.get(browser, "/console/alarms").await.text.contains("Log out")
}

#[tokio::test(start_paused = true)]
async fn each_action_needs_the_login_its_token_and_our_host_and_origin() {
    for (action, fields) in actions() {
        let scene = ConsoleScene::new().await;
        let (own, other) = (scene.log_in(TOKEN).await, scene.log_in(TOKEN).await);
        let (preview, before) = (scene.preview(&own, action, fields).await, scene.state());
        let rebound =
            own.with("host", "evil.example:8876").with("origin", "http://evil.example:8876");
        let by_header = Browser::new().with("authorization", &format!("Bearer {TOKEN}"));
        for (browser, status, why) in [
            (Browser::new(), 401, "not logged in"),
            (by_header, 401, "not logged in"),
            (own.with("cookie", &format!("signpost-1={TOKEN}")), 401, "not logged in"),
            (other, 403, "another login"),
            (own.with("origin", ""), 403, "Origin"),
            (own.with("origin", "null"), 403, "Origin"),
            (own.with("origin", "http://127.0.0.1:8877"), 403, "Origin"),
            (own.with("origin", "https://evil.example"), 403, "Origin"),
            (own.with("host", ""), 403, "--console-hosts"),
            (rebound, 403, "--console-hosts"),
        ] {
            scene.confirm(&browser, action, &preview).await.says(status, &[why]);
        }
        let all = preview.hidden_fields();
        let all: Vec<_> = all.iter().map(|(name, value)| (&**name, &**value)).collect();
        let without: Vec<_> = all.iter().copied().filter(|(name, _)| *name != "csrf").collect();
        scene.post(&own, action.path(), &without).await.says(403, &["another login"]);
        assert_eq!(scene.get(&own, &url(action.path(), &all)).await.status, 200);
        assert_eq!(scene.state(), before, "{action:?}");
        assert_eq!(scene.confirm(&own, action, &preview).await.status, 303, "{action:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn forms_are_bounded() {
    let scene = ConsoleScene::new().await;
    let (long, names) = ("x".repeat(40_000), Vec::from_iter((0..33).map(|n| n.to_string())));
    let many = Vec::from_iter(names.iter().map(|name| (&**name, "")));
    for form in [&[("next", &*long)][..], &[("token", &long[..5_000])], &many] {
        assert_eq!(scene.post(&Browser::new(), LOGIN, form).await.status, 413);
    }
}

#[tokio::test(start_paused = true)]
async fn a_login_is_a_strict_cookie_and_leads_only_to_our_own_pages() {
    let scene = ConsoleScene::new().await;
    let log_in = async |browser: &Browser, token: &str, next: &str| {
        scene.post(browser, LOGIN, &[("token", token), ("next", next)]).await
    };
    let plain = log_in(&Browser::new(), &format!(" {TOKEN}\n"), "/console/topics?q=a").await;
    let cookie = plain.header("set-cookie");
    assert!(cookie.ends_with("; HttpOnly; SameSite=Strict") && !cookie.contains(TOKEN), "{cookie}");
    assert_eq!(plain.header("location"), "/console/topics?q=a");
    let proxied =
        Browser::new().with("host", "balancer.example").with("origin", "https://balancer.example");
    let secure = log_in(&proxied, TOKEN, "").await;
    let cookie = secure.header("set-cookie");
    assert!(cookie.starts_with("__Host-") && cookie.ends_with("; Secure"), "{cookie}");
    let proxied = proxied.with("cookie", cookie.split(';').next().expect("one"));
    assert!(is_logged_in(&scene, &proxied).await);
    for next in [
        "https://evil.example",
        "//evil.example",
        "/\\evil.example",
        "/?\r\nx: y",
        "/v1/backup",
        LOGOUT,
    ] {
        assert_eq!(log_in(&Browser::new(), TOKEN, next).await.header("location"), "/", "{next}");
    }
    for (host, status) in [
        ("localhost:1", 303),
        ("[::1]:8876", 303),
        ("HTTP-2:8876", 303),
        ("localhost.evil.example", 403),
        ("127.0.0.1.evil.example", 403),
        ("evil.example@127.0.0.1", 403),
    ] {
        let browser = Browser::new().with("host", host).with("origin", &format!("http://{host}"));
        assert_eq!(log_in(&browser, TOKEN, "").await.status, status, "{host}");
    }
    let foreign = log_in(&Browser::new().with("origin", "http://evil.example"), TOKEN, "").await;
    let wrong = log_in(&Browser::new(), "a-wrong-token", "").await;
    assert_eq!((foreign.status, foreign.header("set-cookie")), (403, ""));
    assert_eq!((wrong.status, wrong.header("set-cookie")), (401, ""));
    assert!(!wrong.text.contains("a-wrong-token"));
}

#[tokio::test(start_paused = true)]
async fn a_login_ends_by_logout_revocation_age_and_number() {
    let scene = ConsoleScene::new().await;
    let (leaving, revoked) = (scene.log_in("admin").await, scene.log_in("admin").await);
    assert_eq!(scene.post(&leaving, LOGOUT, &[]).await.status, 403);
    let (_, csrf) = &scene.get(&leaving, "/").await.hidden_fields()[0];
    assert_eq!(scene.post(&leaving, LOGOUT, &[("csrf", csrf)]).await.status, 303);
    assert!(!is_logged_in(&scene, &leaving).await && is_logged_in(&scene, &revoked).await);

    let preview = scene.preview(&revoked, DeleteTopic, &[("topic", "orders")]).await;
    let stream = scene.begin(&revoked, &format!("GET {CHANGES}"), "").await;
    scene.call("DELETE /v1/access/credentials/admin", json!({})).await;
    let ended = tokio::time::timeout(Duration::from_secs(5), stream.into_body().collect()).await;
    assert!(ended.is_ok(), "its stream ends, too");
    scene.confirm(&revoked, DeleteTopic, &preview).await.says(401, &["not logged in"]);

    let (operator, oldest) = (scene.log_in(TOKEN).await, scene.log_in("reader").await);
    tokio::time::advance(Duration::from_secs(1)).await;
    for _ in 0..LOGINS_OF_TOKEN_MAX {
        assert!(is_logged_in(&scene, &oldest).await);
        scene.log_in("reader").await;
    }
    assert!(!is_logged_in(&scene, &oldest).await && is_logged_in(&scene, &operator).await);
    tokio::time::advance(LOGIN_LASTS).await;
    assert!(!is_logged_in(&scene, &operator).await);
}

#[tokio::test(start_paused = true)]
async fn the_api_takes_no_cookie_and_its_clients_find_nothing_at_the_root() {
    let scene = ConsoleScene::new().await;
    let operator = scene.log_in(TOKEN).await;
    assert_eq!(scene.get(&operator, "/v1/access").await.status, 401);
    let nothing = scene.get(&Browser::new(), "/nothing").await;
    for (method, accept) in [("GET", ""), ("GET", "application/json"), ("POST", "text/html")] {
        let client = Browser::new().with("accept", accept);
        let root = scene.send(&client, &format!("{method} /"), "").await;
        assert_eq!((root.status, &root.text), (404, &nothing.text), "{method} {accept}");
    }
    assert_eq!(scene.get(&Browser::new().with("accept", "*/*"), "/").await.status, 200);
    let deleted = scene.send(&operator, "DELETE /console/topics", "").await;
    assert_eq!((deleted.status, deleted.header("allow")), (405, "GET,HEAD"));
}

#[tokio::test(start_paused = true)]
async fn every_answer_has_the_policy() {
    let scene = ConsoleScene::new().await;
    for path in super::super::paths().filter(|path| *path != LOGOUT) {
        let answer = scene.begin(&Browser::new(), &format!("GET {path}"), "").await;
        let policy = answer.headers()["content-security-policy"].to_str().expect("ASCII");
        assert!(policy.starts_with("default-src 'none'") && !policy.contains("unsafe"), "{path}");
        assert!(policy.contains("frame-ancestors 'none'"), "{path}");
        assert_eq!(answer.headers()["cache-control"], "no-store", "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn streams_tell_of_changes_are_bounded_and_end_with_the_replica() {
    let scene = ConsoleScene::new().await;
    let open = async || scene.begin(&Browser::new(), &format!("GET {CHANGES}"), "").await;
    assert_eq!(open().await.headers()["x-accel-buffering"], "no");
    let mut stream = open().await.into_body();
    let mut next =
        async || Some(stream.frame().await?.expect("a frame").into_data().expect("data"));
    for (writes, after_ms) in [(0, 0), (5, 500), (0, 3_000)] {
        let begun = tokio::time::Instant::now();
        (0..writes).for_each(|_| _ = scene.log.append_blank());
        assert_eq!(next().await, Some(format!("data: {}\n\n", scene.log.last_index()).into()));
        assert_eq!(begun.elapsed().as_millis(), after_ms);
    }
    let mut others = futures_util::future::join_all((1..STREAMS_MAX).map(|_| open())).await;
    assert_eq!(open().await.status(), 429);
    others.pop();
    assert_eq!(open().await.status(), 200);
    scene.service.shutdown().await;
    assert_eq!(next().await, None);
}
