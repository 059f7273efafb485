//! `signpost consume`: shows the messages of a topic.

use std::time::Duration;

use clap::{Args, ValueEnum};
use signpost_options::parse_duration;

use super::broker_access::BrokerAccess;
use super::target::{Freshness, Target, Topic};

/// Shows the messages of a topic; without --group it changes nothing
///
/// Reads each queue in its order; messages of different queues come as they arrive. Shows when each
/// was stored (UTC), broker and queue, its offset there, its properties and its body. Ends when all
/// that was there at the start has been shown, unless --follow is given.
///
/// Without a quorum of the name cluster it reads by the route that a replica knows, and says so,
/// unless --consistency is given.
///
/// With --group it joins a consumer group, reads its share of the queues from the group's progress
/// on, and moves that progress past each message that it has written. Messages with other tags than
/// --tag are passed too, so give the topic and tags that the group's other members have.
///
/// Exit codes: 0 shown, 1 there is no such topic or a broker could not be read, 64 wrong options.
#[derive(Debug, Args)]
pub(crate) struct ConsumeArgs {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    pub(crate) topic: Topic,
    #[command(flatten)]
    pub(crate) brokers: BrokerAccess,
    #[command(flatten)]
    pub(crate) freshness: Freshness,
    /// Where to begin in each queue; with --group, in those where the group has no progress
    #[arg(long, value_enum, value_name = "WHERE", default_value = "earliest")]
    pub(crate) from: From,
    /// Only messages with this tag, or one of them: A || B
    #[arg(long, value_name = "TAGS")]
    pub(crate) tag: Option<String>,
    /// End after so many messages
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u64>,
    /// Go on with what arrives, until Ctrl-C or --count: also over restarts of brokers and replicas,
    /// and with queues that are added
    #[arg(long)]
    pub(crate) follow: bool,
    /// Read as a member of this consumer group, and store its progress. Only on the command line:
    /// SIGNPOST_GROUP and `group` in a file name the group of `produce`
    #[arg(long = "group", value_name = "NAME")]
    pub(crate) consumer_group: Option<String>,
    /// With --group: lock each queue at its broker, as the group's ordered consumers do
    #[arg(long)]
    pub(crate) ordered: bool,
    /// With --group, instead of --from: begin with the messages that were stored this long ago
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) stored_within: Option<Duration>,
}

/// Where to begin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum From {
    /// With the oldest message that the broker still has
    Earliest,
    /// With the next one to arrive: needs --follow to show anything
    Latest,
}
