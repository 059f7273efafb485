//! The console refuses the same callers as the API.

use super::*;
use crate::http::calls;

#[test]
fn each_path_that_shows_anything_names_a_call_of_the_api() {
    let known: Vec<_> =
        calls().iter().map(|(method, path, _)| format!("{method} {path}")).collect();
    for (path, target, call) in PATHS {
        let shows_nothing = matches!(target, Target::Login | Target::Logout | Target::Asset(..));
        assert!(call.map_or(shows_nothing, |call| known.contains(&call.to_owned())), "{path}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_page_and_action_needs_its_role_in_every_mode() {
    let of_admins = ["/console/consumers", "/console/history", "/console/explain"];
    for (mode, anonymous_reads) in
        [("open", false), ("observe", false), ("enforced", true), ("enforced", false)]
    {
        let scene = ConsoleScene::new().await;
        scene.set_mode(mode, anonymous_reads).await;
        let is_enforced = mode == "enforced";
        let (reader, admin) = (scene.log_in("reader").await, scene.log_in("admin").await);
        let by_header = Browser::new().with("authorization", "Bearer reader");
        for path in page_paths() {
            let needs_admin = is_enforced && of_admins.contains(&path);
            let needs_login = needs_admin || (is_enforced && !anonymous_reads);
            for (browser, status) in [
                (&Browser::new(), if needs_login { 303 } else { 200 }),
                (&reader, if needs_admin { 403 } else { 200 }),
                (&by_header, if needs_admin { 403 } else { 200 }),
                (&admin, 200),
            ] {
                let page = scene.get(browser, &url(path, &[("topic", "orders")])).await;
                assert_eq!(page.status, status, "{mode} {anonymous_reads} {path} {:?}", browser.0);
                assert!(status == 200 || !page.text.contains("broker-a"), "{path}");
            }
        }
        let stream = scene.begin(&Browser::new(), "GET /console/changes", "").await;
        assert_eq!(stream.status() == 401, is_enforced && !anonymous_reads, "{mode}");

        let (_, csrf) = &scene.get(&reader, "/").await.hidden_fields()[0];
        let (_, admins_csrf) = &scene.get(&admin, "/").await.hidden_fields()[0];
        for (action, fields) in actions() {
            let anonymous = scene.preview(&Browser::new(), action, fields).await;
            assert!(anonymous.header("location").starts_with(LOGIN), "{action:?}");
            let status = scene.preview(&reader, action, fields).await.status;
            if !is_enforced && !matches!(action, ReleaseAlarm | Transfer) {
                assert_eq!(status, 200, "{mode} {action:?}");
                continue;
            }
            let (mut preview, before) =
                (scene.preview(&admin, action, fields).await, scene.state());
            preview.text = preview.text.replace(admins_csrf, csrf);
            scene.confirm(&reader, action, &preview).await.says(403, &["needs the role admin"]);
            assert_eq!((status, scene.state()), (403, before), "{mode} {action:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_readers_pages_leave_out_what_only_administrators_may_ask_for() {
    let scene = ConsoleScene::new().await;
    scene.set_mode("enforced", true).await;
    let (reader, admin) = (scene.log_in("reader").await, scene.log_in("admin").await);
    for (address, part) in [
        ("/", "Changes in the last hour"),
        ("/console/brokers", "old disk"),
        ("/console/brokers", "drained"),
        ("/console/topic?topic=orders", "old disk"),
    ] {
        scene.get(&admin, address).await.says(200, &[part]);
        let page = scene.get(&reader, address).await;
        assert!(page.status == 200 && !page.text.contains(part), "{address}");
    }
    let refusals = scene.call("GET /v1/access/refusals", json!({})).await;
    assert_eq!(refusals["refusals"], json!([]), "the reader has not asked for these parts");
}
