//! The consumers of `signpost-mq` and of the command line, with our own brokers.

mod commands;
#[path = "../../examples/orders.rs"]
#[expect(dead_code, reason = "its `main` has a fixed address")]
mod example;
mod failures;

use std::fs;
use std::sync::Arc;

use futures_util::FutureExt as _;
use signpost_mq::{Client, Message, Options, SigningKey};
use signpost_testkit::wait::{PATIENCE, until, until_true};
use tokio_util::sync::CancellationToken;

use crate::support::cluster::{Cluster, Settings};
use crate::support::consumers::program;
use crate::support::security::{Certificates, signing_key};

/// The ttl is long, so that no broker loses its lease on a busy machine.
fn settings() -> Settings {
    Settings::ttl(PATIENCE)
}

async fn run_program(addresses: fn(&Cluster) -> String) {
    let mut cluster = Cluster::start(settings()).await;
    let (_broker, address) = cluster.broker_with("broker-a", &[]).await;
    let mq = program::connect(&addresses(&cluster)).await;
    program::run(&mq, true).await;
    program::follows_a_reset(&mq, &address.to_string()).await;
}

#[tokio::test]
async fn the_program_works_with_the_http_api() {
    run_program(|cluster| cluster.namesrv()).await;
}

#[tokio::test]
async fn the_program_works_with_a_namesrv_addr() {
    run_program(Cluster::namesrv_addr).await;
}

#[tokio::test]
async fn the_example_of_the_manual_works() {
    let (cluster, _broker) = Cluster::with_broker(settings()).await;
    let addresses = cluster.namesrv();
    // The example uses the default deadlines, which a busy machine may miss.
    let order = until("the example succeeds", || example::send_and_receive(&addresses)).await;
    assert_eq!(order, "42 paper clips");
}

#[tokio::test]
async fn the_first_messages_of_a_topic_that_is_created_again_come_once() {
    let (cluster, _broker) = Cluster::with_broker(settings()).await;
    let mq = program::connect(&cluster.namesrv()).await;
    program::topic_with(&mq, "t", &["old"]).await;
    let member = || mq.consumer("g").subscribe("t", "*").commit_interval(PATIENCE).start();
    let mut consumer = member().await.expect("started");
    program::gets(&mut consumer, &["old"]).await;
    program::delete(&mq, "t").await;
    until_true("it is given up", || consumer.queues().iter().all(|of| of.queue.topic != "t")).await;
    program::topic_with(&mq, "t", &["a", "b"]).await;
    program::gets(&mut consumer, &["a"]).await;
    consumer.close().await.expect("closed");
    program::gets(&mut member().await.expect("started"), &["b"]).await;
}

#[tokio::test]
async fn a_handler_that_panics_before_its_future_gets_the_message_again() {
    let (cluster, _broker) = Cluster::with_broker(settings()).await;
    cluster.produce_once("orders --count 1").await;
    let mq = program::connect(&cluster.namesrv()).await;
    let consumer =
        mq.consumer("g").subscribe("orders", "*").ordered().start().await.expect("started");
    let (done, mut tries) = (CancellationToken::new(), 0);
    let running = consumer.run(1, done.clone().cancelled_owned(), move |_| {
        tries += 1;
        if tries == 1 {
            // Unlike `panic!`, this prints nothing.
            std::panic::resume_unwind(Box::new("the first try"));
        }
        done.cancel();
        async { Ok::<_, !>(()) }
    });
    tokio::time::timeout(PATIENCE, running).await.expect("it comes again").expect("closed");
}

#[tokio::test]
async fn handlers_run_side_by_side_up_to_the_limit_and_a_stop_waits_for_them() {
    let (cluster, _broker) = Cluster::with_broker(settings()).await;
    let mq = program::connect(&cluster.namesrv()).await;
    program::topic_with(&mq, "orders", &["order"; 9]).await;
    let member = || mq.consumer("g").subscribe("orders", "*").handover_timeout(PATIENCE).start();
    let [stop, finish] = [(); 2].map(|()| CancellationToken::new());
    let (tell, mut begun) = tokio::sync::watch::channel(0);
    let may_finish = finish.clone();
    let running = member().await.expect("started").run(5, stop.cancelled(), move |_| {
        tell.send_modify(|begun| *begun += 1);
        may_finish.clone().cancelled_owned().map(Ok::<_, !>)
    });
    let stopping = async {
        begun.wait_for(|begun| *begun >= 5).await.expect("it runs");
        stop.cancel();
        // `run` is polled in this task, and sees the stop meanwhile.
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        finish.cancel();
    };
    let both = tokio::time::timeout(PATIENCE * 2, async { tokio::join!(running, stopping) });
    both.await.expect("five run at once").0.expect("closed");
    assert_eq!(*begun.borrow(), 5);
    assert_eq!(program::next(&mut member().await.expect("started")).await.offset(), 5);
}

/// Brokers speak only TLS, and reading routes needs a credential.
#[tokio::test]
async fn tls_works_with_a_token_and_with_a_signing_key() {
    let certificates = Certificates::create().await;
    let mut cluster = Cluster::upgraded(settings().certified(&certificates)).await;
    let urls = cluster.namesrv().replace("http:", "https:");
    let dir = certificates.issue("broker a").await.display().to_string();
    let options = [("tls-dir", &*dir), ("listen-tls", "tls"), ("namesrv", &*urls)];
    let (_broker, address) = cluster.broker_with("a", &options).await;
    let tls = Some(certificates.anonymous());
    let anonymous = Options { name_tls: tls.clone(), broker_tls: tls, ..program::patient() };
    let mq = Client::connect(&urls, anonymous.clone()).await.expect("connected");
    program::create(&mq, "orders", 1, 1).await;

    let plain = Options { broker_tls: None, ..anonymous.clone() };
    let plain = Client::connect(&urls, plain).await.expect("connected");
    let refused = plain.consumer("plain").subscribe("orders", "*").start().await;
    assert!(refused.expect_err("plain text").to_string().contains(&address.to_string()));

    let add = "add a --role broker --brokers */a --certificate-name a.broker.signpost";
    cluster.access(add).await.ok();
    let token = cluster.mint("token", "add by-token --role reader").await;
    let key = cluster.mint("key", "add by-key --role reader --mint signing-key").await;
    cluster.access("mode enforced --anonymous-reads off --force").await.ok();
    let token = Some(fs::read_to_string(token).expect("a token").trim().into());
    let key = signing_key(&key);
    let signing_key = Some(Arc::new(SigningKey::new(key.access_key, key.secret_key.reveal())));
    for (addresses, options) in [
        (urls, Options { token, ..anonymous.clone() }),
        (cluster.namesrv_addr(), Options { signing_key, ..anonymous.clone() }),
    ] {
        let connect = || Client::connect(&addresses, anonymous.clone());
        until("strangers are refused", async || connect().await.err().ok_or("connected")).await;
        let mq = until("it connects", || Client::connect(&addresses, options.clone())).await;
        let message = Message::new("orders", addresses.clone());
        program::producer(&mq).send(&message).await.expect("sent");
        let mut consumer = program::member(&mq, "secured", "orders").await;
        program::gets(&mut consumer, &[&addresses]).await;
        consumer.close().await.expect("closed");
    }
}
