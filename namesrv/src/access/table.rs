//! The access table, and the search for the owner of a proof.

use std::net::IpAddr;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use signpost_raft::machine::Index;
use signpost_remoting::Network;

use super::caller::Identity;
use super::change::{
    AccessChange, AccessConflict, AccessMode, AccessSettings, AccessWrite, BrokersKey,
};
use super::credential::{AccessRole, Credential, KnownProof, Proof, label};
use super::sealing::SealedSecret;
use crate::routes::command::Name;

/// Who may do what, at one log index.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessTable {
    settings: AccessSettings,
    credentials: OrdMap<Name, Arc<Credential>>,
    /// Derived: the credential that has each proof, by the proof's label.
    owners: OrdMap<Name, Name>,
    /// Derived: the networks that prove something, the smallest first.
    networks: Vec<(Network, Identity)>,
}

/// The row that a change writes, if any, or why the change is refused.
type AccessDecision = Result<Option<AccessWrite>, AccessConflict>;

/// The SHA-256 of a token, which is all that the table has of it.
pub(crate) fn token_hash(token: &str) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

impl AccessTable {
    pub(crate) fn settings(&self) -> &AccessSettings {
        &self.settings
    }

    /// What happens to calls that the rules do not allow.
    pub fn mode(&self) -> AccessMode {
        self.settings.mode
    }

    pub(crate) fn brokers_key(&self) -> Option<&BrokersKey> {
        self.settings.brokers_key.as_ref()
    }

    /// The credential with this name.
    pub fn credential(&self, name: &str) -> Option<&Arc<Credential>> {
        self.credentials.get(name)
    }

    /// All credentials, sorted by name.
    pub fn credentials(&self) -> impl ExactSizeIterator<Item = (&Name, &Arc<Credential>)> {
        self.credentials.iter()
    }

    /// Like [`Self::credentials`], but returns a copy that does not borrow the table. This takes constant time.
    pub(crate) fn frozen_credentials(&self) -> OrdMap<Name, Arc<Credential>> {
        self.credentials.clone()
    }

    /// All signing keys of callers: the name of the credential, the AccessKey and the secret.
    pub(crate) fn signing_keys(&self) -> impl Iterator<Item = (&Name, &str, &SealedSecret)> {
        self.credentials.iter().flat_map(|(name, credential)| {
            credential.proofs.values().filter_map(move |known| match &known.proof {
                Proof::SigningKey { access_key, secret } => Some((name, &**access_key, secret)),
                _ => None,
            })
        })
    }

    /// The role of a caller as the table has it now.
    pub(crate) fn role_of(&self, identity: &Identity) -> AccessRole {
        match identity {
            Identity::Operator { .. } => AccessRole::Admin,
            _ => self.credential_of(identity).map_or(AccessRole::Anonymous, |known| known.role),
        }
    }

    /// The credential that this identity stands for, if it still exists and still has the proof that was shown.
    pub(super) fn credential_of(&self, identity: &Identity) -> Option<&Arc<Credential>> {
        let Identity::Credential { name, proof } = identity else { return None };
        self.credentials.get(name).filter(|credential| credential.proofs.contains_key(proof))
    }

    /// Whoever has this AccessKey, and the secret that its signatures must be checked with.
    pub(crate) fn signer(&self, access_key: &str) -> Option<(Identity, &SealedSecret)> {
        match self.owner(&label::key(access_key))? {
            (identity, Proof::SigningKey { secret, .. }) => Some((identity, secret)),
            _ => None,
        }
    }

    /// Whoever has the token with this SHA-256.
    pub(crate) fn holder_of_token(&self, hash: &[u8; 32]) -> Option<Identity> {
        let (identity, proof) = self.owner(&label::token(hash))?;
        matches!(proof, Proof::Token { sha256 } if sha256 == hash).then_some(identity)
    }

    /// Whoever has a certificate with one of these DNS names. The first one that is known counts.
    pub(crate) fn holder_of_certificate(&self, names: &[String]) -> Option<Identity> {
        names.iter().find_map(|name| Some(self.owner(&label::certificate(name))?.0))
    }

    /// The broker that may call from this address without any other proof.
    pub(crate) fn holder_of_network(&self, address: IpAddr) -> Option<Identity> {
        let known = self.networks.iter().find(|(network, _)| network.contains(address));
        known.map(|(_, identity)| identity.clone())
    }

    fn owner(&self, label: &str) -> Option<(Identity, &Proof)> {
        let (label, owner) = self.owners.get_key_value(label)?;
        let known = self.credentials.get(owner)?.proofs.get(label)?;
        Some((Identity::Credential { name: owner.clone(), proof: label.clone() }, &known.proof))
    }

