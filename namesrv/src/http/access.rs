//! `/v1/access`: who may do what, and how that is changed.
//!
//! A body may hold a secret, even in a field where none belongs. So a refusal quotes nothing of the body.

use signpost_api as types;

use super::names;
use super::problem::HttpResult;
use super::request::CallerRequest;
use crate::access::{AccessChange, AccessRole, Credential};
use crate::answers::ModeChange;

/// `GET /v1/access`: the mode and all credentials, without their secrets.
pub(super) async fn status(request: CallerRequest) -> HttpResult {
    let api = request.api.clone();
    let (view, headers) = request.view().await?;
    let table = view.tables.access();
    Ok(headers.json(types::AccessStatus {
        mode: table.mode(),
        anonymous_reads: table.settings().anonymous_reads,
        broker_key: table.brokers_key().map(|key| key.access_key.clone()),
        credentials: table.credentials().map(|(name, of)| credential_entry(name, of)).collect(),
        problems: api.service.access.problems(),
    }))
}

/// `PUT /v1/access/mode`: what happens to calls that are not allowed.
pub(super) async fn set_mode(mut request: CallerRequest) -> HttpResult {
    let (types::PutAccessMode { mode, anonymous_reads, force }, due) =
        request.secret_json().await?;
    let change = ModeChange { mode: Some(mode), anonymous_reads, force };
    Ok(request.api.written(request.sender.change_access_mode(change, due).await?))
}

/// `PUT /v1/access/credentials/{name}`: creates a credential without proofs, or changes what one allows.
pub(super) async fn put_credential(mut request: CallerRequest<String>) -> HttpResult {
    names::registered("name", &request.path)?;
    let (types::PutCredential { role, brokers }, due) = request.secret_json().await?;
    let role = match role {
        types::AccessRole::Reader => AccessRole::Reader,
        types::AccessRole::Broker => AccessRole::Broker,
        types::AccessRole::Admin => AccessRole::Admin,
    };
    Ok(request.api.written(request.sender.put_credential(request.path, role, &brokers, due).await?))
}

/// `DELETE /v1/access/credentials/{name}`: removes it with all its proofs. Succeeds also when there is none.
pub(super) async fn remove_credential(mut request: CallerRequest<String>) -> HttpResult {
    names::registered("name", &request.path)?;
    let due = request.no_body().await?;
    let change = AccessChange::RemoveCredential { name: request.path };
    Ok(request.api.written(request.sender.change_access(change, due).await?))
}

/// `POST /v1/access/credentials/{name}/proofs`: adds a proof. Earlier ones stay valid.
pub(super) async fn add_proof(mut request: CallerRequest<String>) -> HttpResult {
    names::registered("name", &request.path)?;
    let (proof, due) = request.secret_json::<types::NewProof>().await?;
    let added = request.sender.add_proof(request.path, proof, due).await?;
    Ok(request.api.answer(added.index, added))
}

/// `DELETE /v1/access/credentials/{name}/proofs/{label}`: removes one proof. Succeeds also when there is none.
pub(super) async fn remove_proof(mut request: CallerRequest<(String, String)>) -> HttpResult {
    names::registered("name", &request.path.0)?;
    names::registered("label", &request.path.1)?;
    let due = request.no_body().await?;
    let change = AccessChange::RemoveProof { credential: request.path.0, label: request.path.1 };
    Ok(request.api.written(request.sender.change_access(change, due).await?))
}

/// `GET /v1/access/refusals`: the calls of the last day that members have refused, or would refuse.
pub(super) async fn refusals(request: CallerRequest) -> HttpResult {
    request.no_query()?;
    let refused = request.sender.refused_calls(false, request.deadline.at).await?;
    Ok(request.api.status_answer(refused))
}

/// `DELETE /v1/access/refusals`: answers like [`refusals`], and the members forget these calls.
pub(super) async fn forget_refusals(mut request: CallerRequest) -> HttpResult {
    let due = request.no_body().await?;
    let refused = request.sender.refused_calls(true, due).await?;
    Ok(request.api.status_answer(refused))
}

/// `PUT /v1/access/broker-key`: the key with which replicas sign their calls to brokers.
pub(super) async fn set_broker_key(mut request: CallerRequest) -> HttpResult {
    let (key, due) = request.secret_json().await?;
    Ok(request.api.written(request.sender.set_brokers_key(Some(key), due).await?))
}

/// `DELETE /v1/access/broker-key`: replicas no longer sign their calls to brokers.
pub(super) async fn remove_broker_key(mut request: CallerRequest) -> HttpResult {
    let due = request.no_body().await?;
    Ok(request.api.written(request.sender.set_brokers_key(None, due).await?))
}

fn credential_entry(name: &str, credential: &Credential) -> types::CredentialEntry {
    let role = match credential.role {
        // No credential is anonymous.
        AccessRole::Anonymous | AccessRole::Reader => types::AccessRole::Reader,
        AccessRole::Broker => types::AccessRole::Broker,
        AccessRole::Admin => types::AccessRole::Admin,
    };
    let brokers = credential.brokers.iter().map(ToString::to_string).collect();
    let proofs = credential.proofs.iter();
    let proofs =
        proofs.map(|(label, of)| types::ProofEntry { label: label.to_string(), added: of.added });
    types::CredentialEntry { name: name.to_owned(), role, brokers, proofs: proofs.collect() }
}
