//! Late commands change nothing: claims 5 and 6 of docs/GUARANTEES.md. `routes_model` tests what else is removed
//! together with a broker.

use signpost_namesrv::routes::command::*;
use signpost_namesrv::routes::group::{ElectionCause, GroupChange::*, GroupRefusal::*};

use crate::build::*;

fn unregister(name: &str, claim: Option<Claim>, epoch: Option<u64>) -> RouteCommand {
    RouteCommand::Unregister(Unregister { key: key(name, 0), claim, epoch })
}

#[test]
fn a_late_unregister_with_an_old_epoch_removes_nothing() {
    let mut log = Log::of(&broker("a", 0, &["T"]));
    log.apply(unregistration(key("a", 0)));
    log.begin(&with_claim(&broker("a", 0, &["T"]), 1, 2));
    let moved = Refusal::Moved { epoch: 3 };
    assert_eq!(log.refused(unregister("a", Some(claim(1, 9)), Some(1))), moved);
    assert_eq!(log.refused(unregister("a", None, Some(1))), moved);
    log.begin(&with_claim(&broker("a", 0, &["T"]), 2, 1));
    let superseded = Refusal::Superseded { highest: claim(2, 1) };
    assert_eq!(log.refused(unregister("a", Some(claim(1, 9)), Some(1))), superseded);
    assert_eq!(log.refused(unregister("a", Some(claim(1, 9)), None)), superseded);
}

#[test]
fn a_late_registration_from_before_the_unregister_changes_nothing() {
    let first = broker("a", 0, &["T"]);
    let mut log = Log::of(&first);
    log.apply(unregister("a", Some(claim(1, 3)), Some(1)));
    let stale = Refusal::Stale { highest: claim(1, 3) };
    assert_eq!(log.register_refused(&first), stale);
    assert_eq!(log.register_refused(&with_claim(&first, 1, 2)), stale);
    assert_eq!(log.register_refused(&with_claim(&first, 1, 3)), Refusal::NotRegistered);
    log.begin(&with_claim(&first, 1, 4));
}

#[test]
fn an_unregister_that_overtook_its_registration_still_fences_it() {
    let mut log = Log::default();
    let gone = log.apply(unregister("a", Some(claim(4, 2)), None));
    assert_eq!(gone, RouteOutcome::Unregistered { removed: false });
    let late = with_claim(&broker("a", 0, &["T"]), 4, 1);
    assert_eq!(log.register_refused(&late), Refusal::Stale { highest: claim(4, 2) });
    log.apply(unregister("a", Some(claim(3, 9)), None));
    assert_eq!(log.tables.highest_claim(&key("a", 0)), Some(claim(4, 2)), "never lowered");
}

#[test]
fn an_expiry_of_an_old_epoch_is_refused() {
    let mut log = Log::of(&broker("a", 0, &["T"]));
    log.begin(&with_claim(&broker("a", 0, &["T"]), 2, 1));
    assert_eq!(log.refused(expiry(key("a", 0), 1)), Refusal::Moved { epoch: 2 });
    assert_eq!(log.apply(expiry(key("a", 0), 2)), RouteOutcome::Expired);
    assert_eq!(log.refused(expiry(key("a", 0), 2)), Refusal::NotRegistered);
}

#[test]
fn a_change_that_no_longer_fits_its_group_changes_nothing() {
    let of = |cluster: &str, change| {
        let (cluster, name) = (cluster.into(), "a".into());
        by(OPERATOR, RouteCommand::ChangeGroup { cluster, name, change })
    };
    let claim = |id, code: &str| ClaimId { id, check_code: code.into() };
    let elect = |id, former_epoch| Elect { id, former_epoch, cause: ElectionCause::Forced };
    let in_sync = |members| SetInSync { master: 1, master_epoch: 1, in_sync_epoch: 1, members };
    let mut log = Log::default();
    log.apply(RouteCommand::SetClusterVersion(2));
    log.apply(of("C", claim(1, "a:1;first")));
    log.apply(of("C", elect(1, 0)));
    for (cluster, change, why) in [
        ("C", claim(1, "a:1;second"), IdTaken(1)),
        ("C", claim(u64::MAX, "a:2;second"), Full),
        ("D", claim(2, "a:2;second"), OtherCluster("C".into())),
        ("C", elect(2, 1), UnknownMember(2)),
        ("C", in_sync([1, 2].into()), UnknownMember(2)),
    ] {
        assert_eq!(log.refused(of(cluster, change)), Refusal::Group { name: "a".into(), why });
    }
    for late in [claim(1, "a:1;first"), Adopt { master_epoch: 0 }, Adopt { master_epoch: 1 }] {
        assert_eq!(log.apply(of("C", late)), RouteOutcome::Written { changed: 0 });
    }
}
