//! The command line: the list of commands, and the code of the short ones. The others have their options beside their code.
//!
//! Options that several commands share:
//!
//! | file | says |
//! | --- | --- |
//! | `target` | which name cluster is asked, about which topic, and how fresh its answer must be |
//! | `cluster_access` | which certificates a command trusts in the name cluster, and how it authenticates |
//! | `broker_access` | the same for brokers |
//! | `tls` | where certificates and keys are, and what a port serves |

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::logging::{LogFormat, parse_filter};
use crate::output::Format;
use crate::serve::{broker, namesrv};
use crate::{access, backup, certs, chaos, check, consume, demo, dev, migrate, produce};

pub(crate) mod broker_access;
pub(crate) mod brokers;
pub(crate) mod cluster;
pub(crate) mod cluster_access;
pub(crate) mod consumers;
pub(crate) mod drain;
#[cfg(test)]
pub(crate) mod fixtures;
pub(crate) mod groups;
pub(crate) mod health;
pub(crate) mod history;
pub(crate) mod man;
pub(crate) mod route;
pub(crate) mod target;
pub(crate) mod tls;
pub(crate) mod topic;

/// A Raft-replicated, fault-tolerant name service for RocketMQ.
///
/// Every option except `consume --group` may also be given as SIGNPOST_<OPTION> in the environment, or
/// under its own name in the TOML file of --config. The command line overrides the environment, and the
/// environment overrides the file.
#[derive(Debug, Parser)]
#[command(name = "signpost", version, propagate_version = true, max_term_width = 100)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// Options of every command.
#[derive(Debug, Args)]
#[command(next_help_heading = "Global options")]
pub(crate) struct Global {
    /// TOML file with options: at the top level, or in a table for each command
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
    /// What to log, to stderr: a level, or a filter such as info,signpost_namesrv=debug [default:
    /// RUST_LOG, else info for services and warn for other commands]
    #[arg(long, global = true, value_name = "FILTER", value_parser = parse_filter)]
    pub(crate) log: Option<String>,
    /// How log lines look
    #[arg(long, global = true, value_enum, default_value = "text", value_name = "FORMAT")]
    pub(crate) log_format: LogFormat,
    /// The format of answers on stdout
    #[arg(short, long, global = true, value_enum, default_value = "table", value_name = "FORMAT")]
    pub(crate) output: Format,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Dev(dev::DevArgs),
    Demo(demo::DemoArgs),
    Chaos(Box<chaos::ChaosArgs>),
    Namesrv(Box<namesrv::NamesrvArgs>),
    Broker(Box<broker::BrokerArgs>),
    Produce(Box<produce::ProduceArgs>),
    Consume(Box<consume::ConsumeArgs>),
    Consumers(consumers::ConsumersArgs),
    Route(route::RouteArgs),
    Explain(history::ExplainArgs),
    History(history::HistoryArgs),
    Topic(topic::TopicArgs),
    Brokers(brokers::BrokersArgs),
    Drain(drain::DrainArgs),
    Groups(groups::GroupsArgs),
    Cluster(cluster::ClusterArgs),
    /// Shows the status of every replica; the same as `cluster status`
    Status(target::Target),
    Access(Box<access::AccessArgs>),
    #[command(subcommand)]
    Certs(certs::CertsAction),
    #[command(subcommand)]
    Backup(backup::BackupAction),
    Health(health::HealthArgs),
    Completions(man::CompletionsArgs),
    Man(man::ManArgs),
    Migrate(migrate::MigrateArgs),
    #[command(subcommand)]
    Config(check::ConfigAction),
}

impl Command {
    /// Does it serve others until it is told to stop?
    pub(crate) fn is_service(&self) -> bool {
        matches!(self, Command::Namesrv(_) | Command::Broker(_))
    }

    /// Services log what they do; other commands log only problems.
    pub(crate) fn default_log_filter(&self) -> &'static str {
        match self {
            Command::Chaos(options) if !options.as_consumer.is_empty() => "warn",
            // These warnings are expected in a chaos run: its clients send tokens in plain text, in networks that the run
            // has made itself, and they use replicas and brokers that the run kills.
            Command::Chaos(_) => {
                "warn,signpost_client::token=error,signpost_client::watch=error,signpost_mq=error"
            }
            service if service.is_service() => "info",
            // A watch also says when the outage that it has warned of is over.
            _ => "warn,signpost_client::watch=info",
        }
    }

    /// The name cluster that a short command asks over HTTP.
    pub(crate) fn target(&self) -> Option<target::Target> {
        match self {
            Command::Produce(options) => Some(options.target.clone()),
            Command::Consume(options) => Some(options.target.clone()),
            Command::Consumers(options) => Some(options.target.clone()),
            Command::Route(options) => Some(options.target()),
            Command::Explain(options) => Some(options.target.clone()),
            Command::History(options) => Some(options.target.clone()),
            Command::Drain(options) => Some(options.target.clone()),
            Command::Topic(options) => Some(options.target.clone()),
            Command::Brokers(options) => Some(options.target.clone()),
            Command::Groups(options) => Some(options.target.clone()),
            Command::Cluster(options) => Some(options.target.clone()),
            Command::Status(target) => Some(target.clone()),
            Command::Access(options) => Some(options.target.clone()),
            Command::Backup(options) => options.target().cloned(),
            Command::Migrate(options) => Some(options.target.clone()),
            _ => None,
        }
    }
}
