//! `signpost access`: shows and changes who may do what in the name cluster.
//!
//! | module | holds |
//! | --- | --- |
//! | [`proof`] | new proofs: secrets that are made here, and keys that RocketMQ's programs have already |
//! | [`shown`] | answers as people read them (pure) |
//!
//! Secrets are made on this machine. The name cluster gets the hash of a token, and signing keys, which it encrypts.

mod proof;
mod shown;

use std::path::PathBuf;

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand, ValueEnum};
use signpost_client::types::{
    AccessMode, AccessRole, AccessStatus, CredentialEntry, NewProof, PutAccessMode, PutCredential,
    SigningKey,
};
use signpost_client::{Client, ReadMode};
use signpost_remoting::Network;

pub(crate) use self::proof::PreparedProof;
use self::proof::present_kind;
use crate::cli::target::{Freshness, Target};
use crate::failure::{Failure, OK};
use crate::key_file;
use crate::output::{self, Format};
use crate::units::listed;

/// Says who may do what in the name cluster
///
/// A credential has a role and proofs. Whoever shows one of its proofs may do what the role allows.
/// Needs an administrator: --token-file or a certificate.
///
/// To close a cluster that everybody may change: add credentials, switch to `mode observe`, see what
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
    /// Shows the mode, and what is wrong
    Status {
        #[command(flatten)]
        freshness: Freshness,
    },
    /// Lists the credentials and their proofs, without secrets
    List {
        #[command(flatten)]
        freshness: Freshness,
    },
    Add(Add),
    /// Changes the role and brokers of a credential; its proofs stay
    Change {
        /// Its name
        name: String,
        #[command(flatten)]
        allowed: AllowedOptions,
    },
    Rotate(Rotate),
    /// Revokes a credential, or one of its proofs
    Revoke {
        /// Its name
        name: String,
        /// Only this proof, by its label in `list`
        #[arg(long, value_name = "LABEL")]
        proof: Option<String>,
    },
    Mode(SetMode),
    /// Lists what was refused in the last 24 hours, or would have been in `mode enforced`
    Refusals,
    /// Forgets that list, and shows what was in it
    Dismiss,
    BrokerKey(SetBrokerKey),
}

/// Adds a credential with its first proof
///
/// Without another kind of proof, a token is made.
#[derive(Debug, Args)]
pub(crate) struct Add {
    /// Its name
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) allowed: AllowedOptions,
    #[command(flatten)]
    pub(crate) proof: ProofOptions,
}

/// Gives a credential a new proof, beside those that it has
///
/// Without another kind of proof, a token or signing key is made, as it has one already. Revoke the
/// old proof when nobody uses it any more.
#[derive(Debug, Args)]
pub(crate) struct Rotate {
    /// The credential's name
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) proof: ProofOptions,
}

/// What a credential allows.
#[derive(Debug, Args)]
pub(crate) struct AllowedOptions {
    /// What it allows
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
    #[arg(long, value_enum, value_name = "KIND", group = "kind_of_proof")]
    pub(crate) mint: Option<SecretKind>,
    /// Take the signing key in a file of RocketMQ (tools.yml, plain_acl.yml, broker.conf), or in one
    /// with the lines `accessKey: …` and `secretKey: …`; - is stdin
    #[arg(long, value_name = "FILE", group = "kind_of_proof")]
    pub(crate) import: Option<PathBuf>,
    /// Take client certificates of the replicas' trusted authority that have this DNS name
    #[arg(long, value_name = "NAME", group = "kind_of_proof")]
    pub(crate) certificate_name: Option<String>,
    /// Take every caller from this network, such as 10.1.0.0/16: for brokers that can neither sign nor
    /// show a certificate
    #[arg(long, value_name = "NETWORK", group = "kind_of_proof")]
    pub(crate) network: Option<Network>,
    /// With --import: which AccessKey, if the file has several
    #[arg(long, value_name = "ACCESSKEY", requires = "import")]
    pub(crate) access_key: Option<String>,
    /// Write the secret that is made to this new file, which only its owner may read, instead of
    /// showing it
    #[arg(long, value_name = "FILE", conflicts_with_all = ["import", "certificate_name", "network"])]
    pub(crate) out: Option<PathBuf>,
}

/// Says what happens to calls that are not allowed
///
/// `enforced` is refused while the list of `refusals` is not empty, or while a member does not answer or
/// cannot judge every call. While brokers are registered, `observe` must come first.
#[derive(Debug, Args)]
pub(crate) struct SetMode {
    /// The mode
    #[arg(value_enum, value_name = "MODE")]
    pub(crate) mode: ModeName,
    /// Switch to `enforced` in any case
    #[arg(long)]
    pub(crate) force: bool,
    /// Whether callers without a credential may read [default: as before; at first they may]
    #[arg(long, value_name = "on|off", value_parser = BoolishValueParser::new(),
          hide_possible_values = true)]
    pub(crate) anonymous_reads: Option<bool>,
}

