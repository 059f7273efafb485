//! `signpost access`: shows and changes who may do what in the name cluster.
//!
//! | module | holds |
//! | --- | --- |
//! | [`options`] | the subcommands and their options |
//! | [`proof`] | new proofs: secrets that are made here, and keys that RocketMQ's programs have already |
//! | [`shown`] | formats answers for people (pure) |
//!
//! Secrets are made on this machine. The name cluster gets the hash of a token, and signing keys, which it encrypts.

mod options;
mod proof;
mod shown;

use std::time::Duration;

use signpost_client::types::{
    AccessMode, AccessRole, AccessStatus, CredentialEntry, NewProof, PutAccessMode, Refusals,
    SigningKey,
};
use signpost_client::{Client, ReadMode};

use self::options::AccessAction;
pub(crate) use self::options::{AccessArgs, ProofOptions, SecretKind};
pub(crate) use self::proof::PreparedProof;
use self::proof::present_kind;
use crate::cli::target::{Freshness, before_write};
use crate::failure::{Failure, OK};
use crate::key_file;
use crate::output::{self, Format};

pub(crate) async fn run(options: &AccessArgs, format: Format) -> Result<u8, Failure> {
    let client = before_write(options.target.admin_client()?).await?;
    let said = |written, what| output::written(format, written, what);
    match &options.action {
        AccessAction::Status(freshness) => {
            let status = read(&client, *freshness).await?;
            output::answer(format, &status, || shown::status(&status))?;
        }
        AccessAction::List(freshness) => {
            let credentials = read(&client, *freshness).await?.credentials;
            output::answer(format, &credentials, || shown::credentials(&credentials))?;
        }
        AccessAction::Add { name, allowed, proof } => {
            let credential = allowed.credential()?;
            if proof.network.is_some() && credential.role != AccessRole::Broker {
                return Err(Failure::usage("--network works only with --role broker"));
            }
            // A typing error must not change the role of somebody else's credential.
            if find(&client, name).await?.is_some() {
                return Err(Failure::failed(format!(
                    "there is a credential {name} already: `rotate` gives it a new proof, `change` another role"
                )));
            }
            let prepared = PreparedProof::prepare(name, proof, SecretKind::Token)?;
            let put = client.put_credential(name, &credential).await;
            put.map_err(|error| prepared.not_added(error, false))?;
            let left = format!("the credential is added; `revoke {name}` removes it");
            give(&client, name, &prepared, format).await.map_err(|why| why.with_line(left))?;
        }
        AccessAction::Change { name, allowed } => {
            let credential = allowed.credential()?;
            let before = present(&client, name).await?.role;
            let written = client.put_credential(name, &credential).await?.value;
            let (role, brokers) = (credential.role, credential.brokers.join(", "));
            let scope = if brokers.is_empty() { brokers } else { format!(" for {brokers}") };
            said(written, format!("{name} has the role {role}{scope} (its role was {before})"))?;
        }
        AccessAction::Rotate { name, proof } => rotate(&client, name, proof, format).await?,
        AccessAction::Revoke { name, proof: Some(label) } => {
            // The name cluster also reports success when it removes what is not there, so a stolen secret would stay
            // valid after a typing error.
            if present(&client, name).await?.proofs.iter().all(|proof| proof.label != *label) {
                let why = format!("{name} has no proof {label}: `list` shows those that it has");
                return Err(Failure::failed(why));
            }
            let written = client.remove_proof(name, label).await?.value;
            said(written, format!("{name} has no proof {label} any more"))?;
        }
        AccessAction::Revoke { name, proof: None } => {
            present(&client, name).await?;
            let written = client.remove_credential(name).await?.value;
            said(written, format!("{name} is revoked with all its proofs"))?;
        }
        AccessAction::Mode { mode, force, anonymous_reads } => {
            let (mode, anonymous_reads) = ((*mode).into(), *anonymous_reads);
            if mode == AccessMode::Enforced && !force {
                observe_brokers(&client).await?;
            }
            let set = PutAccessMode { mode, anonymous_reads, force: *force };
            let written = client.set_access_mode(&set).await?.value;
            said(written, format!("access control is in the mode {mode}"))?;
        }
        AccessAction::Refusals => {
            let refusals = client.refusals().await?.value;
            output::answer(format, &refusals, || shown::refusals(&refusals))?;
            require_all_members(&refusals)?;
        }
        AccessAction::Dismiss => {
            let forgotten = client.forget_refusals().await?.value;
            output::answer(format, &forgotten, || {
                format!("forgotten:\n{}", shown::refusals(&forgotten))
            })?;
            require_all_members(&forgotten)?;
        }
        AccessAction::BrokerKey { import: Some(file), access_key, .. } => {
            let key = key_file::read("import", file, access_key.as_deref())?;
            let written = client.set_broker_key(&key).await?.value;
            said(written, format!("calls to brokers are signed as {}", key.access_key))?;
        }
        AccessAction::BrokerKey { clear: false, .. } => {
            return Err(Failure::usage("give --import FILE or --clear"));
        }
        AccessAction::BrokerKey { .. } => {
            let written = client.remove_broker_key().await?.value;
            said(written, "calls to brokers are not signed any more".to_owned())?;
        }
    }
    Ok(OK)
}

