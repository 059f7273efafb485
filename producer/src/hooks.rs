//! Hooks: functions of the program that are called for each message. They can refuse it, observe it, or sign its
//! requests.
//!
//! | hook | called | its error |
//! | --- | --- | --- |
//! | [`CheckForbiddenHook`] | before each attempt, first | the attempt fails, and nothing was sent; as in RocketMQ another broker is tried |
//! | [`SendMessageHook::before`] | before each attempt, after the check | is logged, and the send goes on |
//! | [`SendMessageHook::after`] | after each attempt, with its outcome | is logged |
//! | [`RpcHook::before`] | before each request to a broker, heartbeats included | the send fails at once, and nothing was sent |
//! | [`RpcHook::after`] | after each response | |
//!
//! Hooks of one kind are called in their order. They run on the task that sends, so long work must be done on another
//! one. Source: RocketMQ `CheckForbiddenHook`, `SendMessageHook`, `RPCHook`.

use std::collections::BTreeMap;
use std::sync::Arc;

use signpost_remoting::{RemotingCommand, SigningKey};

use crate::message::{InvalidMessage, append_own};
use crate::outcome::{Cause, Sent};
use crate::queues::MessageQueue;

/// The error of a hook. Its text is shown to the sender.
pub type HookError = Box<dyn std::error::Error + Send + Sync>;

/// How a send waits for its outcome (RocketMQ `CommunicationMode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CommunicationMode {
    /// The caller waits.
    Sync,
    /// The caller goes on.
    Async,
    /// There is no answer, so nobody learns the outcome.
    OneWay,
}

/// RocketMQ's `MessageType`, without transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MessageType {
    /// Any other message.
    Normal,
    /// A message that is delivered later.
    Delay,
}

/// One attempt to send, as hooks see it.
#[derive(Debug)]
#[non_exhaustive]
pub struct SendContext<'a> {
    /// The producer's group.
    pub group: &'a str,
    /// How the send waits for its outcome.
    pub mode: CommunicationMode,
    /// What kind of message it is.
    pub message_type: MessageType,
    /// The queue chosen.
    pub queue: &'a MessageQueue,
    /// The broker's address.
    pub address: &'a str,
    /// Which attempt this is, from 1.
    pub attempt: u32,
    /// The message's id, or those of all messages of a batch.
    pub message_ids: &'a [String],
    /// The body as it is sent. It may be compressed. For a batch it holds all messages.
    pub body: &'a [u8],
    /// A place where a hook can keep data from `before` to `after`.
    pub notes: BTreeMap<String, String>,
    pub(crate) properties: String,
}

impl SendContext<'_> {
    /// The message's properties as text (see [`signpost_remoting::message::properties`]). For a batch these are the
    /// properties of the whole request, not those of single messages.
    #[must_use]
    pub fn properties(&self) -> &str {
        &self.properties
    }

    /// Adds a property to this attempt, such as the id of a trace. It has no effect after the attempt. The embedded broker
    /// does not store it with the messages of a batch.
    ///
    /// # Errors
    /// The name or the value is not allowed, or RocketMQ itself uses this name.
    pub fn add_property(&mut self, name: &str, value: &str) -> Result<(), InvalidMessage> {
        append_own(&mut self.properties, name, value)
    }
}

/// Refuses sends.
pub trait CheckForbiddenHook: Send + Sync {
    /// Its name, for errors.
    fn name(&self) -> &str;

    /// Decides whether the attempt may be made.
    ///
    /// # Errors
    /// Why it may not be made.
    fn check_forbidden(&self, send: &SendContext<'_>) -> Result<(), HookError>;
}

/// Observes sends.
pub trait SendMessageHook: Send + Sync {
    /// Its name, for logs.
    fn name(&self) -> &str;

    /// Called before an attempt.
    ///
    /// # Errors
    /// They are only logged.
    fn before(&self, _send: &mut SendContext<'_>) -> Result<(), HookError> {
        Ok(())
    }

    /// Called after an attempt. The outcome says where each message is stored, or what went wrong. For a one-way send
    /// it is empty.
    ///
    /// # Errors
    /// They are only logged.
    fn after(
        &self,
        _send: &SendContext<'_>,
        _outcome: Result<&[Sent], &Cause>,
    ) -> Result<(), HookError> {
        Ok(())
    }
}

/// Gets each request to a broker before it is sent, for example to sign it.
pub trait RpcHook: Send + Sync {
    /// Its name, for errors.
    fn name(&self) -> &str;

    /// Called before a request.
    ///
    /// # Errors
    /// Why the request cannot be sent.
    fn before(&self, address: &str, request: &mut RemotingCommand) -> Result<(), HookError>;

    /// Called after the response, if there is one.
    fn after(&self, _address: &str, _request: &RemotingCommand, _response: &RemotingCommand) {}
}

/// Signs each request, for brokers with access control (RocketMQ `AclClientRPCHook`). It must be the last hook: the
/// signature covers the fields that are there when it is made.
impl RpcHook for SigningKey {
    fn name(&self) -> &str {
        "signature"
    }

    fn before(&self, _address: &str, request: &mut RemotingCommand) -> Result<(), HookError> {
        self.sign(request);
        Ok(())
    }
}

/// A producer's hooks.
#[derive(derive_more::Debug, Clone, Default)]
#[debug("Hooks({:?})", [check_forbidden.len(), send_message.len(), rpc.len()])]
pub struct Hooks {
    /// Hooks that may refuse a send.
    pub check_forbidden: Vec<Arc<dyn CheckForbiddenHook>>,
    /// Hooks that observe sends.
    pub send_message: Vec<Arc<dyn SendMessageHook>>,
    /// Hooks that get each request.
    pub rpc: Vec<Arc<dyn RpcHook>>,
}

impl Hooks {
    /// Calls all hooks that are due before an attempt.
    pub(crate) fn before(&self, send: &mut SendContext<'_>) -> Result<(), Cause> {
        for hook in &self.check_forbidden {
            hook.check_forbidden(send).map_err(|reason| Cause::Forbidden {
                hook: hook.name().to_owned(),
                reason: reason.to_string(),
            })?;
        }
        for hook in &self.send_message {
            if let Err(error) = hook.before(send) {
                tracing::warn!(hook = hook.name(), %error, "a hook failed before a send");
            }
        }
        Ok(())
    }

    /// Calls all hooks that are due after an attempt.
    pub(crate) fn after(&self, send: &SendContext<'_>, outcome: Result<&[Sent], &Cause>) {
        for hook in &self.send_message {
            if let Err(error) = hook.after(send, outcome) {
                tracing::warn!(hook = hook.name(), %error, "a hook failed after a send");
            }
        }
    }
}
