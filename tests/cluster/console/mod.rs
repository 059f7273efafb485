//! The console in a real browser, at a follower of a running cluster. Roles, guards and sizes are tested without a
//! browser, in `namesrv/src/http/console/tests`.
//!
//! This is one test, which runs alone: a browser takes seconds to start, and would slow other tests down.

mod browser;

use std::net::SocketAddr;
use std::time::Duration;

use serde_json::json;
use signpost_remoting::{Client, request};
use signpost_testkit::needs::{Need, skipped};
use signpost_testkit::stock_broker::Stock;
use signpost_testkit::wait::{throughout, until};

use self::browser::{Browser, ENTER};
use crate::support::calls::{client, messages, offset_request};
use crate::support::cluster::{Cluster, Settings};
use crate::support::group::insist;

const ODD_BROKER: &str = r#""><xss>'&amp;"#;
const ODD_TOPIC: &str = "</title><img src=x onerror=alert(1)>+ü/../?#";
const ODD_GROUP: &str = "%g|_-";

struct Scene {
    browser: Browser,
    cluster: Cluster,
    /// The replica whose console is open. It begins as a follower.
    at: u64,
    broker_a: SocketAddr,
    /// Sends the requests of the stock broker with the odd name, and those of a consumer.
    client: Client,
}

#[tokio::test]
async fn an_operator_sees_and_changes_everything_in_a_browser() {
    if skipped(&[Need::Browser]) {
        return;
    }
    // An election would lose the alarm, and fail an action. Warnings that a busy machine causes do not matter here.
    let settings = Settings::default().option("lease-ttl", "600s");
    let settings = settings.option("election-timeout", "3s..4s").allow(" WARN ");
    let mut cluster = Cluster::start_alone(settings).await;
    let browser = Browser::start(&cluster.directory("browser")).await;
    cluster.finish_upgrade().await;
    let (_a, broker_a) = cluster.broker_with("broker-a", &[]).await;
    let _b = cluster.registered_broker("broker-b").await;
    let at = cluster.follower().await;
    let scene = Scene { browser, cluster, at, broker_a, client: client() };

    scene.logs_in_and_creates_a_topic_by_keyboard().await;
    scene.sees_changes_arrive().await;
    scene.sees_the_lag_and_changes_the_topic().await;
    scene.drains_a_broker_and_ends_that().await;
    scene.deletes_a_topic_and_finds_out_who_did().await;
    scene.releases_an_alarm().await;
    scene.transfers_the_leadership_and_sees_a_replica_die().await;
    scene.reads_in_the_dark_and_without_script().await;
    scene.browser.quit().await;
}

impl Scene {
    async fn open(&self, path: &str) {
        self.browser.open(&format!("http://{}{path}", self.cluster.http(self.at))).await;
    }

    /// Registers the broker with the odd name. Replicas do not call it, because its address is no IP address.
    async fn register_odd(&self, cluster: &str, broker_id: u64) {
        // A first registration of one topic is refused, and a deleted one does not count.
        let mut stock = Stock::new(ODD_BROKER, &[ODD_TOPIC, "one", "two"]).with_id(broker_id);
        (stock.header.cluster_name, stock.header.ha_server_addr) = (cluster.into(), String::new());
        let registration = stock.at(&format!("<xss>{broker_id}:10911")).registration();
        insist(&self.client, self.cluster.remoting(self.at), registration).await;
    }

    async fn route(&self, topic: &str) -> serde_json::Value {
        self.cluster.read(self.at, &format!("/v1/routes/{topic}")).await.ok().json()
    }

    async fn logs_in_and_creates_a_topic_by_keyboard(&self) {
        let browser = &self.browser;
        self.open("/").await;
        browser.shows(&["Healthy", "3 of 3", "Live"]).await;
        browser.tab_to("Topics", ENTER).await;
        browser.shows(&["Create a topic"]).await;
        browser.tab_to("Skip to the content", ENTER).await;
        browser.tab_to("Create a topic", ENTER).await;
        browser.inspect("login", &["admin-token"]).await;
        browser.tab_to("Token", &format!("{}{ENTER}", self.cluster.token(self.at))).await;
        browser.inspect("topic-form", &["Create or change a topic", "Log out"]).await;
        assert_eq!(browser.run("return document.cookie", json!([])).await, Ok(json!("")));
        browser.tab_to("Topic", "orders").await;
        browser.tab_to("Queues to write", "2").await;
        browser.tab_to("Queues to read", &format!("2{ENTER}")).await;
        browser.inspect("topic-preview", &["orders will be created on 2 brokers"]).await;
        assert_eq!(self.cluster.read(self.at, "/v1/routes/orders").await.status, 404);
        browser.tab_to("Apply", ENTER).await;
        browser.inspect("topic", &["orders is saved", "send to broker-a, broker-b"]).await;
        assert_eq!(self.route("orders").await["queueDatas"][1]["writeQueueNums"], 2);
    }

    async fn sees_changes_arrive(&self) {
        let browser = &self.browser;
        self.open("/console/topics").await;
        browser.tab_to("Part of the name", "ORD").await;
        self.register_odd("<xss>", 0).await;
        browser.inspect("topics", &[ODD_TOPIC, ODD_BROKER, "Live"]).await;
        // The refresh has kept the focus and the typed text.
        browser.press(&format!("ERS{ENTER}")).await;
        browser.shows(&["orders broker-a, broker-b", " 1 topic", "Live"]).await;
        browser.click("Pause").await;
        self.cluster.signpost("topic create orders-2 --brokers broker-b").await.ok();
        let stays = async || assert!(!browser.text().await.expect("a page").contains("orders-2"));
        throughout(Duration::from_secs(1), stays).await;
        browser.click("Resume").await;
        browser.shows(&["orders-2"]).await;
        browser.tab_to("orders-2", "").await;
        self.cluster.signpost("topic create orders-1 --brokers broker-b").await.ok();
        browser.shows(&["orders-1"]).await;
        assert_eq!(browser.focused().await, "orders-2", "the focus has moved with its row");
    }

