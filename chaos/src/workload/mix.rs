//! Chooses a client's next call, in chaos runs and in simulations. Each of them has its own [`Mix`] of calls.

use signpost_namesrv::routes::command::RouteCommand;

use super::session::ClientSession;
use super::settings::SharedNames;
use crate::history::{Call, Read, ReadTarget};

/// How often a client makes each kind of call.
#[derive(Debug)]
pub struct Mix {
    /// The weight of each kind of call.
    pub calls: &'static [(u64, CallKind)],
    /// What a client does instead of a call of its broker, while that is silent.
    pub while_silent: CallKind,
    /// The weight of each kind of read.
    pub reads: &'static [(u64, ReadKind)],
    /// How many of a hundred reads of one route wait for a change.
    pub waiting_percent: u64,
}

/// A kind of call. A broker that is not registered registers instead of making another call.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the names say it")]
pub enum CallKind {
    LinearizableRead,
    LocalRead,
    ListBrokers,
    WriteKey,
    DeleteTopic,
    SetWritePermission,
    Unregister,
    Patch,
    Heartbeat,
    Register,
}

/// What a read asks for.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the names say it")]
pub enum ReadKind {
    Route,
    ThreeRoutes,
    Key,
    Brokers,
}

impl ClientSession {
    /// In half of the cases, repeats the registration whose outcome is unknown. A silent broker repeats nothing.
    pub fn choose_retry(&mut self, is_silent: bool) -> Option<Call> {
        let register = self.retry.take()?;
        (!is_silent && self.random.percent(50))
            .then_some(Call::Write(RouteCommand::Register(register)))
    }

    /// The next call. While the client's broker is silent, no call is chosen that would renew its lease.
    pub fn choose(&mut self, mix: &Mix, names: &SharedNames, is_silent: bool) -> Call {
        use CallKind::{Heartbeat, Patch, Register, SetWritePermission, Unregister};
        let kind = self.random.weighted(mix.calls);
        let is_of_broker =
            matches!(kind, Heartbeat | Patch | Register | SetWritePermission | Unregister);
        match (if is_of_broker && is_silent { mix.while_silent } else { kind }, self.epoch) {
            (CallKind::LinearizableRead, _) => Call::Read(self.choose_read(mix, names, true)),
            (CallKind::LocalRead, _) => Call::Read(self.choose_read(mix, names, false)),
            (CallKind::ListBrokers, _) => Call::Read(Read::linearizable(ReadTarget::Brokers)),
            (CallKind::WriteKey, _) => Call::Write(self.write_key(&names.keys)),
            (CallKind::DeleteTopic, _) => {
                let topic = self.random.pick(&names.topics).clone();
                Call::Write(RouteCommand::DeleteTopic { topic, cluster: None })
            }
            (SetWritePermission, Some(_)) => Call::Write(self.set_write_permission()),
            (Unregister, Some(epoch)) => Call::Write(self.unregister(epoch)),
            (Patch, Some(epoch)) => Call::Write(self.patch(epoch, &names.topics)),
            (Heartbeat, Some(epoch)) => self.heartbeat(epoch),
            (Register, _) | (_, None) => {
                Call::Write(RouteCommand::Register(self.register(&names.topics, true)))
            }
        }
    }

    fn choose_read(&mut self, mix: &Mix, names: &SharedNames, linearizable: bool) -> Read {
        let what = match self.random.weighted(mix.reads) {
            ReadKind::Route => ReadTarget::Route(self.random.pick(&names.topics).clone()),
            ReadKind::ThreeRoutes => ReadTarget::Routes(names.topics[..3].to_vec()),
            ReadKind::Key => {
                let key = self.random.pick(&names.keys).clone();
                ReadTarget::Kv(self.settings.names.namespace.clone(), key)
            }
            ReadKind::Brokers => ReadTarget::Brokers,
        };
        let has_min_index = self.random.percent(if linearizable { 10 } else { 60 });
        let may_wait =
            mix.waiting_percent > 0 && matches!(what, ReadTarget::Route(_)) && self.seen > 0;
        let waits = may_wait && self.random.percent(mix.waiting_percent);
        let min_index = (has_min_index && !waits).then_some(self.seen);
        Read { what, linearizable, min_index, after: waits.then_some(self.seen) }
    }
}
