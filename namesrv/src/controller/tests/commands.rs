//! Checks that random commands do not break the promises of a group.

use std::collections::BTreeSet;

use signpost_testkit::random::{Random, seeded};

use super::*;
use crate::access::{ACCESS_VERSION, Identity};
use crate::fake_log::{by, master, stock_master};
use crate::routes::RouteTables;
use crate::routes::command::{Register, RouteCommand, RouteOutcome};

/// Any command, as a confused leader or broker might have it proposed: late, twice, or with wrong epochs.
fn any_command(random: &mut Random, group: Option<&Group>) -> RouteCommand {
    let (master_epoch, in_sync_epoch) =
        group.map_or((0, 0), |group| (group.master_epoch, group.in_sync_epoch));
    let mut near = |epoch: i32| epoch - i32::from(random.one_in(4));
    let (master_epoch, in_sync_epoch) = (near(master_epoch), near(in_sync_epoch));
    let id = random.below(4) + 1;
    let members: BTreeSet<u64> = (1..=4).filter(|_| !random.one_in(3)).collect();
    let address = format!("a:{id}");
    let change = match random.below(40) {
        0..4 => GroupChange::ClaimId { id, check_code: format!("{address};0") },
        4 => GroupChange::Join { id, address },
        5..15 => {
            GroupChange::Elect { id, former_epoch: master_epoch, cause: ElectionCause::Silent }
        }
        15 => GroupChange::Elect { id, former_epoch: master_epoch, cause: ElectionCause::Forced },
        16..28 => GroupChange::SetInSync { master: id, master_epoch, in_sync_epoch, members },
        28 => GroupChange::Forget(Some([id].into())),
        31 => GroupChange::RecordLogs { master_epoch, logs: [(id, log(100))].into() },
        29 => GroupChange::Prefer(Some(id)),
        30 if random.one_in(10) => GroupChange::Adopt { master_epoch: master_epoch + 1 },
        _ => {
            let mut register = Register { address, ..stock_master("a", &["T", "U"]) };
            register.key.id = if random.one_in(2) { 0 } else { id };
            register.data_version.state_version = master_epoch.into();
            return RouteCommand::Register(register);
        }
    };
    RouteCommand::ChangeGroup { cluster: "C".into(), name: "a".into(), change }
}

#[test]
fn no_sequence_of_commands_breaks_the_promises_of_a_group() {
    let mut random = seeded();
    let (mut elections, mut depositions) = (0, 0);
    for _ in 0..100 {
        let (mut tables, mut masters) = (RouteTables::new(), BTreeMap::new());
        tables.apply(1, RouteCommand::SetClusterVersion(ACCESS_VERSION));
        let routed = |tables: &RouteTables| {
            tables.registration(&master("a")).map(|live| live.address.to_string())
        };
        for index in 2..200 {
            let (before, was_routed) = (tables.group("a").cloned(), routed(&tables));
            let command = any_command(&mut random, before.as_deref());
            let former_route = tables.route("T", false);
            let outcome = tables.apply(index, by(Identity::Operator { replica: 1 }, command));
            tables.check().expect("the tables are sound");
            let Some((before, group)) = before.zip(tables.group("a")) else { continue };
            if let Some((former, route)) = former_route.zip(tables.route("T", false)) {
                assert!(route == former || route.modified == index, "readers learn of the change");
                assert!(!group.is_out_of_date() || route.queue_datas[0].perm == 4, "read-only");
            }
            assert!(!matches!(outcome, RouteOutcome::Refused(_)) || before == *group);
            assert!(group.master_epoch >= before.master_epoch);
            assert!(group.in_sync_epoch >= before.in_sync_epoch);
            let Some(master) = group.master() else { continue };
            assert!(group.in_sync.contains(&master));
            let first_of_epoch = *masters.entry(group.master_epoch).or_insert(master);
            assert_eq!(first_of_epoch, master, "one master in each epoch");
            assert!(
                routed(&tables).is_none_or(|address| Some(&*address) == group.master_address())
            );
            if before.master().is_some_and(|former| former != master) {
                let cause = group.elections.last().expect("an election").cause;
                assert!(before.in_sync.contains(&master) || cause == ElectionCause::Forced);
                elections += 1;
                depositions += usize::from(was_routed.is_some());
            }
        }
        let mut restored = RouteTables::new();
        restored.restore(200, &mut tables.sections()).expect("its own snapshot");
        assert_eq!((restored.digest(), restored.group("a")), (tables.digest(), tables.group("a")));
    }
    assert!(
        elections > 50 && depositions > 10,
        "{elections} elections, {depositions} of them of a routed master"
    );
}
