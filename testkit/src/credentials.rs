//! Access control in the cluster that a benchmark measures. With `SIGNPOST_ACCESS=enforced` every scenario runs under it: writes
//! over HTTP show a token, brokers on port 9876 are known by their network, and everybody may read.

use std::sync::LazyLock;

use ring::digest::{SHA256, digest};
use signpost_client::types::{AccessMode, AccessRole, NewProof, PutAccessMode, PutCredential};
use signpost_client::{CallError, Client};

/// The token for writes. `None` means that access is open.
pub static TOKEN: LazyLock<Option<&str>> = LazyLock::new(|| {
    let is_enforced = std::env::var_os("SIGNPOST_ACCESS").is_some_and(|mode| mode == "enforced");
    is_enforced.then_some("a-token-for-benchmarks-and-nothing-else")
});

/// Adds the credentials that the scenarios need, and enforces access control.
pub async fn enforce(admin: &Client) -> Result<(), CallError> {
    if let Some(token) = *TOKEN {
        let hash = hex::encode(digest(&SHA256, token.as_bytes()));
        let writers = PutCredential { role: AccessRole::Admin, brokers: Vec::new() };
        admin.put_credential("writers", &writers).await?;
        admin.add_proof("writers", &NewProof::TokenSha256(hash)).await?;
        let brokers = PutCredential { role: AccessRole::Broker, brokers: vec!["*/*".into()] };
        admin.put_credential("brokers", &brokers).await?;
        admin.add_proof("brokers", &NewProof::Network("127.0.0.0/8".into())).await?;
    }
    let mode = PutAccessMode { mode: AccessMode::Enforced, ..PutAccessMode::default() };
    admin.set_access_mode(&mode).await?;
    Ok(())
}
