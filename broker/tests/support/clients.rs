//! A test client that sends raw requests of RocketMQ's protocol.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_broker::Broker;
use signpost_remoting::body::heartbeat::{ConsumerData, Heartbeat, Subscription};
use signpost_remoting::body::{LockBatch, QueueRef};
use signpost_remoting::message::{StoredMessage, batch, properties};
use signpost_remoting::pull::{PullHeader, PullResponse, sys_flag};
use signpost_remoting::send::{SendHeader, SendResponse};
use signpost_remoting::{
    Client, ClientOptions, Connection, InvokeError, RemotingCommand, Reply, response,
};
use signpost_testkit::requests::{self, send, send_header};

use super::soon;

/// The header of a message with a flag and with the properties that a stock producer sets.
pub fn header(topic: &str, queue_id: i32) -> SendHeader {
    let mut text = String::new();
    properties::append(&mut text, properties::UNIQ_KEY, "ID1");
    properties::append(&mut text, properties::WAIT, "true");
    properties::append(&mut text, properties::TAGS, "TagA");
    SendHeader { flag: 5, properties: text, ..send_header(topic, queue_id) }
}

/// Like [`header`], with one more property.
pub fn header_with(topic: &str, queue_id: i32, key: &str, value: &str) -> SendHeader {
    let mut header = header(topic, queue_id);
    properties::append(&mut header.properties, key, value);
    header
}

#[track_caller]
pub fn assert_code(answer: &RemotingCommand, code: i32) {
    assert_eq!(answer.code, code, "{answer:?}");
}

/// The body of an answer that says success.
pub fn text(answer: &RemotingCommand) -> String {
    assert_code(answer, 0);
    String::from_utf8(answer.body.to_vec()).unwrap()
}

/// A send with this request code. [`send`] has the usual one.
pub fn command(code: i32, header: &SendHeader, body: impl Into<bytes::Bytes>) -> RemotingCommand {
    RemotingCommand::request(code).with_ext(header.encode(code)).with_body(body)
}

/// The body of a batch of messages, each with its body and its properties.
pub fn batch_of(messages: &[(impl AsRef<str>, impl AsRef<str>)]) -> bytes::Bytes {
    let inner = messages.iter().map(|(body, properties)| batch::BatchMessage {
        flag: 1,
        body: body.as_ref().to_owned().into(),
        properties: properties.as_ref().to_owned(),
    });
    batch::encode(&inner.collect::<Vec<_>>()).unwrap()
}

/// Records the groups whose change a consumer is notified of. Any other request is answered with a summary of it.
fn answer(pushes: &Mutex<Vec<String>>, request: RemotingCommand) -> Reply {
    if request.is_oneway() {
        assert_eq!(request.code, 40);
        pushes.lock().push(request.ext.get("consumerGroup").expect("mandatory").to_owned());
        return Reply::Nothing;
    }
    let fields: Vec<_> = request.ext.iter().map(|(k, v)| format!("{k}={v}")).collect();
    let said = serde_json::json!({
        "messageQueueTable": { "asked": request.code },
        "fields": fields,
        "bytes": request.body.len(),
    });
    Reply::Now(RemotingCommand::response(0).with_body(said.to_string()))
}

/// A producer, a member of a consumer group or an operator's tool, on a connection of its own.
pub struct Peer {
    client: Client,
    address: String,
    pub id: String,
    pub group: String,
    pushes: Arc<Mutex<Vec<String>>>,
}

impl Peer {
    pub fn new(broker: &Broker, group: &str, id: &str) -> Self {
        let pushes = Arc::new(Mutex::default());
        let noted = pushes.clone();
        let handler = Arc::new(move |_: &Connection, request| answer(&noted, request));
        let client = Client::new(ClientOptions { handler, ..ClientOptions::default() });
        let (id, group) = (id.to_owned(), group.to_owned());
        Self { client, address: broker.addr().to_string(), id, group, pushes }
    }

    pub async fn ask(&self, command: RemotingCommand) -> RemotingCommand {
        self.try_ask(command).await.unwrap()
    }

    pub async fn try_ask(&self, command: RemotingCommand) -> Result<RemotingCommand, InvokeError> {
        // Sends must be answered sooner than the rest, of which pulls may be held.
        let seconds = if [10, 310, 320].contains(&command.code) { 10 } else { 30 };
        self.client.invoke(&self.address, command, Duration::from_secs(seconds)).await
    }

    pub async fn send(&self, topic: &str, queue_id: i32, body: &str) -> RemotingCommand {
        self.ask(send(&header(topic, queue_id), body.to_owned())).await
    }

    /// Sends messages that the broker must acknowledge.
    pub async fn store(&self, topic: &str, queue_id: i32, bodies: &[&str]) {
        for body in bodies {
            assert_code(&self.send(topic, queue_id, body).await, 0);
        }
    }

    /// Sends a message that consumers get after the delay of a level.
    pub async fn store_delayed(&self, topic: &str, queue_id: i32, level: &str, body: &str) {
        let header = header_with(topic, queue_id, properties::DELAY, level);
        let answer = self.ask(send(&header, body.to_owned())).await;
        assert_code(&answer, 0);
        assert_eq!(SendResponse::from_ext(&answer.ext).unwrap().queue_id, queue_id);
    }

    /// Asks with these fields, named as on the wire.
    pub async fn call(&self, code: i32, fields: &[(&str, &str)]) -> RemotingCommand {
        self.ask(requests::command(code, fields)).await
    }

    /// Asks with these fields, and returns the body of the answer, which must say success.
    pub async fn show(&self, code: i32, fields: &[(&str, &str)]) -> String {
        text(&self.call(code, fields).await)
    }

