//! Nonsense under the request codes in `CODES` is answered, and does not harm the messages of another topic.

use std::time::Duration;

use signpost_remoting::{Client, ClientOptions};
use signpost_testkit::nonsense::request;
use signpost_testkit::random::seeded;

use crate::support::Stage;

const CODES: [i32; 31] = [
    10, 310, 320, 11, 12, 14, 15, 17, 28, 29, 30, 31, 32, 33, 34, 35, 36, 38, 41, 42, 46, 200, 201,
    202, 203, 204, 207, 208, 215, 300, 351,
];

/// Most of the fields that these requests read.
#[rustfmt::skip]
const FIELDS: [&str; 46] = [
    "a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "producerGroup", "topic",
    "defaultTopic", "defaultTopicQueueNums", "queueId", "sysFlag", "bornTimestamp", "flag",
    "properties", "reconsumeTimes", "consumerGroup", "queueOffset", "maxMsgNums", "commitOffset",
    "suspendTimeoutMillis", "subVersion", "subscription", "expressionType", "maxMsgBytes", "key",
    "maxNum", "beginTimestamp", "endTimestamp", "timestamp", "offset", "clientID", "group",
    "delayLevel", "readQueueNums", "writeQueueNums", "perm", "groupName", "maxReconsumeTimes",
];

const VALUES: [&str; 4] =
    ["%RETRY%g", "SYS_COMMIT_MARK", "DELAY\u{1}99999\u{2}REAL_TOPIC\u{1}T\u{2}", "T"];

const BODIES: [&str; 3] = [
    "{}",
    r#"{"clientID":"c","groupName":"g","consumerGroup":"g","clientId":"c","retryQueueNums":-5,
        "consumerDataSet":[{"groupName":"a b"},{}],"mqSet":[{"topic":"T","queueId":-7}]}"#,
    r#"{"clientID":"c","consumerDataSet":[{"groupName":"g","subscriptionDataSet":[{"topic":"T"}]}]}"#,
];

#[tokio::test]
async fn nonsense_is_answered_and_harms_nobody() {
    let mut random = seeded();
    let stage = Stage::with_messages("Good", 0, &["before"]).await;
    let consumer = stage.member("good", "c", &["Good"]).await;
    let peer = Client::new(ClientOptions::default());
    let address = stage.broker.addr().to_string();
    for number in 0..3_000 {
        let mut request = request(&mut random, &CODES, &FIELDS, &VALUES, &BODIES);
        // A pull that is held would only make the test slow.
        request.ext.insert("suspendTimeoutMillis", "1");
        let (code, fields) = (request.code, request.ext.clone());
        let answer = peer.invoke(&address, request, Duration::from_secs(10)).await;
        let answer = answer.unwrap_or_else(|error| panic!("{number}: {code}, {fields:?}: {error}"));
        assert!(answer.code >= 0 && answer.code != 3, "{code} with {fields:?}: {answer:?}");
    }
    assert_eq!(consumer.pull("Good", 0, 0).await.bodies(), ["before"]);
    drop(peer);
    let stage = stage.restart(&[]).await;
    let consumer = stage.member("good", "c", &["Good"]).await;
    assert_eq!(consumer.pull("Good", 0, 0).await.bodies(), ["before"]);
}
