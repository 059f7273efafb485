//! Signatures that do not prove who has sent a request. The caller, the log and the list of refused calls all get the
//! same reason from here.

use std::borrow::Cow;

use crate::errors::ServiceError;

/// Why a signature does not prove who has sent a request.
pub(crate) enum Doubt {
    /// No credential has its AccessKey. This is nothing unusual: clients sign for their brokers.
    UnknownKey,
    /// It was made with another SecretKey.
    Wrong,
    /// Whoever has seen a signed request in plain text can send it again, even as another one.
    PlainText,
    /// This replica cannot check it.
    Unchecked(ServiceError),
}

impl Doubt {
    /// The name of a call whose sender is in doubt. Operators see it in the history and in the list of refused calls.
    pub(crate) fn name(&self, call: &'static str, access_key: &str) -> Cow<'static, str> {
        let doubt = match self {
            Self::UnknownKey => return call.into(),
            Self::Wrong => "wrong signature",
            Self::PlainText => "signature in plain text",
            Self::Unchecked(_) => "signature not checked",
        };
        format!("{call} ({doubt} of AccessKey {access_key})").into()
    }

    /// How the list of refused calls shows a call with this [`name`](Self::name). Calls with an unknown AccessKey are listed
    /// separately from unsigned ones. The key is left out, because anybody could fill the list with keys.
    pub(super) fn listed_name(&self, name: &str) -> String {
        match self {
            Self::UnknownKey => format!("{name} (unknown AccessKey)"),
            _ => name.to_owned(),
        }
    }

    /// Why this call is refused. `why` is what the rules say to an anonymous caller.
    pub(super) fn explain(&self, call: &str, why: &str) -> String {
        match self {
            Self::UnknownKey => {
                format!("no credential has the AccessKey with which this call is signed; {why}")
            }
            Self::Wrong => format!(
                "{call}: its credential has another SecretKey; correct that of the client, or let it sign nothing"
            ),
            Self::PlainText => format!(
                "{call}: a signature allows a change only over TLS (in Java: -Dtls.enable=true), or from \
                 --trusted-networks, because whoever has seen it in plain text can send it again"
            ),
            Self::Unchecked(error) => format!("{call}: {error}"),
        }
    }
}
