//! Requests of RocketMQ's protocol, as clients make them.

use bytes::Bytes;
use signpost_remoting::send::SendHeader;
use signpost_remoting::{ExtFields, RemotingCommand, request};

/// Asks a name server for the route of a topic.
pub fn route(topic: &str) -> RemotingCommand {
    RemotingCommand::request(request::GET_ROUTEINFO_BY_TOPIC)
        .with_ext(ExtFields::new().with("topic", topic))
}

/// The header of one message without properties. A topic that it creates has four queues.
pub fn send_header(topic: &str, queue_id: i32) -> SendHeader {
    SendHeader {
        producer_group: "PG".to_owned(),
        topic: topic.to_owned(),
        default_topic: "TBW102".to_owned(),
        default_topic_queue_nums: 4,
        queue_id,
        sys_flag: 0,
        born_timestamp_ms: 1_700_000_000_000,
        flag: 0,
        properties: String::new(),
        reconsume_times: 0,
        unit_mode: false,
        max_reconsume_times: None,
        batch: false,
        broker_name: None,
    }
}

/// Sends a message to a broker.
pub fn send(header: &SendHeader, body: impl Into<Bytes>) -> RemotingCommand {
    let code = request::SEND_MESSAGE_V2;
    RemotingCommand::request(code).with_ext(header.encode(code)).with_body(body)
}
