//! Who asks for something. Calls carry it to the leader, and log entries keep it.

#![expect(missing_docs, reason = "a field has a comment only where its name does not say enough")]

use std::borrow::Cow;
use std::cell::Cell;
use std::net::IpAddr;

use derive_more::Display;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use signpost_raft::machine::NodeId;

use super::credential::AccessRole;
use crate::routes::command::Name;

/// Who a caller is, after its proof was checked.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Display)]
pub enum Identity {
    /// It has proved nothing.
    #[display("an anonymous caller")]
    Anonymous,
    /// It has shown a proof of the credential `name`. `proof` is the label of that proof.
    #[display("credential \"{name}\" ({proof})")]
    Credential { name: Name, proof: Name },
    /// Whoever shows the admin token of a replica, and the replica itself when it completes what an administrator has
    /// begun. This is always an administrator, so that nobody can be locked out.
    #[display("the operator of replica {replica}")]
    Operator { replica: NodeId },
}

/// Who asks for something, from where, and by which call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    pub identity: Identity,
    /// The caller's role when the call was admitted. It only informs readers of the log: every decision looks the role
    /// up again.
    pub role: AccessRole,
    /// The host that it has called from.
    pub address: Option<IpAddr>,
    /// For example `PUT /v1/topics/{topic}` or `REGISTER_BROKER`.
    pub call: Cow<'static, str>,
}

/// Decodes the command or request that is wrapped with its caller. A second such wrapper inside is refused, because
/// deeply nested input would overflow the decoder's stack.
pub(crate) fn not_nested<'de, D, T>(deserializer: D) -> Result<Box<T>, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de>,
{
    thread_local! {
        static IS_WITHIN: Cell<bool> = const { Cell::new(false) };
    }
    if IS_WITHIN.replace(true) {
        return Err(D::Error::custom("what a caller asks for names a caller again"));
    }
    let asked = T::deserialize(deserializer);
    IS_WITHIN.set(false);
    asked.map(Box::new)
}

#[cfg(test)]
mod tests {
    use signpost_raft::codec;

    use super::*;
    use crate::fake_log::by;
    use crate::routes::command::RouteCommand;

    #[test]
    fn a_caller_is_named_once() {
        let identity = Identity::Credential { name: "a".into(), proof: "key:ak".into() };
        let once = by(identity.clone(), RouteCommand::SetClusterVersion(3));
        let bytes = codec::encode(&once).expect("small");
        assert_eq!(codec::decode::<RouteCommand>(&bytes).expect("own encoding"), once);
        let twice = codec::encode(&by(identity, once.clone())).expect("small");
        let refused = codec::decode::<RouteCommand>(&twice).expect_err("named twice");
        assert!(refused.to_string().contains("again"), "{refused}");
        // Each level of nesting has the same bytes as the first, so this input has 100,000 levels.
        let level = &bytes[..bytes.len() - 8];
        codec::decode::<RouteCommand>(&level.repeat(100_000)).expect_err("not an overflow");
        assert_eq!(codec::decode::<RouteCommand>(&bytes).expect("as before"), once);
    }
}
