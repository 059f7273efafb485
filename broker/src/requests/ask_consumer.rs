//! Requests that only a consumer can answer: the broker forwards them to the consumer.
//! Source: RocketMQ `AdminBrokerProcessor.callConsumer`, `Broker2Client`.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use signpost_remoting::body::stats::members_offsets;
use signpost_remoting::broker::{ConsumerClientHeader, ConsumerStatusHeader};
use signpost_remoting::connection::Cause;
use signpost_remoting::message::id::parse_offset_id;
use signpost_remoting::{RemotingCommand, request, response};
use tokio::time::Instant;

use crate::refused::{Answer, Refused, done};
use crate::service::Service;

/// A consumer is given this long to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Each consumer is given this long if several are asked.
const EACH_TIMEOUT: Duration = Duration::from_secs(5);

impl Service {
    /// GET_CONSUMER_RUNNING_INFO (307), and CONSUME_MESSAGE_DIRECTLY (309), to which the broker attaches the message.
    pub(super) async fn ask_consumer(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let header = ConsumerClientHeader::from_ext(&request.ext)?;
        let mut request = RemotingCommand::request(request.code).with_ext(request.ext);
        if request.code == request::CONSUME_MESSAGE_DIRECTLY {
            let id = header.message_id.as_deref().unwrap_or_default();
            let malformed = || Refused::system(format!("msgId must be an offset id, got {id:.64}"));
            let (_, offset) = parse_offset_id(id).ok_or_else(malformed)?;
            let record = self.reading(move |reader| reader.message_at(offset)).await?;
            request.body = record.ok_or_else(|| {
                Refused::new(response::QUERY_NOT_FOUND, format!("no message has the id {id}"))
            })?;
            request.ext.insert("brokerName", &self.config.name);
        }
        let ConsumerClientHeader { consumer_group: group, client_id, .. } = &header;
        let connection = self.clients.lock().members(group, Some(client_id)).remove(client_id);
        let connection = connection.ok_or_else(|| {
            Refused::system(format!("The Consumer <{group}> <{client_id}> not online"))
        })?;
        let answer = connection.invoke(request, Instant::now() + ANSWER_TIMEOUT).await;
        let RemotingCommand { code, ext, remark, body, .. } = answer.map_err(|error| {
            let code = match error.cause() {
                Cause::TimedOut => response::CONSUME_MSG_TIMEOUT,
                _ => response::SYSTEM_ERROR,
            };
            Refused::new(code, format!("consumer <{group}> <{client_id}> did not answer: {error}"))
        })?;
        Ok(RemotingCommand { ext, remark, body, ..RemotingCommand::response(code) })
    }

    /// INVOKE_BROKER_TO_GET_CONSUMER_STATUS (223): how far each member of a group is in a topic.
    pub(super) async fn consumer_status(self: Arc<Self>, request: RemotingCommand) -> Answer {
        let header = ConsumerStatusHeader::from_ext(&request.ext)?;
        let only = header.client_id.as_deref().filter(|id| !id.is_empty());
        let members = self.clients.lock().members(&header.group, only);
        if members.is_empty() {
            let text = format!("No Any Consumer online in the consumer group: [{}]", header.group);
            return Err(Refused::system(text));
        }
        let question = ConsumerStatusHeader { client_id: None, ..header }.to_ext();
        let deadline = Instant::now() + EACH_TIMEOUT;
        let request =
            RemotingCommand::request(request::GET_CONSUMER_STATUS_FROM_CLIENT).with_ext(question);
        let asked = members.values().map(|member| member.invoke(request.clone(), deadline));
        let answers = join_all(asked).await.into_iter().zip(members.into_keys());
        // A member that does not answer is left out, as with RocketMQ.
        let answers = answers.filter_map(|(answer, id)| Some((id, answer.ok()?.body.to_vec())));
        Ok(done().with_body(members_offsets(&answers.collect())))
    }
}