    /// Asks with this body.
    pub async fn post(&self, code: i32, body: impl Into<bytes::Bytes>) -> RemotingCommand {
        self.ask(RemotingCommand::request(code).with_body(body)).await
    }

    /// Reports how far the group is in a queue, and returns the answer's code.
    pub async fn commit(&self, topic: &str, queue_id: &str, offset: &str) -> i32 {
        let queue = [("consumerGroup", &*self.group), ("topic", topic), ("queueId", queue_id)];
        self.call(15, &[&queue[..], &[("commitOffset", offset)]].concat()).await.code
    }

    /// How far the group is in a queue.
    pub async fn progress(&self, topic: &str, queue_id: &str) -> String {
        let fields = [("consumerGroup", &*self.group), ("topic", topic), ("queueId", queue_id)];
        self.offset(14, &fields).await
    }

    /// Asks, and returns the offset that the answer must name.
    pub async fn offset(&self, code: i32, fields: &[(&str, &str)]) -> String {
        self.call(code, fields).await.ext.get("offset").unwrap().to_owned()
    }

    /// Subscribes to these topics by these expressions.
    pub async fn subscribe(&self, topics: &[(&str, &str)]) {
        let subscription = |(topic, tags): &(&str, &str)| Subscription {
            sub_version: 7,
            ..Subscription::of_tags(topic, tags).unwrap()
        };
        let data = ConsumerData {
            group_name: self.group.clone(),
            consume_type: "CONSUME_PASSIVELY".to_owned(),
            message_model: "CLUSTERING".to_owned(),
            consume_from_where: "CONSUME_FROM_FIRST_OFFSET".to_owned(),
            subscription_data_set: topics.iter().map(subscription).collect(),
            ..ConsumerData::default()
        };
        let (client_id, consumer_data_set) = (self.id.clone(), vec![data]);
        let beat = Heartbeat { client_id, consumer_data_set, ..Heartbeat::default() };
        assert_code(&self.post(34, beat.to_json()).await, 0);
    }

    /// Locks queues of a topic for this member (LOCK_BATCH_MQ, 41), or unlocks them (UNLOCK_BATCH_MQ, 42).
    pub async fn lock(&self, code: i32, topic: &str, queues: &[i32]) -> RemotingCommand {
        let queue = |queue_id: &i32| QueueRef {
            broker_name: "broker-a".to_owned(),
            queue_id: *queue_id,
            topic: topic.to_owned(),
        };
        let batch = LockBatch {
            client_id: self.id.clone(),
            consumer_group: self.group.clone(),
            mq_set: queues.iter().map(queue).collect(),
        };
        self.post(code, batch.to_json()).await
    }

    /// The header of a pull that is not to be held.
    pub fn pull_header(&self, topic: &str, queue_id: i32, from: i64) -> PullHeader {
        PullHeader {
            consumer_group: self.group.clone(),
            topic: topic.to_owned(),
            queue_id,
            queue_offset: from,
            max_msg_nums: 32,
            sub_version: 7,
            ..PullHeader::default()
        }
    }

    /// Pulls without waiting for messages.
    pub async fn pull(&self, topic: &str, queue_id: i32, from: i64) -> Pulled {
        self.pull_as(&self.pull_header(topic, queue_id, from)).await
    }

    /// Pulls, and waits for messages.
    pub async fn pull_held(&self, topic: &str, queue_id: i32, from: i64, hold_ms: i64) -> Pulled {
        let mut header = self.pull_header(topic, queue_id, from);
        (header.sys_flag, header.suspend_timeout_ms) = (sys_flag::SUSPEND, hold_ms);
        self.pull_as(&header).await
    }

    pub async fn pull_as(&self, header: &PullHeader) -> Pulled {
        let command = RemotingCommand::request(11).with_ext(header.to_ext());
        let answer = self.ask(command).await;
        let offsets = match response::PULLED.contains(&answer.code) {
            true => PullResponse::from_ext(&answer.ext).unwrap(),
            false => PullResponse::default(),
        };
        Pulled {
            code: answer.code,
            remark: answer.remark.unwrap_or_default(),
            next: offsets.next_begin_offset,
            min: offsets.min_offset,
            max: offsets.max_offset,
            messages: StoredMessage::decode_all(answer.body).unwrap(),
        }
    }

    /// Pulls a queue until a message comes.
    pub async fn first(&self, topic: &str, queue_id: i32, from: i64) -> StoredMessage {
        for _ in 0..20 {
            let pulled = self.pull_held(topic, queue_id, from, 1000).await;
            if let Some(message) = pulled.messages.into_iter().next() {
                return message;
            }
        }
        panic!("nothing has come to {topic}");
    }

    /// Waits until the broker has notified this client of a change of its group this many times.
    pub async fn until_pushed(&self, times: usize) {
        soon(&format!("pushed {times} times"), async || self.pushed() >= times).await;
        assert!(self.pushes.lock().iter().all(|group| *group == self.group));
    }

    pub async fn until_pulls_are_held(&self, count: usize) {
        let field = format!(r#""heldPulls":"{count}""#);
        soon(&field, async || self.show(28, &[]).await.contains(&field)).await;
    }

    pub fn pushed(&self) -> usize {
        self.pushes.lock().len()
    }
}

/// What a pull was answered.
#[derive(Debug)]
pub struct Pulled {
    pub code: i32,
    pub remark: String,
    pub next: i64,
    pub min: i64,
    pub max: i64,
    pub messages: Vec<StoredMessage>,
}

impl Pulled {
    pub fn bodies(&self) -> Vec<&str> {
        self.messages.iter().map(|one| std::str::from_utf8(&one.body).unwrap()).collect()
    }
}