/// Sets the signing key with which replicas call brokers, to create and delete topics there
///
/// Brokers with access control need one. Take the key of an administrator of theirs.
#[derive(Debug, Args)]
pub(crate) struct SetBrokerKey {
    /// File with the key, as for `add --import`; - is stdin
    #[arg(long, value_name = "FILE", required_unless_present = "clear")]
    pub(crate) import: Option<PathBuf>,
    /// Which AccessKey, if the file has several
    #[arg(long, value_name = "ACCESSKEY", requires = "import")]
    pub(crate) access_key: Option<String>,
    /// Sign no calls to brokers any more
    #[arg(long, conflicts_with = "import")]
    pub(crate) clear: bool,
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
    /// Everybody may do everything, as with RocketMQ's own name server
    Open,
    /// Everybody may, and what is not allowed is listed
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

impl From<RoleName> for AccessRole {
    fn from(role: RoleName) -> Self {
        match role {
            RoleName::Reader => Self::Reader,
            RoleName::Broker => Self::Broker,
            RoleName::Admin => Self::Admin,
        }
    }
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

pub(crate) async fn run(options: &AccessArgs, format: Format) -> Result<u8, Failure> {
    let client = options.target.admin_client()?;
    let said = |written, what| output::written(format, written, what);
    match &options.action {
        AccessAction::Status { freshness } => {
            let status = read(&client, *freshness).await?;
            output::answer(format, &status, || shown::status(&status))?;
        }
        AccessAction::List { freshness } => {
            let credentials = read(&client, *freshness).await?.credentials;
            output::answer(format, &credentials, || shown::credentials(&credentials))?;
        }
        AccessAction::Add(options) => add(&client, options, format).await?,
        AccessAction::Change { name, allowed } => {
            let credential = allowed.credential()?;
            let present = present(&client, name).await?;
            let written = client.put_credential(name, &credential).await?.value;
            let before = present.role;
            said(written, format!("{name} has the role {}, after {before}", credential.role))?;
        }
        AccessAction::Rotate(options) => rotate(&client, options, format).await?,
        AccessAction::Revoke { name, proof: Some(label) } => {
            check_proof(&client, name, label).await?;
            let written = client.remove_proof(name, label).await?.value;
            said(written, format!("{name} has no proof {label} any more"))?;
        }
        AccessAction::Revoke { name, proof: None } => {
            present(&client, name).await?;
            let written = client.remove_credential(name).await?.value;
            said(written, format!("{name} is revoked with all its proofs"))?;
        }
        AccessAction::Mode(SetMode { mode, force, anonymous_reads }) => {
            let (mode, anonymous_reads) = ((*mode).into(), *anonymous_reads);
            if mode == AccessMode::Enforced && !force {
                check_observed(&client).await?;
            }
            let set = PutAccessMode { mode, anonymous_reads, force: *force };
            let written = client.set_access_mode(&set).await?.value;
            said(written, format!("access control is in the mode {mode}"))?;
        }
        AccessAction::Refusals => {
            let refusals = client.refusals().await?.value;
            output::answer(format, &refusals, || shown::refusals(&refusals))?;
        }
        AccessAction::Dismiss => {
            let forgotten = client.forget_refusals().await?.value;
            output::answer(format, &forgotten, || {
                format!("forgotten:\n{}", shown::refusals(&forgotten))
            })?;
        }
        AccessAction::BrokerKey(SetBrokerKey { import: Some(file), access_key, .. }) => {
            let key = key_file::read("import", file, access_key.as_deref())?;
            let written = client.set_broker_key(&key).await?.value;
            said(written, format!("calls to brokers are signed as {}", key.access_key))?;
        }
        AccessAction::BrokerKey(_) => {
            let written = client.remove_broker_key().await?.value;
            said(written, "calls to brokers are not signed any more".to_owned())?;
        }
    }
    Ok(OK)
}

async fn read(client: &Client, freshness: Freshness) -> Result<AccessStatus, Failure> {
    let answer = client.access_status(freshness.mode()).await;
    answer.map(|answer| answer.value).map_err(|error| freshness.unanswered(error))
}

/// Refuses to go from `open` straight to `enforced` while brokers are registered. In that mode nothing is listed, so
/// the empty list would say nothing about them.
async fn check_observed(client: &Client) -> Result<(), Failure> {
    let is_open =
        client.access_status(ReadMode::Linearizable).await?.value.mode == AccessMode::Open;
    if is_open && !client.brokers(ReadMode::Linearizable).await?.value.brokers.is_empty() {
        return Err(Failure::failed(
            "not enforced: brokers are registered, and in the mode open nobody knows whether they would be \
             refused; run `signpost access mode observe` first, or add --force",
        ));
    }
    Ok(())
}

async fn find(client: &Client, name: &str) -> Result<Option<CredentialEntry>, Failure> {
    let status = client.access_status(ReadMode::Linearizable).await?.value;
    Ok(status.credentials.into_iter().find(|credential| credential.name == name))
}

async fn present(client: &Client, name: &str) -> Result<CredentialEntry, Failure> {
    let found = find(client, name).await?;
    found.ok_or_else(|| Failure::failed(format!("there is no credential {name}: `add` makes one")))
}

/// Checks that a credential has this proof. The name cluster also reports success when it removes what is not there, so
/// that a stolen secret would stay valid after a slip.
async fn check_proof(client: &Client, name: &str, label: &str) -> Result<(), Failure> {
    let credential = present(client, name).await?;
    if credential.proofs.iter().any(|proof| proof.label == label) {
        return Ok(());
    }
    Err(Failure::failed(format!("{name} has no proof {label}: `list` shows those that it has")))
}

async fn add(client: &Client, options: &Add, format: Format) -> Result<(), Failure> {
    let Add { name, allowed, proof } = options;
    let credential = allowed.credential()?;
    // Changing the role of somebody else's credential by a slip would be a hole.
    if find(client, name).await?.is_some() {
        return Err(Failure::failed(format!(
            "there is a credential {name} already: `rotate` gives it a new proof, `change` another role"
        )));
    }
    let prepared = PreparedProof::prepare(name, proof, SecretKind::Token)?;
    if let Err(error) = client.put_credential(name, &credential).await {
        return Err(prepared.not_added(error));
    }
    give(client, name, &prepared, format).await.map_err(|failure| Failure {
        message: format!(
            "{failure}\n{name} is there, without this proof: `rotate` adds another one"
        ),
        ..failure
    })
}

async fn rotate(client: &Client, options: &Rotate, format: Format) -> Result<(), Failure> {
    let Rotate { name, proof } = options;
    let credential = present(client, name).await?;
    let ProofOptions { mint, import, certificate_name: certificate, network, .. } = proof;
    let is_chosen =
        mint.is_some() || import.is_some() || certificate.is_some() || network.is_some();
    let usual = match present_kind(&credential) {
        Some(kind) => kind,
        None if is_chosen => SecretKind::Token,
        None => {
            return Err(Failure::usage(format!(
                "{name} has not just tokens or just signing keys: say which kind of proof it gets, for \
                 example by --mint or --certificate-name"
            )));
        }
    };
    let prepared = PreparedProof::prepare(name, proof, usual)?;
    let old: Vec<&str> = credential.proofs.iter().map(|proof| &*proof.label).collect();
    // An AccessKey has one secret, so the old one would end at once.
    if let NewProof::SigningKey(SigningKey { access_key, .. }) = &prepared.proof
        && old.contains(&&*format!("key:{access_key}"))
    {
        return Err(Failure::failed(format!(
            "{name} has the AccessKey {access_key} already: give the new key another one, so that both are valid \
             side by side; or end the old one first, by `revoke {name} --proof key:{access_key}`"
        )));
    }
    give(client, name, &prepared, format).await?;
    if format == Format::Table && !old.is_empty() {
        output::text(&format!(
            "still valid: {}; when nobody uses it any more: `revoke {name} --proof LABEL`\n",
            old.join(", ")
        ))?;
    }
    Ok(())
}

/// Adds the proof, and shows its secret if nobody has that yet.
async fn give(
    client: &Client,
    credential: &str,
    prepared: &PreparedProof,
    format: Format,
) -> Result<(), Failure> {
    let added = client.add_proof(credential, &prepared.proof).await;
    let added = added.map_err(|error| prepared.not_added(error))?.value;
    let shown = prepared.shown(credential, &added);
    output::answer(format, &shown, || shown.for_people())?;
    Ok(())
}

impl AllowedOptions {
    fn credential(&self) -> Result<PutCredential, Failure> {
        // The name cluster refuses what is no pattern.
        let brokers = listed(&self.brokers);
        match (self.role, brokers.is_empty()) {
            (RoleName::Broker, true) => Err(Failure::usage(
                "--role broker needs --brokers: the brokers that it may register, such as \
                 DefaultCluster/broker-a",
            )),
            (RoleName::Reader | RoleName::Admin, false) => {
                Err(Failure::usage("--brokers goes with --role broker alone"))
            }
            (role, _) => Ok(PutCredential { role: role.into(), brokers }),
        }
    }
}

#[cfg(test)]
mod tests;
