//! Who has sent a request, and whether it may make this call. Each request is judged anew, because a credential may be
//! removed while a connection is open.
//!
//! A signature counts first, and then the client's certificate. A broker that has neither is known by its network.

use std::borrow::Cow;
use std::net::IpAddr;
use std::sync::Arc;

use signpost_raft::blocking::{LARGE_BYTES, run_blocking_if};
use signpost_remoting::signature::access_key_of;
use signpost_remoting::{Connection, RemotingCommand, request as code};

use super::Shared;
use crate::access::{AccessMode, AccessTable, Identity, Need};
use crate::errors::ServiceError;
use crate::service::{AdmittedCaller, Doubt};

/// Whoever has sent a request.
struct Sender {
    identity: Identity,
    /// The call, as logs and refusals name it.
    call: Cow<'static, str>,
    /// Why the signature does not prove the identity.
    doubt: Option<Doubt>,
}

impl Shared {
    /// The fast check for nearly all reads: everybody may read, or a credential has signed the request. The sender need
    /// not be identified, because the role of every credential may read. `false` leaves the question open.
    pub(super) fn surely_may_read(
        &self,
        table: &Arc<AccessTable>,
        request: &RemotingCommand,
    ) -> bool {
        if table.mode() == AccessMode::Open {
            return true;
        }
        let Some(key) = access_key_of(request) else { return table.settings().anonymous_reads };
        // The signature covers the body, which may be too large to be hashed on this thread.
        request.body.is_empty() && self.service.access.secrets.has_signed(table, key, request)
    }

    /// Checks that the sender of a request may read.
    ///
    /// # Errors
    /// It may not, or has signed wrongly, and the rules are enforced.
    pub(super) fn check_reader(
        &self,
        connection: &Connection,
        request: &RemotingCommand,
    ) -> Result<(), ServiceError> {
        if self.surely_may_read(self.service.published.peek().tables.access(), request) {
            return Ok(());
        }
        let sender = self.sender_of(connection, request, &Need::Read);
        let (need, host) = (sender.need(&Need::Read), Some(host_of(connection)));
        self.service.access.check(&sender.identity, need, host, &sender.call, sender.doubt.as_ref())
    }

    /// Admits the sender of a request that changes something, or renews a lease. The sender is identified in open mode
    /// too, because the leader may already know that the rules are enforced.
    ///
    /// # Errors
    /// It may not do this, or has signed wrongly, and the rules are enforced.
    pub(super) fn admit(
        &self,
        connection: &Connection,
        request: &RemotingCommand,
        need: &Need<'_>,
    ) -> Result<AdmittedCaller, ServiceError> {
        let sender = self.sender_of(connection, request, need);
        let (need, host) = (sender.need(need), Some(host_of(connection)));
        self.service.admit(sender.identity, need, host, sender.call, sender.doubt.as_ref())
    }

    /// Whether the rules allow a request, whatever the mode. Nothing is counted or logged.
    pub(super) fn is_allowed(
        &self,
        connection: &Connection,
        request: &RemotingCommand,
        need: &Need<'_>,
    ) -> bool {
        let sender = self.sender_of(connection, request, need);
        let view = self.service.reads().view_unchecked();
        view.tables.judge(&sender.identity, sender.need(need)).is_ok()
    }

    fn sender_of(
        &self,
        connection: &Connection,
        request: &RemotingCommand,
        need: &Need<'_>,
    ) -> Sender {
        let call = code::name(request.code);
        let doubt = match self.signer_of(request) {
            Ok(Some(identity)) if *need == Need::Read || self.is_private(connection) => {
                return Sender { identity, call: call.into(), doubt: None };
            }
            Ok(Some(_)) => Some(Doubt::PlainText),
            Ok(None) => None,
            Err(doubt) => Some(doubt),
        };
        if !matches!(doubt, Some(Doubt::Wrong))
            && let Some(identity) = self.known_by_connection(connection, need)
        {
            return Sender { identity, call: call.into(), doubt: None };
        }
        let access_key = access_key_of(request).unwrap_or_default();
        let call = doubt.as_ref().map_or(call.into(), |doubt| doubt.name(call, access_key));
        Sender { identity: Identity::Anonymous, call, doubt }
    }

    /// Who has signed this request. `None` means that it is not signed.
    fn signer_of(&self, request: &RemotingCommand) -> Result<Option<Identity>, Doubt> {
        let Some(access_key) = access_key_of(request) else { return Ok(None) };
        let signer = self.service.access.signer(access_key).map_err(Doubt::Unchecked)?;
        let (identity, key) = signer.ok_or(Doubt::UnknownKey)?;
        // The signature covers the body, and a registration may be large.
        let is_large = request.body.len() >= LARGE_BYTES;
        match run_blocking_if(is_large, || key.has_signed(request)) {
            true => Ok(Some(identity)),
            false => Err(Doubt::Wrong),
        }
    }

    /// Whoever has the client's certificate, or else the broker that is known by its network alone.
    fn known_by_connection(&self, connection: &Connection, need: &Need<'_>) -> Option<Identity> {
        let access = &self.service.access;
        let holder = access.holder_of_certificate(connection.tls().names());
        holder.or_else(|| match need {
            Need::Broker(_) | Need::Read => access.holder_of_network(host_of(connection)),
            _ => None,
        })
    }

    /// Whether nobody else can have read what arrives on this connection. For plain text through a load balancer,
    /// both the balancer and the client must be in trusted networks.
    fn is_private(&self, connection: &Connection) -> bool {
        let is_trusted = |host: IpAddr| {
            self.config.trusted_networks.iter().any(|network| network.contains(host))
        };
        connection.tls().is_encrypted()
            || (is_trusted(connection.peer().ip()) && is_trusted(connection.origin().ip()))
    }
}

/// The client's host, also behind a load balancer that is trusted to name it.
pub(super) fn host_of(connection: &Connection) -> IpAddr {
    connection.origin().ip().to_canonical()
}

impl Sender {
    /// The rights that the sender needs. A wrong signature must be refused whatever the call needs. Its sender is
    /// anonymous, so requiring an administrator has that effect.
    fn need<'n>(&self, need: &'n Need<'n>) -> &'n Need<'n> {
        match self.doubt {
            Some(Doubt::Wrong) => &Need::Admin,
            _ => need,
        }
    }
}

#[cfg(test)]
mod tests;
