//! The options of `signpost access`.

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand, ValueEnum};
use signpost_client::types::{AccessMode, AccessRole, PutCredential};
use signpost_remoting::Network;

use crate::cli::target::{Freshness, Target};
use crate::failure::Failure;
use crate::units::listed;

/// Controls who may do what in the name cluster
///
/// A credential has a role and proofs (tokens, signing keys, certificate names, networks). A caller with one of the
/// proofs may do what the role allows. These commands need an administrator's --token-file or certificate.
///
/// To protect a cluster that everybody may change: add credentials, switch to `mode observe`, see what
/// would be refused (`refusals`), and switch to `mode enforced` when that list stays empty.
#[derive(Debug, Args)]
pub(crate) struct AccessArgs {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(subcommand)]
    pub(crate) action: AccessAction,
}

#[derive(Debug, Subcommand)]
pub(crate) enum AccessAction {
    /// Shows the mode of access control, and the problems of the replica that answers (`refusals` asks all)
    Status(Freshness),
    /// Lists the credentials and their proofs, without secrets
    List(Freshness),
    /// Adds a credential with its first proof
    ///
    /// If no option chooses the kind of proof, a token is made.
    Add {
        /// The credential's name
        name: String,
        #[command(flatten)]
        allowed: AllowedOptions,
        #[command(flatten)]
        proof: ProofOptions,
    },
    /// Changes the role and brokers of a credential; its proofs stay
    Change {
        /// The credential's name
        name: String,
        #[command(flatten)]
        allowed: AllowedOptions,
    },
    /// Gives a credential a new proof, beside those that it has
    ///
    /// If no option chooses the kind of proof, it makes the kind that the credential has: a token or a
    /// signing key. With both or neither, you must choose. Revoke the old proof when nobody uses it any more.
    Rotate {
        /// The credential's name
        name: String,
        #[command(flatten)]
        proof: ProofOptions,
    },
    /// Revokes a credential, or one of its proofs
    Revoke {
        /// The credential's name
        name: String,
        /// Only this proof, by its label in `list`
        #[arg(long, value_name = "LABEL")]
        proof: Option<String>,
    },
    /// Sets what happens to calls that are not allowed
    ///
    /// `enforced` is refused while the list of `refusals` is not empty, or while a member does not
    /// answer or cannot check every call. While brokers are registered, `observe` must come first, and
    /// the command waits for half the longest lease ttl, so that every broker has renewed its lease.
    Mode {
        /// The mode
        #[arg(value_enum, value_name = "MODE")]
        mode: ModeName,
        /// Switch to `enforced` in any case
        #[arg(long)]
        force: bool,
        /// Whether callers without a credential may read [default: as before; at first they may]
        #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(),
              hide_possible_values = true)]
        anonymous_reads: Option<bool>,
    },
    /// Lists what was refused, or would have been in `mode enforced`; a replica forgets it after 24 hours or a restart
    ///
    /// Exits with 1 if a replica has not sent its list.
    Refusals,
    /// Clears the list of `refusals`, and shows what was in it
    ///
    /// Exits with 1 if a replica has not sent its list.
    Dismiss,
    /// Sets the signing key with which replicas call brokers, to create and delete topics there
    ///
    /// Brokers with access control need this. Use the key of an administrator of those brokers.
    BrokerKey {
        /// File with the key, as for `add --import`; - is stdin
        #[arg(long, value_name = "FILE", required_unless_present = "clear")]
        import: Option<PathBuf>,
        /// Which AccessKey, if the file has several
        #[arg(long, value_name = "ACCESSKEY", requires = "import")]
        access_key: Option<String>,
        /// Stop signing calls to brokers
        #[arg(long, conflicts_with = "import")]
        clear: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct AllowedOptions {
    /// What the credential allows
    #[arg(long, value_enum, value_name = "ROLE")]
    pub(crate) role: RoleName,
    /// With --role broker: the brokers that it may register and change, such as
    /// DefaultCluster/broker-a, DefaultCluster/* or */*
    #[arg(long, value_name = "CLUSTER/NAME,…", value_delimiter = ',')]
    pub(crate) brokers: Vec<String>,
}

/// What shows that a caller has the credential. At most one kind.
#[derive(Debug, Default, Args)]
pub(crate) struct ProofOptions {
    /// Make a secret, and show it once
    #[arg(long, value_enum, value_name = "KIND", conflicts_with_all = ["import", "certificate_name", "network"])]
    pub(crate) mint: Option<SecretKind>,
    /// Read the signing key from a file of RocketMQ (tools.yml, plain_acl.yml, broker.conf), or from
    /// one with the lines `accessKey: …` and `secretKey: …`; - is stdin
    #[arg(long, value_name = "FILE", conflicts_with_all = ["certificate_name", "network"])]
    pub(crate) import: Option<PathBuf>,
    /// Accept client certificates that have this DNS name and were issued by the authority that the replicas trust
    #[arg(long, value_name = "NAME", conflicts_with = "network")]
    pub(crate) certificate_name: Option<String>,
    /// Accept every caller of RocketMQ's protocol from this network, such as 10.1.0.0/16: for brokers
    /// that can neither sign nor show a certificate
    #[arg(long, value_name = "NETWORK")]
    pub(crate) network: Option<Network>,
    /// With --import: which AccessKey, if the file has several
    #[arg(long, value_name = "ACCESSKEY", requires = "import")]
    pub(crate) access_key: Option<String>,
    /// Write the secret that is made to this new file, which only its owner may read, instead of
    /// showing it
    #[arg(long, value_name = "FILE", conflicts_with_all = ["import", "certificate_name", "network"])]
    pub(crate) out: Option<PathBuf>,
}

/// A role, as it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RoleName {
    /// Read routes, brokers, topics and KV configuration
    Reader,
    /// Register and change the brokers in --brokers, and read
    Broker,
    /// Everything
    Admin,
}

/// A mode, as it is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum ModeName {
    /// Everybody may do everything, as with a stock name server; but operating the cluster needs an administrator
    Open,
    /// As `open`, but calls that are not allowed are listed in `refusals`
    Observe,
    /// What is not allowed is refused
    Enforced,
}

/// A secret that can be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum SecretKind {
    /// For HTTP: --token-file, or the header `Authorization: Bearer …`
    Token,
    /// AccessKey and SecretKey, with which RocketMQ's programs sign
    SigningKey,
}

impl From<ModeName> for AccessMode {
    fn from(mode: ModeName) -> Self {
        match mode {
            ModeName::Open => Self::Open,
            ModeName::Observe => Self::Observe,
            ModeName::Enforced => Self::Enforced,
        }
    }
}

impl AllowedOptions {
    pub(super) fn credential(&self) -> Result<PutCredential, Failure> {
        // The name cluster checks that each entry is a valid pattern.
        let brokers = listed(&self.brokers);
        match (self.role, brokers.is_empty()) {
            (RoleName::Broker, true) => Err(Failure::usage(
                "--role broker needs --brokers: the brokers that it may register, such as \
                 DefaultCluster/broker-a",
            )),
            (RoleName::Reader | RoleName::Admin, false) => {
                Err(Failure::usage("--brokers goes with --role broker alone"))
            }
            (RoleName::Reader, true) => Ok(PutCredential { role: AccessRole::Reader, brokers }),
            (RoleName::Broker, false) => Ok(PutCredential { role: AccessRole::Broker, brokers }),
            (RoleName::Admin, true) => Ok(PutCredential { role: AccessRole::Admin, brokers }),
        }
    }
}
