//! The calls by which an administrator changes access control, and sees what is refused.

use hex::FromHex;
use signpost_api::{NewProof, ProofAdded, Refusals, SigningKey};
use signpost_remoting::Network;
use tokio::time::Instant;

use super::AdmittedCaller;
use crate::access::{AccessChange, AccessRole, BrokerPattern, BrokersKey, Need, Proof};
use crate::answers::Written;
use crate::errors::ServiceError;

/// All of these need an administrator in every mode. Otherwise anybody could become one before the rules are enforced.
impl AdmittedCaller {
    /// Creates a credential without proofs, or changes its role and the brokers that it may speak for. The role broker
    /// needs patterns such as `DefaultCluster/*`, and other roles have none.
    pub(crate) async fn put_credential(
        &self,
        name: String,
        role: AccessRole,
        brokers: &[String],
        deadline: Instant,
    ) -> Result<Written, ServiceError> {
        let pattern = |text: &String| {
            text.parse().map_err(|expected: String| ServiceError::invalid("brokers", expected))
        };
        let brokers: Result<Vec<BrokerPattern>, _> = brokers.iter().map(pattern).collect();
        let change = AccessChange::PutCredential { name, role, brokers: brokers? };
        self.change_access(change, deadline).await
    }

    pub(crate) async fn add_proof(
        &self,
        credential: String,
        proof: NewProof,
        deadline: Instant,
    ) -> Result<ProofAdded, ServiceError> {
        let proof = self.proof(&credential, proof)?;
        let label = proof.label();
        let change = AccessChange::AddProof { credential, proof };
        let Written { index, .. } = self.change_access(change, deadline).await?;
        Ok(ProofAdded { index, label })
    }

    /// Sets or removes AccessKey and secret with which calls to brokers are signed.
    pub(crate) async fn set_brokers_key(
        &self,
        key: Option<SigningKey>,
        deadline: Instant,
    ) -> Result<Written, ServiceError> {
        let encrypt = |key: SigningKey| {
            let secret = self.service.access.secrets.encrypt("", &key);
            secret.map(|secret| BrokersKey { access_key: key.access_key, secret })
        };
        let key = key.map(encrypt).transpose()?;
        self.change_access(AccessChange::SetBrokersKey(key), deadline).await
    }

    /// The calls that all members have refused, or would refuse if the rules were enforced. With `forget`, they also
    /// forget these calls.
    pub(crate) async fn refused_calls(
        &self,
        forget: bool,
        deadline: Instant,
    ) -> Result<Refusals, ServiceError> {
        self.service.access.judge(&self.caller, &Need::AdminAlways)?;
        Ok(self.service.ask_members(forget, deadline).await)
    }

    fn proof(&self, credential: &str, proof: NewProof) -> Result<Proof, ServiceError> {
        Ok(match proof {
            NewProof::SigningKey(key) => {
                let secret = self.service.access.secrets.encrypt(credential, &key)?;
                Proof::SigningKey { access_key: key.access_key, secret }
            }
            NewProof::TokenSha256(text) => {
                let expected = |_| ServiceError::invalid("tokenSha256", "64 hexadecimal digits");
                Proof::Token { sha256: FromHex::from_hex(text).map_err(expected)? }
            }
            NewProof::Certificate(name) => Proof::Certificate { name: name.to_ascii_lowercase() },
            NewProof::Network(text) => {
                let network: Network = text.parse().map_err(|why: String| {
                    ServiceError::invalid("network", why.trim_start_matches("expected "))
                })?;
                Proof::Network { network: network.to_string() }
            }
        })
    }
}
