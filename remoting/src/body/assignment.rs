//! Queue assignment for consumers that let the broker choose their queues: `QUERY_ASSIGNMENT` (400).
//! Source: RocketMQ `QueryAssignmentRequestBody`, `QueryAssignmentResponseBody`.

use serde_json::json;

use super::declare::{bodies, from_json};
use super::{QueueRef, json};

bodies! {
    /// The body of `QUERY_ASSIGNMENT` (400).
    #[derive(Default)]
    pub AssignmentQuery {
        /// The member that asks.
        client_id: String = "clientId";
        consumer_group: String = "consumerGroup";
        /// Clustering or broadcasting.
        message_model: String = "messageModel";
        /// RocketMQ's name of the rule by which queues are assigned.
        strategy_name: String = "strategyName";
        topic: String = "topic";
    }
}

from_json!(AssignmentQuery);

/// The answer to `QUERY_ASSIGNMENT` (400): these queues, all of which the consumer is to pull.
pub fn pulled(queues: &[QueueRef]) -> Vec<u8> {
    let all: Vec<_> =
        queues.iter().map(|queue| json!({"messageQueue": queue, "mode": "PULL"})).collect();
    json::standard(&json!({"messageQueueAssignments": all}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_have_the_form_that_stock_clients_use() {
        let stock = br#"{"clientId":"c","consumerGroup":"g","messageModel":"CLUSTERING","strategyName":"AVG","topic":"T"}"#;
        let query = AssignmentQuery::from_json(stock).unwrap();
        assert_eq!((&*query.client_id, &*query.strategy_name), ("c", "AVG"));
        assert!(AssignmentQuery::from_json(b"[]").is_err());
        let queue = QueueRef { broker_name: "b".to_owned(), queue_id: 1, topic: "T".to_owned() };
        assert_eq!(
            pulled(&[queue]),
            br#"{"messageQueueAssignments":[{"messageQueue":{"brokerName":"b","queueId":1,"topic":"T"},"mode":"PULL"}]}"#
        );
    }
}
