//! An in-memory broker that speaks RocketMQ's protocol on a real TCP port. It misbehaves when told to.

use std::sync::Arc;

use parking_lot::Mutex;
use signpost_remoting::message::batch;
use signpost_remoting::send::{SendHeader, SendResponse};
use signpost_remoting::{Connection, RemotingCommand, Reply, request};
use signpost_testkit::requests::answer_with;
use tokio_util::sync::DropGuard;

const SENDS: [i32; 2] = [request::SEND_MESSAGE_V2, request::SEND_BATCH_MESSAGE];

/// What the broker does with sends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Mode {
    #[default]
    Up,
    /// Stores nothing and answers this code.
    Answers(i32),
    /// Stores, and answers this code.
    StoresAndAnswers(i32),
    /// Stores nothing and never answers.
    Hung,
    /// Stores, and answers only when the mode is changed.
    Slow,
    /// Stores, and closes the connection.
    Mute,
    /// Stores, and answers `SUCCESS` without the fields that belong to it.
    Bare,
}

pub(crate) struct Broker {
    pub(crate) address: String,
    state: Arc<State>,
    _port: DropGuard,
}

#[derive(Default)]
struct State {
    stored: Mutex<Vec<Stored>>,
    requests: Mutex<Vec<RemotingCommand>>,
    changed: tokio::sync::watch::Sender<Mode>,
}

#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) code: i32,
    pub(crate) header: SendHeader,
    pub(crate) body: Vec<u8>,
    pub(crate) oneway: bool,
}

impl Broker {
    pub(crate) async fn start() -> Self {
        let state = Arc::new(State::default());
        let shared = Arc::clone(&state);
        let (address, port) = answer_with(move |from, request| shared.answer(from, &request)).await;
        Self { address, state, _port: port }
    }

    pub(crate) fn set(&self, mode: Mode) {
        self.state.changed.send_replace(mode);
    }

    pub(crate) fn stored(&self) -> Vec<Stored> {
        self.state.stored.lock().clone()
    }

    /// How many send requests have arrived, stored or not.
    pub(crate) fn seen(&self) -> usize {
        SENDS.into_iter().map(|code| self.requests(code).len()).sum()
    }

    pub(crate) fn requests(&self, code: i32) -> Vec<RemotingCommand> {
        self.state.requests.lock().iter().filter(|request| request.code == code).cloned().collect()
    }
}

impl State {
    fn store(&self, request: &RemotingCommand) -> SendResponse {
        let header = SendHeader::decode(request.code, &request.ext).expect("a sound header");
        let queue_id = header.queue_id;
        let mut stored = self.stored.lock();
        let same_queue = |other: &&Stored| other.header.queue_id == queue_id;
        let queue_offset = stored.iter().filter(same_queue).count() as i64;
        let (body, oneway) = (request.body.to_vec(), request.is_oneway());
        stored.push(Stored { code: request.code, header, body, oneway });
        let count = match request.code {
            request::SEND_BATCH_MESSAGE => batch::decode(request.body.clone(), 100).unwrap().len(),
            _ => 1,
        };
        let ids: Vec<_> = (0..count).map(|n| format!("{:032X}", stored.len() + n)).collect();
        let message_id = ids.join(",");
        SendResponse { message_id, queue_id, queue_offset, transaction_id: None }
    }

    fn answer(&self, connection: &Connection, request: &RemotingCommand) -> Reply {
        self.requests.lock().push(request.clone());
        let mode = *self.changed.borrow();
        if !SENDS.contains(&request.code) {
            return match request.code {
                _ if mode == Mode::Hung => Reply::Nothing,
                request::GET_MAX_OFFSET => Reply::Now(RemotingCommand::response(0)),
                // It answers like a broker that knows producers only by their sends.
                _ => Reply::Now(RemotingCommand::not_supported(request.code)),
            };
        }
        let code = match mode {
            Mode::Answers(code) => return Reply::Now(RemotingCommand::error(code, "as told")),
            Mode::Hung => return Reply::Nothing,
            Mode::StoresAndAnswers(code) => code,
            Mode::Up | Mode::Slow | Mode::Mute | Mode::Bare => 0,
        };
        let answer = RemotingCommand::response(code).with_ext(self.store(request).encode());
        match mode {
            Mode::Slow => {
                let mut changed = self.changed.subscribe();
                Reply::later(async move {
                    changed.wait_for(|mode| *mode != Mode::Slow).await.expect("the broker lives");
                    answer
                })
            }
            Mode::Mute => {
                connection.close();
                Reply::Nothing
            }
            Mode::Bare => Reply::Now(RemotingCommand::response(code)),
            _ => Reply::Now(answer),
        }
    }
}
