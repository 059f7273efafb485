//! The logs and roles of the members. A member believes what the controller has told it last, however old that is. The
//! functions are pure.

use std::collections::{BTreeMap, BTreeSet};

use signpost_chaos::checks::agreement::Truth;
use signpost_chaos::checks::findings::Judged;
use signpost_chaos::verdict::Counters;
use signpost_namesrv::routes::command::RouteCommand;
use signpost_namesrv::routes::group::Group;
use signpost_remoting::controller::InSyncSet;

use super::NAME;

pub(super) const MEMBERS: usize = 3;

/// After this many of its steps without a slave, a master asks for an in-sync set without it.
const MISSED_MAX: u64 = 15;

/// The master epoch in which a message was written, and its place in the log. With one master in each epoch, that is
/// unique.
pub(super) type Message = (i32, usize);

/// All members, and what they have promised to producers.
#[derive(Default)]
pub(crate) struct Logs {
    pub(super) members: [MemberState; MEMBERS],
    /// Each message, with the epoch in which it was acknowledged first.
    acknowledged: BTreeMap<Message, i32>,
    /// Each time that a process took the master's role: its epoch, and its log then.
    masters: Vec<(i32, Vec<Message>)>,
}

#[derive(Default)]
pub(super) struct MemberState {
    /// The id and the log outlive its processes.
    pub(super) id: Option<u64>,
    pub(super) log: Vec<Message>,
    /// The latest master epoch that its process knows.
    pub(super) epoch: i32,
    pub(super) master: Option<Master>,
    pub(super) is_frozen: bool,
    /// Whether it is cut off from the other members. It still reaches the replicas.
    pub(super) is_cut_off: bool,
}

pub(super) struct Master {
    in_sync: InSyncSet,
    /// The in-sync set, and every set that it has asked for in its place: any of them may have been accepted.
    counted: BTreeSet<u64>,
    /// By id: how many messages a slave has, and the step in which it said so.
    copied: BTreeMap<u64, (usize, u64)>,
    steps: u64,
    acknowledged: usize,
}

impl Logs {
    /// How many messages were acknowledged.
    pub(crate) fn count(&self) -> u64 {
        self.acknowledged.len() as u64
    }

    /// The member that is the master in the highest epoch.
    pub(super) fn master(&self) -> Option<usize> {
        let masters = (0..MEMBERS).filter(|number| self.members[*number].master.is_some());
        masters.max_by_key(|number| self.members[*number].epoch)
    }

    pub(super) fn end_process(&mut self, number: usize) {
        (self.members[number].epoch, self.members[number].master) = (0, None);
    }

    /// The controller has told a member who is the master in this epoch.
    pub(super) fn learn(&mut self, number: usize, master: u64, epoch: i32, in_sync: InSyncSet) {
        let member = &mut self.members[number];
        let counted = in_sync.members.clone();
        if epoch > member.epoch {
            member.epoch = epoch;
            let (copied, steps, acknowledged) = Default::default();
            let role = Master { in_sync, counted, copied, steps, acknowledged };
            member.master = (member.id == Some(master)).then_some(role);
            if member.master.is_some() {
                self.masters.push((epoch, member.log.clone()));
            }
        } else if let Some(role) = &mut member.master
            && epoch == member.epoch
            && in_sync.epoch > role.in_sync.epoch
        {
            (role.in_sync, role.counted) = (in_sync, counted);
        }
    }

    /// A master writes a message, its slaves copy its log, and it acknowledges what all members in `counted` have.
    pub(super) fn step(&mut self, number: usize) {
        let member = &mut self.members[number];
        let Some(mut master) = member.master.take() else { return };
        let (id, epoch, is_cut_off) = (member.id, member.epoch, member.is_cut_off);
        let mut log = std::mem::take(&mut member.log);
        log.push((epoch, log.len()));
        master.steps += 1;
        for other in &mut self.members {
            let follows =
                other.epoch == epoch && !other.is_frozen && !other.is_cut_off && !is_cut_off;
            if other.id != id && follows {
                other.log.clone_from(&log);
            }
            if other.id == id || follows {
                master.copied.extend(other.id.map(|id| (id, (log.len(), master.steps))));
            }
        }
        let copied = |id| master.copied.get(id).map_or(0, |(messages, _)| *messages);
        let safe = master.counted.iter().map(copied).min().unwrap_or(0).max(master.acknowledged);
        for message in &log[master.acknowledged..safe] {
            self.acknowledged.entry(*message).or_insert(epoch);
        }
        master.acknowledged = safe;
        (self.members[number].log, self.members[number].master) = (log, Some(master));
    }

