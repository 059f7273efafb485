use super::*;

const EPOCH: Index = 50;
const LEADER: NodeId = 1;

fn left(epoch: Index) -> Option<ConnectionState> {
    Some(ConnectionState::ClosedByBroker { epoch })
}

fn lost(epoch: Index) -> Option<ConnectionState> {
    Some(ConnectionState::ClosedOtherwise { epoch })
}

/// Judges what the members say. The first entry is the leader's.
fn judge<const N: usize>(said: [(Option<ConnectionState>, Option<Dialled>); N]) -> Judgement {
    let mut evidence = Evidence::new(EPOCH, LEADER, LEADER..LEADER + N as NodeId);
    for (of, (state, address)) in evidence.by_replica.values_mut().zip(said) {
        (of.state, of.address) = (state, address);
    }
    evidence.judge()
}

/// Judges these connection states when only the leader could dial the broker, and was refused.
fn by_connections<const N: usize>(states: [Option<ConnectionState>; N]) -> Judgement {
    let mut said = states.map(|state| (state, None));
    said[0].1 = REFUSED;
    judge(said)
}

const OPEN: Option<ConnectionState> = Some(ConnectionState::Open);
const UNSEEN: Option<ConnectionState> = Some(ConnectionState::NoConnection { since: None });
const REFUSED: Option<Dialled> = Some(Dialled::Refused);
const ACCEPTED: Option<Dialled> = Some(Dialled::Accepted);
const UNANSWERED: Option<Dialled> = Some(Dialled::Unanswered);

#[test]
fn an_address_that_refuses_the_leader_and_another_replica_is_proof_whoever_is_silent() {
    for others in [
        [(left(EPOCH), REFUSED), (None, None)],
        [(None, None), (UNSEEN, REFUSED)],
        [(lost(EPOCH), REFUSED), (lost(EPOCH), UNANSWERED)],
        [(left(EPOCH - 1), REFUSED), (None, REFUSED)],
    ] {
        for leader in [left(EPOCH), lost(EPOCH), UNSEEN] {
            let [second, third] = others;
            let judgement = judge([(leader, REFUSED), second, third]);
            assert_eq!(judgement, Judgement::Gone, "{leader:?}, {others:?}");
        }
    }
    assert_eq!(judge([(lost(EPOCH), REFUSED)]), Judgement::Gone, "nobody else could be asked");
}

#[test]
fn a_closed_connection_is_no_proof_by_itself() {
    for (why, [first, second, third]) in [
        ("nobody may dial, and a load balancer may have closed them all", [None; 3]),
        ("it listens", [ACCEPTED, None, None]),
        ("it listens, as another replica sees", [REFUSED, REFUSED, ACCEPTED]),
        ("its host does not answer", [UNANSWERED, None, None]),
        ("the leader is cut off from it", [UNANSWERED, REFUSED, REFUSED]),
        ("only the leader is refused", [REFUSED, UNANSWERED, UNANSWERED]),
        ("only the leader is refused, and one may not dial", [REFUSED, UNANSWERED, None]),
    ] {
        let said = [(left(EPOCH), first), (left(EPOCH), second), (left(EPOCH), third)];
        assert_eq!(judge(said), Judgement::Undecided, "{why}");
    }
}

#[test]
fn an_open_connection_keeps_it_whatever_its_address_says() {
    for address in [None, REFUSED, ACCEPTED, UNANSWERED] {
        let said = [(left(EPOCH), address), (left(EPOCH), address), (OPEN, address)];
        assert_eq!(judge(said), Judgement::Connected, "{address:?}");
    }
    assert_eq!(by_connections([left(EPOCH), None, OPEN]), Judgement::Connected);
}

#[test]
fn an_open_connection_that_has_missed_what_others_heard_is_a_dead_one() {
    for (open, last, refused, expected) in [
        (40, 10, REFUSED, Judgement::Gone),
        (12, 10, REFUSED, Judgement::Connected),
        // The address may be behind a firewall: the connection is all that is known.
        (40, 10, None, Judgement::Connected),
    ] {
        let mut evidence = Evidence::new(EPOCH, LEADER, LEADER..LEADER + 3);
        for (id, of) in &mut evidence.by_replica {
            (of.state, of.address) = (left(EPOCH), refused);
            of.probed.heard_ms = Some(last * 1_000);
            if *id == 3 {
                of.state = OPEN;
                (of.probed.open_ms, of.probed.heard_ms) = (Some(open * 1_000), Some(open * 1_000));
            }
        }
        assert_eq!(evidence.judge(), expected, "{open} s, {last} s, {refused:?}");
    }
}

#[test]
fn who_refuses_the_only_one_that_may_dial_and_has_left_every_replica_is_gone() {
    for states in [
        [left(EPOCH), left(EPOCH), left(EPOCH)],
        // A replica that never had a connection counts neither for nor against.
        [left(EPOCH), UNSEEN, UNSEEN],
        [UNSEEN, left(EPOCH), left(EPOCH - 7)],
        [left(EPOCH), left(EPOCH - 7), lost(EPOCH - 1)],
    ] {
        assert_eq!(by_connections(states), Judgement::Gone, "{states:?}");
    }
}

#[test]
fn where_one_alone_may_dial_each_word_against_it_leaves_it_to_the_lease() {
    for (why, word) in [
        ("a silent replica", None),
        ("a connection that ended otherwise", lost(EPOCH)),
        ("one of a later epoch that did", lost(EPOCH + 1)),
        ("a later epoch", left(EPOCH + 1)),
    ] {
        let judgement = by_connections([left(EPOCH), word, left(EPOCH)]);
        assert_eq!(judgement, Judgement::Undecided, "{why}");
    }
    let judgement = by_connections([left(EPOCH - 1), UNSEEN, UNSEEN]);
    assert_eq!(judgement, Judgement::Undecided, "nobody renewed this one");
}
