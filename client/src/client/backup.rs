//! Downloads a backup.

use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use tokio::time::timeout;

use super::{CallResult, Client, ReadMode};
use crate::outcome::{Answer, CallError, Cause};

/// The bytes of a backup, as they arrive from one replica.
#[derive(Debug)]
pub struct BackupDownload {
    body: Incoming,
    replica: String,
    patience: Duration,
}

impl Client {
    /// `GET /v1/backup`: all tables at one index. It needs an administrator. Replicas are tried as for any read, until
    /// one begins to answer.
    pub async fn backup(&self, mode: ReadMode) -> CallResult<BackupDownload> {
        let request = mode.request("/v1/backup").by_admin();
        let raw = self.shared.call(&request, self.call_timeout).await?;
        let replica = raw.freshness.replica.clone();
        let Some(body) = raw.unread else {
            return Err(CallError::Failed(Cause::Malformed(format!("{replica}: it is no backup"))));
        };
        let value = BackupDownload { body, replica, patience: self.call_timeout };
        Ok(Answer { value, freshness: raw.freshness })
    }
}

impl BackupDownload {
    /// The next bytes. `None` means that all have arrived.
    ///
    /// # Errors
    /// The connection has ended, or nothing has arrived for as long as a call may take.
    pub async fn next_bytes(&mut self) -> Result<Option<Bytes>, CallError> {
        let why = match timeout(self.patience, self.body.frame()).await {
            Ok(None) => return Ok(None),
            Ok(Some(Ok(frame))) => return Ok(Some(frame.into_data().unwrap_or_default())),
            Ok(Some(Err(error))) => error.to_string(),
            Err(_elapsed) => "nothing has arrived in time".to_owned(),
        };
        let why = format!("{}: the backup is incomplete: {why}", self.replica);
        Err(CallError::Failed(Cause::NoAnswer(why)))
    }
}