    /// Decides what a change writes. `None` means that nothing would change.
    ///
    /// # Errors
    /// The change conflicts with the content of the table.
    pub(crate) fn decide(&self, index: Index, change: AccessChange) -> AccessDecision {
        match change {
            AccessChange::PutCredential { name, role, brokers } => {
                let before = self.credentials.get(&*name);
                if before.is_some_and(|before| before.role == role && before.brokers == brokers) {
                    return Ok(None);
                }
                if role != AccessRole::Broker && before.is_some_and(|before| before.has_network()) {
                    return Err(AccessConflict::NetworkProvesBrokersOnly { credential: name });
                }
                let proofs = before.map(|before| before.proofs.clone()).unwrap_or_default();
                let credential = Credential { role, brokers, proofs };
                Ok(Some(AccessWrite::Credential(name.into(), Some(credential))))
            }
            AccessChange::RemoveCredential { name } => {
                let known = self.credentials.get_key_value(&*name);
                Ok(known.map(|(name, _)| AccessWrite::Credential(name.clone(), None)))
            }
            AccessChange::AddProof { credential, proof } => self.add(index, credential, proof),
            AccessChange::RemoveProof { credential, label } => {
                let Some((name, before)) = self.credentials.get_key_value(&*credential) else {
                    return Ok(None);
                };
                let mut after = Credential::clone(before);
                let is_removed = after.proofs.remove(&*label).is_some();
                Ok(is_removed.then(|| AccessWrite::Credential(name.clone(), Some(after))))
            }
            AccessChange::SetMode { mode, anonymous_reads } => {
                let mode = mode.unwrap_or(self.settings.mode);
                let anonymous_reads = anonymous_reads.unwrap_or(self.settings.anonymous_reads);
                let settings = self.settings.clone();
                Ok(self.new_settings(AccessSettings { mode, anonymous_reads, ..settings }))
            }
            AccessChange::SetBrokersKey(brokers_key) => {
                Ok(self.new_settings(AccessSettings { brokers_key, ..self.settings }))
            }
        }
    }

    fn new_settings(&self, settings: AccessSettings) -> Option<AccessWrite> {
        (settings != self.settings).then_some(AccessWrite::Settings(settings))
    }

    fn add(&self, index: Index, credential: String, proof: Proof) -> AccessDecision {
        let Some((name, before)) = self.credentials.get_key_value(&*credential) else {
            return Err(AccessConflict::UnknownCredential { name: credential });
        };
        if matches!(proof, Proof::Network { .. }) && before.role != AccessRole::Broker {
            return Err(AccessConflict::NetworkProvesBrokersOnly { credential });
        }
        let label = proof.label();
        if before.proofs.get(&*label).is_some_and(|known| known.proof == proof) {
            return Ok(None);
        }
        if let Some(owner) = self.owners.get(&*label) {
            // A signing key's secret may be replaced. Any other equal label is a conflict, even that of two different tokens.
            let replaces = owner == name && matches!(proof, Proof::SigningKey { .. });
            if !replaces {
                return Err(AccessConflict::ProofTaken { label, credential: owner.to_string() });
            }
        }
        let mut after = Credential::clone(before);
        after.proofs.insert(label.into(), KnownProof { proof, added: index });
        Ok(Some(AccessWrite::Credential(name.clone(), Some(after))))
    }

    /// Replaces the settings. Returns the former ones.
    pub(crate) fn set_settings(&mut self, settings: AccessSettings) -> AccessSettings {
        std::mem::replace(&mut self.settings, settings)
    }

    /// Sets or removes a credential. Returns the former one.
    pub(crate) fn set_credential(
        &mut self,
        name: &Name,
        credential: Option<Arc<Credential>>,
    ) -> Option<Arc<Credential>> {
        let before = match &credential {
            Some(after) => self.credentials.insert(name.clone(), after.clone()),
            None => self.credentials.remove(name),
        };
        for label in before.iter().flat_map(|before| before.proofs.keys()) {
            self.owners.remove(label);
        }
        for label in credential.iter().flat_map(|after| after.proofs.keys()) {
            self.owners.insert(label.clone(), name.clone());
        }
        if before.iter().chain(&credential).any(|of| of.has_network()) {
            self.networks = self.derive_networks();
        }
        before
    }

    fn derive_networks(&self) -> Vec<(Network, Identity)> {
        let from = (Bound::Included(label::NETWORK), Bound::Unbounded);
        let mut networks = Vec::new();
        for (label, credential) in self.owners.range::<_, str>(from) {
            let Some(text) = label.strip_prefix(label::NETWORK) else { break };
            if let Ok(network) = text.parse::<Network>() {
                let (name, proof) = (credential.clone(), label.clone());
                networks.push((network, Identity::Credential { name, proof }));
            }
        }
        networks.sort_by_key(|(network, _)| std::cmp::Reverse(network.prefix()));
        networks
    }

    /// Checks what is derived, and that each proof belongs to one credential.
    pub(crate) fn check(&self) -> Result<(), String> {
        let mut anew = Self { settings: self.settings.clone(), ..Self::default() };
        for (name, credential) in &self.credentials {
            for (label, KnownProof { proof, .. }) in &credential.proofs {
                if **label != *proof.label() {
                    return Err(format!("credential {name} has {proof:?} under {label}"));
                }
                if let Some(owner) = anew.owners.get(label) {
                    return Err(format!("{label} belongs to credentials {owner} and {name}"));
                }
            }
            anew.set_credential(name, Some(credential.clone()));
        }
        match anew == *self {
            true => Ok(()),
            false => Err("the index of proofs is not what the credentials say".into()),
        }
    }
}
