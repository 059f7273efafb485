//! When hooks are called, with which arguments, and what their errors do.

use std::sync::Arc;

use parking_lot::Mutex;
use signpost_producer::{
    Cause, CheckForbiddenHook, HookError, Hooks, ProducerConfig, RpcHook, SendContext,
    SendMessageHook, Sent,
};
use signpost_remoting::RemotingCommand;
use signpost_remoting::message::properties;

use crate::broker::Mode;
use crate::{config, message, stage};

/// Notes what it sees; fails on the body "fail".
#[derive(Default)]
struct Recorder(Mutex<Vec<String>>);

impl Recorder {
    fn note(&self, what: String) {
        self.0.lock().push(what);
    }

    fn seen(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

fn judge(body: &[u8]) -> Result<(), HookError> {
    if body == b"fail" { Err("as told".into()) } else { Ok(()) }
}

impl CheckForbiddenHook for Recorder {
    fn name(&self) -> &str {
        "recorder"
    }

    fn check_forbidden(&self, send: &SendContext<'_>) -> Result<(), HookError> {
        self.note(format!("check {}", send.attempt));
        judge(send.body)
    }
}

impl SendMessageHook for Recorder {
    fn name(&self) -> &str {
        "recorder"
    }

    fn before(&self, send: &mut SendContext<'_>) -> Result<(), HookError> {
        self.note(format!("before {} {:?}", send.queue.broker_name, send.message_type));
        send.notes.insert("mine".into(), send.message_ids[0].clone());
        send.address = "a hook cannot redirect a send";
        send.add_property("trace", "4711").unwrap();
        send.add_property("UNIQ_KEY", "forged").unwrap_err();
        judge(send.body)
    }

    fn after(
        &self,
        send: &SendContext<'_>,
        outcome: Result<&[Sent], &Cause>,
    ) -> Result<(), HookError> {
        assert_eq!(send.notes["mine"], send.message_ids[0]);
        self.note(format!("after {:?} {}", send.mode, outcome.map_or(0, <[Sent]>::len)));
        judge(send.body)
    }
}

impl RpcHook for Recorder {
    fn name(&self) -> &str {
        "recorder"
    }

    fn before(&self, _address: &str, request: &mut RemotingCommand) -> Result<(), HookError> {
        if request.code != 310 {
            return Ok(());
        }
        request.ext.insert("Signature", "signed");
        self.note("request".into());
        judge(&request.body)
    }

    fn after(&self, _address: &str, request: &RemotingCommand, response: &RemotingCommand) {
        if request.code == 310 {
            assert_eq!(request.ext.get("Signature"), Some("signed"));
            self.note(format!("response {}", response.code));
        }
    }
}

#[tokio::test]
async fn hooks_are_called_around_each_attempt() {
    let recorder = Arc::new(Recorder::default());
    let hooks = Hooks {
        check_forbidden: vec![Arc::clone(&recorder) as _],
        send_message: vec![Arc::clone(&recorder) as _],
        rpc: vec![Arc::clone(&recorder) as _],
    };
    let stage = stage(1, ProducerConfig { hooks, ..config() }).await;
    stage.send("x").await.unwrap();
    let all = ["check 1", "before b0 Normal", "request", "response 0", "after Sync 1"];
    assert_eq!(recorder.seen(), all);
    let stored = &stage.brokers[0].stored()[0];
    assert_eq!(properties::get(&stored.header.properties, "trace"), Some("4711"));

    stage.producer.send_oneway(&message("x").with_delay_level(1)).await.unwrap();
    assert_eq!(recorder.seen(), ["check 1", "before b0 Delay", "request", "after OneWay 0"]);

    stage.brokers[0].set(Mode::Answers(14));
    stage.send("x").await.unwrap_err();
    let seen = recorder.seen();
    assert_eq!(seen.iter().filter(|what| *what == "response 14").count(), 3, "{seen:?}");
    assert_eq!(seen.iter().filter(|what| *what == "after Sync 0").count(), 3, "{seen:?}");
}

#[tokio::test]
async fn a_refused_send_surely_failed_and_was_tried_as_often_as_any_other() {
    let recorder = Arc::new(Recorder::default());
    let hooks = Hooks { check_forbidden: vec![Arc::clone(&recorder) as _], ..Hooks::default() };
    let stage = stage(1, ProducerConfig { hooks, ..config() }).await;
    let error = stage.send("fail").await.unwrap_err();
    let Cause::Forbidden { hook, .. } = error.cause() else { panic!("{error}") };
    assert!(hook == "recorder" && error.is_definite(), "{error}");
    assert_eq!(recorder.seen(), ["check 1", "check 2", "check 3"]);
    assert_eq!(stage.brokers[0].seen(), 0);
}

#[tokio::test]
async fn endless_retries_pause() {
    let recorder = Arc::new(Recorder::default());
    let hooks = Hooks { check_forbidden: vec![Arc::clone(&recorder) as _], ..Hooks::default() };
    let stage = stage(1, ProducerConfig { hooks, retries: u32::MAX, ..config() }).await;
    let listed = stage.send("fail").await.unwrap_err().attempts().len();
    let attempts = recorder.seen().len();
    assert!((3..=303).contains(&attempts), "{attempts} attempts in 3 s");
    assert_eq!(listed, attempts.min(100));
}

#[tokio::test]
async fn errors_of_watching_hooks_stop_nothing_and_those_of_rpc_hooks_everything() {
    let recorder = Arc::new(Recorder::default());
    let hooks = Hooks { send_message: vec![Arc::clone(&recorder) as _], ..Hooks::default() };
    let watched = stage(1, ProducerConfig { hooks, ..config() }).await;
    watched.send("fail").await.expect("it is only logged");
    let hooks = Hooks { rpc: vec![Arc::clone(&recorder) as _], ..Hooks::default() };
    let signed = stage(2, ProducerConfig { hooks, ..config() }).await;
    let error = signed.send("fail").await.unwrap_err();
    assert!(matches!(error.cause(), Cause::Hook { .. }) && error.is_definite(), "{error}");
    assert_eq!(error.attempts().len(), 1, "it would fail everywhere");
}
