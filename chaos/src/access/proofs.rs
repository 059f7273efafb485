//! The credentials of a run, and which of them clients present. Nothing here is secret: they end with the run.

use signpost_namesrv::routes::command::RouteCommand;
use signpost_remoting::{RemotingCommand, SigningKey};

use crate::history::Call;

/// The credential of all brokers.
pub(crate) const BROKERS: &str = "brokers";
/// The credential of operators. Clients need it, too, for writes that belong to no broker.
pub(crate) const OPERATORS: &str = "operators";
/// The credential of a broker that does not exist.
pub(super) const OTHER_BROKER: &str = "other-broker";
/// The credential of an operator who has left. It is removed before anybody uses it.
pub(super) const FORMER_OPERATOR: &str = "former-operator";
/// No credential has this name.
const NOBODY: &str = "nobody";

/// The key with which replicas encrypt signing secrets, in the format of their key file.
pub const SECRETS_KEY: &str = "ZW5jcnlwdHMtdGhlLXNlY3JldHMtb2YtdGVzdC1ydW4=";

/// The token of a credential. The secret of its signing key is the same text.
pub(crate) fn token_of(credential: &str) -> String {
    format!("the-token-of-{credential}")
}

/// Whether this credential belongs to legitimate callers, and not to intruders.
pub(crate) fn is_entitled(credential: &str) -> bool {
    [BROKERS, OPERATORS].contains(&credential)
}

/// The proof of identity that a client presents with its calls.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientProof {
    /// Nothing, because access control is open.
    #[default]
    Nothing,
    /// The credential that each call needs.
    Own,
    /// The credential of a broker other than the one that the client registers.
    OtherBroker,
    /// A token that no credential has.
    Unknown,
    /// A credential that was removed.
    Removed,
}

impl ClientProof {
    /// The proofs that intruders present. None of them permits the writes that an intruder tries.
    pub const OF_INTRUDERS: [ClientProof; 3] =
        [ClientProof::OtherBroker, ClientProof::Unknown, ClientProof::Removed];

    /// The name of the credential that a broker presents.
    fn credential(self) -> Option<&'static str> {
        match self {
            ClientProof::Nothing => None,
            ClientProof::Own => Some(BROKERS),
            ClientProof::OtherBroker => Some(OTHER_BROKER),
            ClientProof::Unknown => Some(NOBODY),
            ClientProof::Removed => Some(FORMER_OPERATOR),
        }
    }

    /// The token that a call over HTTP carries.
    pub(crate) fn token(self, call: &Call) -> Option<String> {
        use RouteCommand::{Patch, Register, Unregister};
        let credential = match call {
            Call::Write(Register(_) | Patch(_) | Unregister(_)) => self.credential()?,
            // Other writes change what belongs to no broker.
            Call::Write(_) if self == ClientProof::Own => OPERATORS,
            _ => self.credential()?,
        };
        Some(token_of(credential))
    }

    /// Signs a request of a stock broker.
    pub fn sign(self, request: &mut RemotingCommand) {
        if let Some(credential) = self.credential() {
            SigningKey::new(credential, &token_of(credential)).sign(request);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{Read, ReadTarget};

    #[test]
    fn each_call_shows_the_credential_that_it_needs() {
        let topic = "t".to_owned();
        let delete = Call::Write(RouteCommand::DeleteTopic { topic, cluster: None });
        let read = Call::Read(Read::linearizable(ReadTarget::Brokers));
        let shown = |proof: ClientProof| [proof.token(&delete), proof.token(&read)];
        assert_eq!(shown(ClientProof::Nothing), [None, None]);
        assert_eq!(shown(ClientProof::Own), [OPERATORS, BROKERS].map(|of| Some(token_of(of))));
        for proof in ClientProof::OF_INTRUDERS {
            let [write, read] = shown(proof);
            assert!(write.is_some() && write == read, "{proof:?}");
            assert!(!is_entitled(proof.credential().expect("it shows something")));
        }
    }

    #[test]
    fn requests_are_signed_unless_access_control_is_open() {
        let key = SigningKey::new(BROKERS, &token_of(BROKERS));
        let signed = |proof: ClientProof| {
            let mut request = RemotingCommand::request(103);
            proof.sign(&mut request);
            (key.has_signed(&request), request == RemotingCommand::request(103))
        };
        assert_eq!(signed(ClientProof::Own), (true, false));
        assert_eq!(signed(ClientProof::Unknown), (false, false));
        assert_eq!(signed(ClientProof::Nothing), (false, true));
    }
}
