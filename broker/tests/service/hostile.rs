//! Nonsense under every request code is answered, and does not harm the messages of another topic.

use std::time::Duration;

use signpost_remoting::{Client, ClientOptions};
use signpost_testkit::nonsense::{request, served_codes};
use signpost_testkit::random::seeded;

use crate::support::Stage;

/// The fields that requests read, except the broker's name: a wrong one ends a request at once.
const FIELDS: &str = "a b=T c=TBW102 d=4 e f=0 g h i=TAGS\u{1}a\u{2} j k l m producerGroup topic=T defaultTopic=TBW102 \
    defaultTopicQueueNums=4 queueId sysFlag=4 bornTimestamp flag properties= reconsumeTimes consumerGroup=g queueOffset \
    maxMsgNums commitOffset subVersion subscription=* expressionType=TAG maxMsgBytes key maxNum beginTimestamp endTimestamp \
    timestamp offset=0 clientID=c clientId=c group=g delayLevel readQueueNums=4 writeQueueNums=4 perm=6 groupName=g \
    maxReconsumeTimes attributes= boundaryType=LOWER cleanOffset removeOffset srcGroup=g destGroup isForce=true isOrder order \
    msgId originMsgId originTopic=T setZeroIfNotFound statsKey=T statsName=TOPIC_PUT_NUMS topicSysFlag=0 topicList=T batch";

const VALUES: [&str; 4] =
    ["%RETRY%g", "SYS_COMMIT_MARK", "DELAY\u{1}99999\u{2}REAL_TOPIC\u{1}T\u{2}", "T"];

const BODIES: [&str; 3] = [
    "{}",
    r#"{"clientID":"c","groupName":"g","consumerGroup":"g","clientId":"c","retryQueueNums":-5,
        "consumerDataSet":[{"groupName":"a b"},{}],"mqSet":[{"topic":"T","queueId":-7}]}"#,
    r#"{"clientID":"c","groupName":"g","topic":"T","consumerGroup":"g","clientId":"c",
        "consumerDataSet":[{"groupName":"g","subscriptionDataSet":[{"topic":"T"}]}]}"#,
];

#[tokio::test]
async fn nonsense_is_answered_and_harms_nobody() {
    let mut random = seeded();
    let stage = Stage::with_messages("Good", 0, &["before"]).await;
    let consumer = stage.member("good", "c", &["Good"]).await;
    let peer = Client::new(ClientOptions::default());
    let address = stage.broker.addr().to_string();
    let ask = async |request| peer.invoke(&address, request, Duration::from_secs(10)).await;
    let codes = served_codes(async |request| ask(request).await.expect("an answer")).await;
    assert!(codes.len() >= 50, "{codes:?}");
    for number in 0..3_000 {
        let mut request = request(&mut random, &codes, FIELDS, &VALUES, &BODIES);
        // A pull that is held would only make the test slow.
        request.ext.insert("suspendTimeoutMillis", "1");
        let (code, fields) = (request.code, request.ext.clone());
        let answer = ask(request).await;
        let answer = answer.unwrap_or_else(|error| panic!("{number}: {code}, {fields:?}: {error}"));
        let remark = answer.remark.unwrap_or_default();
        assert!(!remark.contains("panic"), "{code} with {fields:?}: {remark}");
    }
    assert_eq!(consumer.pull("Good", 0, 0).await.bodies(), ["before"]);
    drop(peer);
    let stage = stage.restart(&[]).await;
    let consumer = stage.member("good", "c", &["Good"]).await;
    assert_eq!(consumer.pull("Good", 0, 0).await.bodies(), ["before"]);
}