    /// The in-sync set that a master asks for now, with the epoch of the set that it knows. Adds its members to `counted`.
    pub(super) fn wanted(&mut self, number: usize) -> Option<InSyncSet> {
        let master = self.members[number].master.as_mut().filter(|master| master.steps > 0)?;
        let keeps_up = |id: &u64, (messages, step): &(usize, u64)| {
            master.steps < step + MISSED_MAX
                && (master.counted.contains(id) || *messages >= master.acknowledged)
        };
        let keeping_up = master.copied.iter().filter(|(id, copied)| keeps_up(id, copied));
        let mut members: BTreeSet<u64> = keeping_up.map(|(id, _)| *id).collect();
        if members == master.in_sync.members {
            // Only a later epoch of the set ends the doubt about a request that had no answer.
            members = Some(master.counted.clone()).filter(|counted| *counted != members)?;
        }
        master.counted.extend(&members);
        Some(InSyncSet { members, epoch: master.in_sync.epoch })
    }
}

/// Checks what must hold of a group (docs/GROUPS.md): in the tables at each log index, and in the members' logs.
/// Returns the violations, and counts the elections by their causes.
pub(crate) fn check(truth: &Truth, logs: &Logs, counters: &mut Counters) -> Judged {
    let (mut wrong, mut unrecorded) = (Vec::new(), BTreeSet::new());
    let entries = truth.entries();
    let changes =
        entries.filter(|(_, entry)| matches!(entry.command, RouteCommand::ChangeGroup { .. }));
    let mut before: Option<Group> = None;
    truth.at_each(changes.map(|(index, _)| (index, index)), |tables, index| {
        let Some(after) = tables.group(NAME) else { return };
        let why = before.as_ref().and_then(|before| of_change(before, after));
        wrong.extend(why.map(|why| format!("at index {index} {why}: {before:?} became {after:?}")));
        if let Some(election) = after.elections.last().filter(|last| last.index == index) {
            counters.add(&format!("elections: {:?}", election.cause), 1);
            counters.add("elections with recorded logs", (!after.logs.is_empty()).into());
            unrecorded.extend(after.logs.is_empty().then_some(after.master_epoch));
        }
        before = Some(Group::clone(after));
    });
    wrong.extend(of_messages(logs, &unrecorded));
    Judged { violations: wrong, judged: logs.count() }
}

fn of_change(before: &Group, after: &Group) -> Option<&'static str> {
    let is_election = after.master_epoch > before.master_epoch;
    let is_in_sync = |group: &Group| after.master().is_none_or(|id| group.in_sync.contains(&id));
    if !is_election
        && (after.master(), after.master_epoch) != (before.master(), before.master_epoch)
    {
        Some("an epoch has a second master")
    } else if !is_in_sync(after) {
        Some("the in-sync set lacks the master")
    } else if before.master().is_some() && !is_in_sync(before) {
        Some("a member was elected that was not in sync")
    } else {
        None
    }
}

/// `unrecorded` holds the epochs whose master was elected without a record of its log.
fn of_messages(logs: &Logs, unrecorded: &BTreeSet<i32>) -> Vec<String> {
    let mut wrong = Vec::new();
    for (number, (epoch, log)) in logs.masters.iter().enumerate() {
        if logs.masters[..number].iter().any(|(other, _)| other == epoch) {
            wrong.push(format!("two processes were the master in epoch {epoch}"));
        }
        // Before the logs are first recorded, an empty one may be elected, which loses earlier messages (docs/GROUPS.md).
        let emptied =
            logs.masters.iter().filter(|(of, log)| log.is_empty() && unrecorded.contains(of));
        let since = emptied.map(|(of, _)| *of).filter(|of| of <= epoch).max().unwrap_or(0);
        let earlier = logs.acknowledged.iter().filter(|(_, at)| (since..*epoch).contains(at));
        let mut lost = earlier.filter(|(message, _)| log.get(message.1) != Some(message));
        wrong.extend(lost.next().map(|(message, acknowledged)| {
            format!("the master of epoch {epoch} lacks {message:?}, acknowledged in epoch {acknowledged}")
        }));
    }
    wrong
}