    async fn sees_the_lag_and_changes_the_topic(&self) {
        let browser = &self.browser;
        self.cluster.produce_once("orders --count 20 --concurrency 1").await;
        let read = |queue| messages(&self.client, self.broker_a, "orders", queue);
        let stored = async |queue| until("it is read", || read(queue)).await.len();
        let behind = stored(0).await + stored(1).await - 1;
        let commit = offset_request(request::UPDATE_CONSUMER_OFFSET, ODD_GROUP, "orders", "1");
        insist(&self.client, self.broker_a, commit).await;
        browser.click("Consumers").await;
        let row = format!("{ODD_GROUP} {behind} orders broker-a");
        browser.inspect("consumers", &[&row, "has a host name"]).await;

        browser.click("orders").await;
        browser.click("Change").await;
        browser.shows(&["Create or change a topic"]).await;
        browser.tab_to("Queues to write", &format!("8{ENTER}")).await;
        browser.shows(&["2 to write, 2 to read", "8 to write, 8 to read"]).await;
        browser.click("Apply").await;
        browser.shows(&["orders is saved"]).await;
        assert_eq!(self.route("orders").await["queueDatas"][0]["readQueueNums"], 8);
    }

    async fn drains_a_broker_and_ends_that(&self) {
        let browser = &self.browser;
        browser.click("Brokers").await;
        browser.click("Drain broker-a").await;
        browser.shows(&["Drain a broker"]).await;
        browser.tab_to("Reason", &format!("a <xss> disk{ENTER}")).await;
        browser.inspect("drain", &["For 1 h producers will send nothing to broker-a"]).await;
        browser.click("Drain it").await;
        let drained = ["broker-a is drained", "a <xss> disk", ODD_BROKER, "s / 10 min"];
        browser.inspect("brokers", &drained).await;
        assert_eq!(self.route("orders").await["queueDatas"][0]["perm"], 4);
        browser.click("End drain broker-a").await;
        browser.inspect("end-drain", &["Producers will send to broker-a again"]).await;
        browser.click("End the drain").await;
        browser.shows(&["broker-a is not drained any more"]).await;
        assert_eq!(self.route("orders").await["queueDatas"][0]["perm"], 6);
    }

    async fn deletes_a_topic_and_finds_out_who_did(&self) {
        let browser = &self.browser;
        browser.click("Topics").await;
        browser.click(ODD_TOPIC).await;
        browser.inspect("odd-topic", &[&format!("Topic {ODD_TOPIC}"), "<xss>0:10911"]).await;
        browser.click("Delete").await;
        browser.inspect("delete", &["will lose its route", "cannot be undone"]).await;
        browser.click("Delete the topic").await;
        let pending = format!("Not yet on {ODD_BROKER}");
        browser.shows(&[&format!("{ODD_TOPIC} is deleted"), &pending]).await;
        let at = self.at;
        let by = format!("the operator of replica {at} from 127.0.0.1 POST /console/delete-topic");
        browser.click("History").await;
        browser.inspect("history", &[&format!("{ODD_TOPIC} deleted"), &by]).await;
        browser.click("Explain").await;
        browser.shows(&["Explain a topic"]).await;
        browser.tab_to("Topic", &format!("{ODD_TOPIC} {ENTER}")).await;
        browser.inspect("explain", &["It has no route", "it was deleted", &by]).await;
    }

    async fn releases_an_alarm(&self) {
        let browser = &self.browser;
        browser.click("Alarms").await;
        browser.shows(&["No alarm is raised"]).await;
        self.register_odd("another", 1).await;
        browser.inspect("alarms", &["broker-name-in-two-clusters"]).await;
        browser.click("Release broker-name-in-two-clusters").await;
        browser.inspect("release", &["will end"]).await;
        browser.click("Release the alarm").await;
        browser.shows(&["is released", "No alarm is raised"]).await;
    }

    async fn transfers_the_leadership_and_sees_a_replica_die(&self) {
        let browser = &self.browser;
        browser.click("Cluster").await;
        let healthy = ["Healthy", "leader", "equal", "iB", "Changes in the last hour"];
        browser.inspect("cluster", &healthy).await;
        browser.click(&format!("Make leader {}", self.at)).await;
        browser.inspect("transfer", &[&format!("Replica {} will lead instead", self.at)]).await;
        browser.click("Transfer it").await;
        browser.shows(&["has taken over", &format!("Replica {} leads", self.at)]).await;
        let victim = self.cluster.others(self.at)[0];
        self.cluster.kill(victim);
        let silent = format!("Replica {victim} does not answer");
        browser.inspect("replica-down", &["Needs attention", &silent, "2 of 3"]).await;
    }

    async fn reads_in_the_dark_and_without_script(&self) {
        let browser = &self.browser;
        for (theme, colour) in [("dark", "rgb(20, 23, 27)"), ("light", "rgb(255, 255, 255)")] {
            browser.set_theme(theme).await;
            let script = "return getComputedStyle(document.body).backgroundColor";
            assert_eq!(browser.run(script, json!([])).await, Ok(json!(colour)));
        }
        browser.click("Log out").await;
        browser.shows(&["Log in"]).await;
        browser.devtools("Emulation.setScriptExecutionDisabled", json!({"value": true})).await;
        self.open("/console/brokers").await;
        browser.inspect("no-script", &["broker-a", "broker-b", "Log in"]).await;
        assert!(!browser.text().await.expect("a page").contains("Pause"));
    }
}
