//! Headless Chromium, driven through ChromeDriver by the WebDriver protocol.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use serde_json::{Value, json};
use signpost_local::http::{self, Request};
use signpost_testkit::wait::{until, until_seen};

use crate::support::process::Process;

/// WebDriver's codes of keys.
pub(super) const TAB: &str = "\u{e004}";
pub(super) const ENTER: &str = "\u{e007}";

/// Names a directory. If it is set, each page that a test inspects is saved there as pictures.
const SCREENSHOTS: &str = "SIGNPOST_SCREENSHOTS";
/// A browser can take long to start on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);
/// The key under which WebDriver names an element.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// A script that lists the faults that no page may have.
const FAULTS: &str = r#"
    const all = (selector) => [...document.querySelectorAll(selector)];
    const root = document.documentElement;
    return [
        ...all("xss, main script, main img").map((it) => `a name has become markup: ${it.outerHTML}`),
        ...all("input:not([type=hidden]), select, textarea").filter((it) => !it.labels.length)
            .map((it) => `no label: ${it.outerHTML}`),
        ...all("a, button, th").filter((it) => !it.textContent.trim()).map((it) => `no text: ${it.outerHTML}`),
        ...all("svg:not([aria-hidden], [aria-label]), img:not([alt])").map((it) => `no description: ${it.outerHTML}`),
        ...(all("h1").length === 1 ? [] : ["not one heading"]),
        ...(root.scrollWidth > root.clientWidth ? [`${root.scrollWidth} px wide`] : []),
    ];"#;

pub(super) struct Browser {
    address: String,
    session: String,
    _driver: Process,
}

