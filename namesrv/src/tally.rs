//! Counts the requests on 9876 by request and response code, and measures those that could not be answered at once.
//!
//! Counting a request costs one relaxed addition, in memory that few connections share. The shards are added up when
//! the metrics are read. Unknown codes share one label, so that clients cannot create labels.

use std::array::from_fn;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use signpost_remoting::{request, response};
use smart_default::SmartDefault;

/// The request codes of name servers. The most frequent one comes first.
const REQUESTS: [i32; 34] = [
    request::GET_ROUTEINFO_BY_TOPIC,
    request::REGISTER_BROKER,
    request::BROKER_HEARTBEAT,
    request::UNREGISTER_BROKER,
    request::QUERY_DATA_VERSION,
    request::GET_BROKER_CLUSTER_INFO,
    request::GET_BROKER_MEMBER_GROUP,
    request::GET_ALL_TOPIC_LIST_FROM_NAMESERVER,
    request::GET_TOPICS_BY_CLUSTER,
    request::GET_SYSTEM_TOPIC_LIST_FROM_NS,
    request::GET_UNIT_TOPIC_LIST,
    request::GET_HAS_UNIT_SUB_TOPIC_LIST,
    request::GET_HAS_UNIT_SUB_UNUNIT_TOPIC_LIST,
    request::PUT_KV_CONFIG,
    request::GET_KV_CONFIG,
    request::DELETE_KV_CONFIG,
    request::GET_KVLIST_BY_NAMESPACE,
    request::WIPE_WRITE_PERM_OF_BROKER,
    request::ADD_WRITE_PERM_OF_BROKER,
    request::REGISTER_TOPIC_IN_NAMESRV,
    request::DELETE_TOPIC_IN_NAMESRV,
    request::UPDATE_NAMESRV_CONFIG,
    request::GET_NAMESRV_CONFIG,
    request::CONTROLLER_GET_REPLICA_INFO,
    request::CONTROLLER_GET_METADATA_INFO,
    request::CONTROLLER_ALTER_SYNC_STATE_SET,
    request::CONTROLLER_ELECT_MASTER,
    request::CONTROLLER_REGISTER_BROKER,
    request::CONTROLLER_GET_SYNC_STATE_DATA,
    request::CONTROLLER_GET_NEXT_BROKER_ID,
    request::CONTROLLER_APPLY_BROKER_ID,
    request::CLEAN_BROKER_DATA,
    request::GET_CONTROLLER_CONFIG,
    request::UPDATE_CONTROLLER_CONFIG,
];
/// The response codes of the gateway.
const RESPONSES: [i32; 7] = [
    response::SUCCESS,
    response::SYSTEM_ERROR,
    response::SYSTEM_BUSY,
    response::REQUEST_CODE_NOT_SUPPORTED,
    response::NO_PERMISSION,
    response::TOPIC_NOT_EXIST,
    response::QUERY_NOT_FOUND,
];
/// The connections are spread over this many shards.
const SHARDS: usize = 16;

/// Counters by request code and response code. The last slot of each is for all other codes, or for no answer.
type Answered = [[AtomicU64; RESPONSES.len() + 1]; REQUESTS.len() + 1];

#[derive(Debug, SmartDefault)]
#[repr(align(128))]
struct Shard {
    #[default(from_fn(|_| Default::default()))]
    answered: Answered,
}

/// The counts of the gateway.
#[derive(Debug, SmartDefault)]
pub(crate) struct Tally {
    /// Open connections, including those without a request yet.
    pub(crate) connections: AtomicU64,
    shards: Box<[Shard; SHARDS]>,
    /// How long the requests of each code have waited, if one has.
    #[default(from_fn(|_| OnceLock::new()))]
    waited: [OnceLock<Histogram>; REQUESTS.len() + 1],
}

impl Tally {
    /// Counts a request of this connection with its response code. `None` means that there was no answer.
    pub(crate) fn answered(&self, connection: u64, request: i32, response: Option<i32>) {
        let response = response.map_or(RESPONSES.len(), |code| place(&RESPONSES, code));
        let shard = &self.shards[(connection % SHARDS as u64) as usize];
        shard.answered[place(&REQUESTS, request)][response].fetch_add(1, Ordering::Relaxed);
    }

    /// Records the duration of a request that could not be answered at once.
    pub(crate) fn waited(&self, request: i32, elapsed: Duration) {
        // The upper bounds of the buckets go from 0.25 ms to about 4 s.
        let new = || Histogram::new(exponential_buckets(0.000_25, 2.0, 15));
        self.waited[place(&REQUESTS, request)].get_or_init(new).observe(elapsed.as_secs_f64());
    }

    /// (request, response, number), without those that never occurred.
    pub(crate) fn counts(&self) -> Vec<(&'static str, String, u64)> {
        let mut counts = Vec::new();
        for at in 0..=REQUESTS.len() {
            for of in 0..=RESPONSES.len() {
                let counted = |shard: &Shard| shard.answered[at][of].load(Ordering::Relaxed);
                let count = self.shards.iter().map(counted).sum();
                if count > 0 {
                    let code = RESPONSES.get(of).map_or_else(|| "other".to_owned(), i32::to_string);
                    counts.push((name_at(at), code, count));
                }
            }
        }
        counts
    }

    /// The times of the requests that had to wait.
    pub(crate) fn times(&self) -> impl Iterator<Item = (&'static str, Histogram)> {
        let all = self.waited.iter().enumerate();
        all.filter_map(|(at, times)| Some((name_at(at), times.get()?.clone())))
    }
}

fn place(codes: &[i32], code: i32) -> usize {
    codes.iter().position(|known| *known == code).unwrap_or(codes.len())
}

fn name_at(place: usize) -> &'static str {
    REQUESTS.get(place).map_or("other", |code| request::name(*code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_of_all_connections_come_together_and_codes_from_outside_share_one_label() {
        let tally = Tally::default();
        for connection in 0..40 {
            tally.answered(connection, request::GET_ROUTEINFO_BY_TOPIC, Some(response::SUCCESS));
            tally.answered(connection, 10_000 + connection as i32, Some(77));
        }
        tally.answered(3, request::REGISTER_BROKER, None);
        let name = request::name;
        let expected = [
            (name(request::GET_ROUTEINFO_BY_TOPIC), "0".to_owned(), 40),
            (name(request::REGISTER_BROKER), "other".to_owned(), 1),
            ("other", "other".to_owned(), 40),
        ];
        assert_eq!(tally.counts(), expected);
    }
}
