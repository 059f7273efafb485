//! `signpost certs`: certificates and keys of a cluster of one's own.

use std::path::PathBuf;

use clap::{Args, Subcommand};

/// Makes certificates and keys for a cluster of one's own
///
/// `init` makes an authority. With it the other commands make a directory each: copy that to the host
/// of the replica, broker or client, and name it there in --tls-dir. Files that exist are never
/// overwritten. Nothing is sent anywhere.
#[derive(Debug, Args)]
pub(crate) struct CertsArgs {
    #[command(subcommand)]
    pub(crate) action: CertsAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum CertsAction {
    /// Makes the authority, and the key with which replicas encrypt the secrets of others
    Init {
        /// Directory for them. Whoever can read it can pass for any replica: keep it off the hosts of
        /// the cluster
        dir: PathBuf,
    },
    /// Makes the certificate of a replica
    Replica {
        /// Its number, as in --node-id
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        id: u64,
        #[command(flatten)]
        hosts: Hosts,
        #[command(flatten)]
        issue: Issue,
    },
    /// Makes the certificate of a broker, RocketMQ's own ones included
    Broker {
        /// Its name
        name: String,
        #[command(flatten)]
        hosts: Hosts,
        #[command(flatten)]
        issue: Issue,
    },
    /// Makes the certificate of a client: a program or a person
    Client {
        /// Its name
        name: String,
        #[command(flatten)]
        issue: Issue,
    },
}

/// Where others reach a server.
#[derive(Debug, Args)]
pub(crate) struct Hosts {
    /// Names and IP addresses under which others reach it
    #[arg(long = "host", value_name = "HOST,…", value_delimiter = ',', required = true)]
    pub(crate) hosts: Vec<String>,
}

/// How a certificate is made.
#[derive(Debug, Args)]
pub(crate) struct Issue {
    /// Directory of the authority, which `init` has made
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub(crate) authority: PathBuf,
    /// New directory for the files [default: one in --authority, such as replica-1]
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
    /// How long the certificate is valid, in days
    #[arg(long, value_name = "N", default_value = "825",
          value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) days: u16,
}