impl Browser {
    /// Starts a browser that keeps its files in `dir`.
    pub(super) async fn start(dir: &Path) -> Self {
        let mut command = Command::new("chromedriver");
        command.arg("--port=0").env("HOME", dir).env("TMPDIR", dir);
        let mut driver = Process::start("chromedriver", command, &dir.join("chromedriver.log"));
        driver.says("started successfully").await;
        let port = until("it names its port", || async {
            let log = driver.log();
            let port =
                log.split("successfully on port ").nth(1).and_then(|rest| rest.split_once('.'));
            port.map(|(port, _)| port.to_owned()).ok_or(log.clone())
        });
        let address = format!("127.0.0.1:{}", port.await);
        let profile = format!("--user-data-dir={}", dir.join("profile").display());
        let mut args = vec![
            "--headless",
            "--disable-gpu",
            "--disable-dev-shm-usage",
            "--no-first-run",
            &profile,
            // With a pipe the browser ends when its driver is killed.
            "--remote-debugging-pipe",
            // It calls nothing but the replicas.
            "--disable-quic",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        ];
        // Chromium does not start as root with its sandbox.
        args.extend(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
        let options =
            json!({"goog:chromeOptions": {"args": args}, "goog:loggingPrefs": {"browser": "ALL"}});
        let mut browser = Self { address, session: String::new(), _driver: driver };
        let started = browser.must("", json!({"capabilities": {"alwaysMatch": options}})).await;
        browser.session = format!("/{}", started["sessionId"].as_str().expect("a session"));
        browser
    }

    async fn send(&self, method: Method, path: &str, body: Option<Value>) -> Result<Value, String> {
        let request = Request::new(method, format!("/session{}{path}", self.session), body);
        let answer = http::send(&self.address, &request, TIMEOUT).await?;
        if answer.status == 200 { Ok(answer.json()["value"].take()) } else { Err(answer.text()) }
    }

    async fn must(&self, path: &str, body: Value) -> Value {
        let answer = self.send(Method::POST, path, Some(body)).await;
        answer.unwrap_or_else(|error| panic!("{path}: {error}"))
    }

    /// Runs a script in the page. That fails while another page is being loaded.
    pub(super) async fn run(&self, script: &str, args: Value) -> Result<Value, String> {
        self.send(Method::POST, "/execute/sync", Some(json!({"script": script, "args": args})))
            .await
    }

    /// Sends a command of Chromium's own protocol.
    pub(super) async fn devtools(&self, command: &str, params: Value) -> Value {
        self.must("/goog/cdp/execute", json!({"cmd": command, "params": params})).await
    }

    pub(super) async fn open(&self, url: &str) {
        self.must("/url", json!({"url": url})).await;
    }

    /// The text of the page, once it is loaded. White space is reduced to single blanks.
    pub(super) async fn text(&self) -> Result<String, String> {
        let script = "return document.readyState === 'complete' ? document.body.innerText : null";
        let text = self.run(script, json!([])).await?;
        Ok(text.as_str().ok_or("it is loading")?.split_whitespace().collect::<Vec<_>>().join(" "))
    }

    /// Waits until the page says all this.
    pub(super) async fn shows(&self, expected: &[&str]) {
        let has_all = |text: &String| expected.iter().all(|one| text.contains(one));
        until_seen(&format!("the page shows {expected:?}"), || self.text(), has_all).await;
    }

    /// Clicks the link or button with this text, as soon as there is one.
    pub(super) async fn click(&self, text: &str) {
        let script = "return [...document.querySelectorAll('a, button')].find((it) => it.textContent === arguments[0])";
        until(&format!("{text} is clicked"), || async {
            let found = self.run(script, json!([text])).await?;
            let element = found[ELEMENT].as_str().ok_or("it is not there")?;
            self.send(Method::POST, &format!("/element/{element}/click"), Some(json!({}))).await
        })
        .await;
    }

    /// Presses these keys, one after the other.
    pub(super) async fn press(&self, keys: &str) {
        let stroke =
            |key: char| ["keyDown", "keyUp"].map(|kind| json!({"type": kind, "value": key}));
        let strokes: Vec<Value> = keys.chars().flat_map(stroke).collect();
        let keyboard = json!({"type": "key", "id": "keys", "actions": strokes});
        self.must("/actions", json!({"actions": [keyboard]})).await;
    }

    /// The text or the label of what has the focus.
    pub(super) async fn focused(&self) -> String {
        let script = "const it = document.activeElement; return (it.labels?.[0] ?? it).firstChild?.textContent ?? ''";
        let text = self.run(script, json!([])).await.expect("a page");
        text.as_str().unwrap_or_default().to_owned()
    }

    /// Presses the tab key until the link, button or field with this text has the focus, and then these keys.
    pub(super) async fn tab_to(&self, text: &str, keys: &str) {
        for _ in 0..60 {
            if self.focused().await == text {
                return self.press(keys).await;
            }
            self.press(TAB).await;
        }
        panic!("the keyboard does not reach {text}: {:?}", self.text().await);
    }

    /// Waits until the page says all this. Then checks it at phone and desktop screen sizes, and checks that the browser
    /// has complained of nothing so far.
    pub(super) async fn inspect(&self, name: &str, expected: &[&str]) {
        self.shows(expected).await;
        for (width, height) in [(360, 780), (1280, 800)] {
            let screen =
                json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
            self.devtools("Emulation.setDeviceMetricsOverride", screen).await;
            assert_eq!(self.run(FAULTS, json!([])).await, Ok(json!([])), "{name} at {width} px");
            let Some(dir) = std::env::var_os(SCREENSHOTS).map(PathBuf::from) else { continue };
            for theme in ["dark", "light"] {
                self.set_theme(theme).await;
                let picture = self.devtools("Page.captureScreenshot", json!({})).await;
                let bytes = STANDARD.decode(picture["data"].as_str().expect("a picture"));
                let file = dir.join(format!("{name}-{width}-{theme}.png"));
                std::fs::write(file, bytes.expect("Base64")).expect(SCREENSHOTS);
            }
        }
        let log = self.must("/se/log", json!({"type": "browser"})).await;
        let is_complaint = |line: &&Value| line["level"] == "SEVERE" || line["level"] == "WARNING";
        let complaints: Vec<_> =
            log.as_array().expect("lines").iter().filter(is_complaint).collect();
        assert!(complaints.is_empty(), "{name}: {complaints:#?}");
    }

    /// Emulates a system that prefers `light` or `dark` pages.
    pub(super) async fn set_theme(&self, theme: &str) {
        let features = json!({"features": [{"name": "prefers-color-scheme", "value": theme}]});
        self.devtools("Emulation.setEmulatedMedia", features).await;
    }

    /// Closes the browser, so that its files can be removed.
    pub(super) async fn quit(self) {
        self.send(Method::DELETE, "", None).await.expect("it closes");
    }
}
