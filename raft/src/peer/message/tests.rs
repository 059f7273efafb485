use openraft::raft::TransferLeaderError;

use super::*;
use crate::codec::{decode, encode};
use crate::types::{Entry, EntryPayload, Membership, Payload, Peer, StoredMembership, log_id};

const LEADER: Vote = vote(7, 1, true);
const CANDIDATE: Vote = vote(8, 2, false);

const fn vote(term: Term, voted_for: u64, committed: bool) -> Vote {
    Vote { leader_id: crate::types::LeaderId { term, voted_for }, committed }
}

fn request(leadership_transfer_from: Option<Vote>) -> VoteRequest {
    VoteRequest { vote: CANDIDATE, last_log_id: Some(log_id(7, 9)), leadership_transfer_from }
}

/// Encodes a message, decodes it, and shows the bytes that encode the result.
fn shown<T: Serialize + serde::de::DeserializeOwned>(name: &str, message: &T) -> String {
    let again: T = decode(&encode(message).expect("small")).expect("whole");
    let bytes = encode(&again).expect("small");
    format!("{name} {}", itertools::join(bytes.iter().map(|byte| format!("{byte:02x}")), ""))
}

/// `released.txt` was written with the libraries of the first release.
#[test]
fn messages_have_the_bytes_that_the_former_release_reads() {
    let last = Some(log_id(7, 9));
    let peer = Peer { peer: "p".into(), http: "h".into(), remoting: "r".into(), ..Peer::default() };
    let members = Membership::new(vec![[1].into()], std::collections::BTreeMap::from([(1, peer)]));
    let members = members.expect("the voter has a node");
    let payloads = [
        EntryPayload::Blank,
        EntryPayload::Normal(Payload(Bytes::from_static(b"c"))),
        EntryPayload::Membership(members.clone()),
    ];
    let entries = (10..).zip(payloads);
    let entries = entries.map(|(index, payload)| Entry { log_id: log_id(7, index), payload });
    let (entries, prev_log_id, leader_commit) = (entries.collect(), last, Some(log_id(6, 5)));
    let append = AppendEntriesRequest { vote: LEADER, prev_log_id, entries, leader_commit };
    let meta =
        SnapshotMeta { last_log_id: last, last_membership: StoredMembership::new(last, members) };
    let requests = [
        ("append", PeerRequest::Append(append)),
        ("vote", PeerRequest::Vote(request(None).into())),
        ("vote-by-transfer", PeerRequest::Vote(request(Some(LEADER)).into())),
        ("pre-vote", PeerRequest::PreVote(request(None).into())),
        ("transfer", PeerRequest::Transfer(TransferLeaderRequest::new(LEADER, 2, last))),
        ("snapshot-end", PeerRequest::SnapshotEnd),
        ("read-index", PeerRequest::ReadIndex { vote: LEADER }),
        ("call", PeerRequest::Call(Bytes::from_static(b"c"))),
        ("ping", PeerRequest::Ping),
    ];
    let vote_changed = TransferLeaderError::VoteChanged { expected: LEADER, actual: CANDIDATE };
    let not_flushed = TransferLeaderError::LogNotFlushed { expected: last, actual: None };
    let responses = [
        ("appended", PeerResponse::Append(AppendResponse::Success)),
        ("conflict", PeerResponse::Append(AppendResponse::Conflict)),
        ("higher-vote", PeerResponse::Append(AppendResponse::HigherVote(CANDIDATE))),
        ("voted", PeerResponse::Vote(VoteResponse::new(CANDIDATE, last, true))),
        ("transferred", PeerResponse::Transfer(Ok(()))),
        ("vote-changed", PeerResponse::Transfer(Err(vote_changed))),
        ("not-flushed", PeerResponse::Transfer(Err(not_flushed))),
        ("received", PeerResponse::Received),
        ("installed", PeerResponse::Snapshot(SnapshotResponse::new(LEADER))),
        ("not-leader", PeerResponse::NotLeader),
        ("failed", PeerResponse::Failed("f".into())),
    ];
    let mut lines = vec![shown("snapshot-meta", &meta)];
    lines.extend(requests.iter().map(|(name, request)| shown(name, request)));
    lines.extend(responses.iter().map(|(name, response)| shown(name, response)));
    itertools::assert_equal(lines, include_str!("released.txt").lines());
}

#[test]
fn only_later_requests_need_a_later_version() {
    assert_eq!(PeerRequest::Ping.min_version(), PROTOCOL_VERSION);
    assert!(PeerRequest::LeaderGone { vote: LEADER }.min_version() > PROTOCOL_VERSION);
}

#[test]
fn a_transfer_overrides_only_the_lease_of_the_leader_that_it_comes_from() {
    let arrives = |from, held| CandidateRequest::from(request(from)).into_request(Some(held));
    assert_eq!(arrives(Some(LEADER), LEADER), request(Some(LEADER)));
    assert_eq!(arrives(None, LEADER), request(None), "an ordinary election");
    for held in [vote(6, 1, true), vote(8, 3, true), vote(7, 3, false), vote(u64::MAX, 1, true)] {
        assert_eq!(arrives(Some(LEADER), held), request(None), "{held}");
    }
}

#[test]
fn the_result_of_an_append_arrives_as_it_was_or_not_at_all() {
    let (previous, last) = (log_id(7, 9), Some(log_id(7, 12)));
    let conflict = AppendError::Conflict { log_id: previous, hint: None };
    for result in [Ok(last), Err(conflict), Err(AppendError::HigherVote(CANDIDATE))] {
        let response = AppendResponse::from(result.clone());
        assert_eq!(response.into_result(Some(previous), last), Some(result));
    }
    assert_eq!(AppendResponse::Conflict.into_result(None, last), None, "nothing can conflict");
    assert_eq!(AppendResponse::Unused.into_result(Some(previous), last), None);
}
