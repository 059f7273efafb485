//! Old messages and a full disk, as clients see them.

use signpost_remoting::response;

use crate::support::{Stage, soon};

#[tokio::test]
async fn a_pull_of_what_has_gone_is_told_where_to_go_on() {
    let stage = Stage::start(&[]).await;
    stage.producer().store("T", 0, &[&*"x".repeat(10_000); 40]).await;
    // What is older than a moment goes; a broker looks when it starts, and then every ten seconds.
    let stage = stage.restart(&["--delay-levels=1ms", "--retention=2ms"]).await;
    let consumer = stage.consumer(&["T"]).await;
    let pull = || consumer.pull("T", 0, 0);
    soon("something has gone", async || pull().await.code == response::PULL_OFFSET_MOVED).await;
    let pulled = pull().await;
    assert_eq!(pulled.remark, "OFFSET_TOO_SMALL");
    assert!(pulled.min > 0 && pulled.next == pulled.min && pulled.max == 40);
    let rest = consumer.pull("T", 0, pulled.next).await;
    assert_eq!((rest.code, rest.messages[0].queue_offset), (0, pulled.min));
    let minimum = consumer.call(31, &[("topic", "T"), ("queueId", "0")]).await;
    assert!(minimum.ext.get("offset").unwrap().parse::<i64>().unwrap() > 0);
}

#[tokio::test]
async fn a_disk_above_its_mark_refuses_sends_and_serves_pulls() {
    let stage = Stage::start(&[]).await;
    stage.producer().store("T", 1, &["hello"]).await;
    // Every disk is used a little.
    let stage = stage.restart(&["--disk-clean-above=0", "--disk-refuse-above=0"]).await;
    let send = async |stage: &Stage| stage.producer().send("T", 1, "hello").await;
    soon("refused", async || send(&stage).await.code == response::SERVICE_NOT_AVAILABLE).await;
    let said = send(&stage).await.remark.unwrap();
    assert!(said.contains("of the broker's disk are used"), "{said}");
    let consumer = stage.consumer(&["T"]).await;
    assert_eq!(consumer.pull("T", 1, 0).await.code, 0, "the segment that is written stays");
    let stage = stage.restart(&[]).await;
    soon("taken again", async || send(&stage).await.code == 0).await;
}
