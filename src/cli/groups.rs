//! `signpost groups`: broker groups, whose masters the name cluster elects.

use clap::{Args, Subcommand};
use signpost_client::types::{ElectMaster, GroupEntry, GroupMember};
use signpost_options::Switch as _;

use super::target::{Target, before_write};
use crate::failure::{Failure, OK};
use crate::output::{self, Format, Table, cell};

/// Shows and manages broker groups: brokers of one name whose master the name cluster elects
///
/// Stock brokers of 5.1.1 or later form a group with enableControllerMode=true and controllerAddr set
/// to their namesrvAddr. Without a subcommand it lists the members of all groups.
#[derive(Debug, Args)]
pub(crate) struct GroupsArgs {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    pub(crate) target: Target,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Shows one group, with its last elections
    Show {
        /// The broker name
        #[arg(value_name = "NAME")]
        group: String,
    },
    /// Makes another member the master
    Elect {
        /// The broker name
        #[arg(value_name = "NAME")]
        group: String,
        /// The id of the member to elect [default: the other in-sync member with the latest log]
        #[arg(long, value_name = "ID")]
        member: Option<u64>,
        /// Elect the member even if it is not in sync or may lack messages; acknowledged messages may then be lost
        #[arg(long, switch = false)]
        force: bool,
    },
    /// Names the member that is made the master whenever it is in sync
    Prefer {
        /// The broker name
        #[arg(value_name = "NAME")]
        group: String,
        /// The id of the preferred member [default: no member is preferred]
        #[arg(long, value_name = "ID")]
        member: Option<u64>,
    },
    /// Forgets a member that is permanently gone, or a whole group
    Clean {
        /// The broker name
        #[arg(value_name = "NAME")]
        group: String,
        /// The id of the member to forget [default: the whole group]
        #[arg(long, value_name = "ID")]
        member: Option<u64>,
        /// Forget the member or group even if a member to be forgotten is alive
        #[arg(long, switch = false)]
        force: bool,
    },
}

pub(crate) async fn run(options: &GroupsArgs, format: Format) -> Result<u8, Failure> {
    let client = before_write(options.target.client()?).await?;
    let shown = match &options.action {
        None => {
            let list = client.groups().await?.value;
            output::answer(format, &list, || members(&list.groups))?;
            if list.groups.is_empty() {
                output::complain(
                    "signpost: no groups; a group needs `signpost cluster finish-upgrade`, and brokers that use this cluster as their controller",
                );
            }
            return Ok(OK);
        }
        Some(Action::Clean { group, member, force }) => {
            let written = client.clean_group(group, *member, *force).await?.value;
            let what = member.map_or(group.clone(), |id| format!("member {id} of {group}"));
            let text = || format!("{what} is forgotten (index {})\n", written.index);
            output::answer(format, &written, text)?;
            return Ok(OK);
        }
        Some(Action::Show { group }) => {
            let groups = client.groups().await?.value.groups;
            let why = format!("there is no group {group}: `signpost groups` lists all groups");
            groups.into_iter().find(|of| of.name == *group).ok_or_else(|| Failure::failed(why))?
        }
        Some(Action::Elect { group, member, force }) => {
            client.elect_master(group, &ElectMaster { member: *member, force: *force }).await?.value
        }
        Some(Action::Prefer { group, member }) => client.prefer_master(group, *member).await?.value,
    };
    let text = || format!("{}\n{}", members(std::slice::from_ref(&shown)), elections(&shown));
    output::answer(format, &shown, text)?;
    Ok(OK)
}

/// One line for each member, and then what is wrong.
fn members(groups: &[GroupEntry]) -> String {
    let mut table =
        Table::new(["GROUP", "ID", "ADDRESS", "ROLE", "ALIVE", "LOG EPOCH", "LOG BYTES", "BEHIND"]);
    let mut notes = Vec::new();
    for group @ GroupEntry { name, problem, .. } in groups {
        let master = group.members.iter().find(|member| Some(member.id) == group.master);
        let end = master.and_then(|master| master.max_offset);
        for member in &group.members {
            let behind =
                end.zip(member.max_offset).map(|(end, own)| end.saturating_sub(own).max(0));
            let [epoch, bytes, behind] =
                [cell(member.log_epoch), cell(member.max_offset), cell(behind)];
            let (role, alive) = (role(group, member), if member.alive { "yes" } else { "no" });
            let GroupMember { id, address, .. } = member;
            table.row([name, id, address, &role, &alive, &epoch, &bytes, &behind]);
            let had = |bytes| format!("member {id} of {name} had at least {bytes} bytes before\n");
            notes.extend(member.former_max_offset.map(had));
        }
        let no_master = |why| format!("{name} has no master that serves: {why}\n");
        notes.extend(problem.iter().map(no_master));
    }
    table.to_string() + &notes.concat()
}

fn role(group: &GroupEntry, member: &GroupMember) -> String {
    let role = match (group.master == Some(member.id), member.in_sync) {
        (true, _) => "master",
        _ if group.master.is_none() => "no role yet",
        (false, true) => "slave, in sync",
        (false, false) => "slave, not in sync",
    };
    let preferred = if group.preferred == Some(member.id) { ", preferred" } else { "" };
    format!("{role}{preferred}")
}

fn elections(group: &GroupEntry) -> String {
    let mut table = Table::new(["MASTER EPOCH", "MASTER", "INDEX", "CAUSE"]);
    for election in &group.elections {
        table.row([&election.master_epoch, &election.master, &election.index, &election.cause]);
    }
    table.to_string()
}