/// Fails if a replica has not sent its list, because an empty list would then prove nothing.
fn require_all_members(refusals: &Refusals) -> Result<(), Failure> {
    match refusals.missing_members.is_empty() {
        true => Ok(()),
        false => {
            Err(Failure::failed("not all replicas have answered: repeat this when they are back"))
        }
    }
}

async fn read(client: &Client, freshness: Freshness) -> Result<AccessStatus, Failure> {
    freshness.value_of(client.access_status(freshness.mode()).await)
}

/// An empty list of refusals says nothing about a broker that has not called since the list began: at the change to
/// `observe`, at `dismiss`, or at a restart. So this waits until all have called, and refuses in the mode `open`.
async fn observe_brokers(client: &Client) -> Result<(), Failure> {
    let mode = client.access_status(ReadMode::Linearizable).await?.value.mode;
    let brokers = client.brokers(ReadMode::Linearizable).await?.value.brokers;
    let Some(ttl_ms) = brokers.iter().map(|broker| broker.lease_ttl_ms).max() else {
        return Ok(());
    };
    if mode == AccessMode::Open {
        return Err(Failure::failed(
            "not enforced: brokers are registered, and in the mode open nobody knows whether they would be \
             refused; run `signpost access mode observe` first, or add --force",
        ));
    }
    // If the list is not empty, the leader refuses the switch anyway, so there is no need to wait.
    if mode == AccessMode::Observe && client.refusals().await?.value == Refusals::default() {
        // A healthy broker renews within half its ttl.
        let seconds = (ttl_ms / 2).div_ceil(1000);
        output::complain(format!("signpost: waiting {seconds} s for every broker's next renewal"));
        tokio::time::sleep(Duration::from_secs(seconds)).await;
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

async fn rotate(
    client: &Client,
    name: &str,
    proof: &ProofOptions,
    format: Format,
) -> Result<(), Failure> {
    let credential = present(client, name).await?;
    let ProofOptions { mint, import, certificate_name: certificate, network, .. } = proof;
    let is_chosen =
        mint.is_some() || import.is_some() || certificate.is_some() || network.is_some();
    let Some(usual) = present_kind(&credential).or(is_chosen.then_some(SecretKind::Token)) else {
        return Err(Failure::usage(format!(
            "the proofs of {name} do not show which kind the new one should be: choose it, for \
             example by --mint or --certificate-name"
        )));
    };
    let prepared = PreparedProof::prepare(name, proof, usual)?;
    let old: Vec<&str> = credential.proofs.iter().map(|proof| &*proof.label).collect();
    // An AccessKey has one secret, so the old secret would become invalid at once.
    if let NewProof::SigningKey(SigningKey { access_key, .. }) = &prepared.proof
        && old.contains(&&*format!("key:{access_key}"))
    {
        return Err(Failure::failed(format!(
            "{name} has the AccessKey {access_key} already. If you are repeating this command, nothing is left to do. \
             Otherwise choose another AccessKey, so that both are valid side by side; or end the old one first, by `revoke {name} --proof key:{access_key}`"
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

/// Adds the proof, and prints its secret if that is new and was not written to a file.
async fn give(
    client: &Client,
    name: &str,
    prepared: &PreparedProof,
    format: Format,
) -> Result<(), Failure> {
    let added = client.add_proof(name, &prepared.proof).await.map_err(|error| {
        let advice = if error.is_definite() {
            "does not have this proof: `rotate` tries again, with this proof or another one"
        } else {
            "may have this proof: `list` shows that"
        };
        prepared.not_added(error, true).with_line(format!("{name} {advice}"))
    })?;
    prepared.shown(name, &added.value).print(format)
}

#[cfg(test)]
mod tests;
