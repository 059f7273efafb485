//! The task that owns a connection's stream.
//!
//! It repeats three steps while there is something to do: put finished answers and queued requests into
//! the outbox, read bytes and hand whole frames to the handler, and write the outbox to the stream. Each
//! buffer has a limit, at which the step that fills it is skipped. So we stop reading requests from a peer
//! that does not read its answers.

use std::cell::Cell;
use std::future::poll_fn;
use std::mem::take;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use futures_util::future::{self, BoxFuture, FutureExt as _, Join};
use futures_util::stream::{FuturesUnordered, Stream};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_util::codec::Decoder;
use tokio_util::io::poll_read_buf;

use super::frame_memory::{FREE_BYTES, FrameMemory, FrameShare};
use super::outbox::Outbox;
use super::pending_calls::{PendingCall, PendingCalls};
use super::time_limits::TimeLimits;
use super::wake_flag::WakeFlag;
use super::{
    Cause, CloseReason, Connection, ConnectionLimits, Ended, Handler, InvokeError, Opening,
    Outgoing, Ready, Reply, Stop,
};
use crate::{FrameCodec, FrameError, HeaderKind, RemotingCommand, response};

/// Bytes that the first read asks for. The number is doubled whenever a read fills the buffer.
const READ_MIN_BYTES: usize = 1024;
const READ_MAX_BYTES: usize = 64 * 1024;

/// How long a peer may take to read its last answers, or the refusal of its protocol.
const LINGER_MAX: Duration = Duration::from_secs(1);

thread_local! {
    /// The last command that this thread has received. Its memory is used for the next one, unless the handler took it. One
    /// buffer per thread stays in the processor's cache; one for each of thousands of connections would not.
    static RECEIVED: Cell<Option<Box<RemotingCommand>>> = const { Cell::new(None) };
}

/// Serves one connection until it ends. `opened` is called before anything is read.
pub(crate) async fn run<Io: AsyncRead + AsyncWrite + Unpin>(
    io: Io,
    opening: Opening,
    handler: Arc<dyn Handler>,
    limits: ConnectionLimits,
    memory: Option<Arc<FrameMemory>>,
    stop: Stop,
    opened: impl FnOnce(&Connection),
) -> CloseReason {
    let closed = stop.close.child_token();
    let (connection, outgoing) = Connection::new(&opening, limits.max_calls, closed);
    handler.connected(&connection);
    let ended = Ended {
        reason: CloseReason::Requested,
        unanswered: 0,
        last_answer_code: None,
        draining: false,
    };
    let mut end = EndNotice { connection: connection.clone(), handler: handler.clone(), ended };
    opened(&connection);
    let mut engine = Engine {
        io,
        outbox: Outbox::default(),
        read_below: limits.max_unsent_bytes,
        codec: FrameCodec::new(limits.frame),
        inbox: opening.inbox,
        memory,
        share: None,
        read_bytes: READ_MIN_BYTES,
        answers: FuturesUnordered::new(),
        outgoing,
        calls: PendingCalls::default(),
        unanswered: 0,
        last_answer_code: None,
        ending: opening.ending,
        draining: false,
        time_limits: TimeLimits::new(limits),
        wake_flag: WakeFlag::new(),
        poll_queue: true,
        close: connection.0.closed.clone().cancelled_owned().boxed(),
        drain: stop.drain.cancelled_owned().boxed(),
        connection,
        handler,
        limits,
    };
    let reason = poll_fn(|cx| engine.poll(cx)).await;
    engine.fail_calls();
    let mut has_unread = || matches!(engine.io.read_u8().now_or_never(), Some(Ok(_)));
    if matches!(reason, CloseReason::OtherProtocol(_))
        || (reason == CloseReason::Drained && has_unread())
    {
        // If the peer does not close the connection in time, we do.
        let _ = timeout(LINGER_MAX, close_gently(&mut engine.io)).await;
    }
    end.ended = engine.ended(reason);
    end.ended.reason.clone()
}

/// Ends our side and reads what the peer still sends. If a connection is closed with unread bytes, it is
/// reset, and many programs do not show an answer that came just before a reset.
async fn close_gently(io: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> std::io::Result<()> {
    io.shutdown().await?;
    tokio::io::copy(io, &mut tokio::io::sink()).await.map(drop)
}

/// Tells the handler that the connection has ended, also if its task was dropped or the handler panicked.
struct EndNotice {
    connection: Connection,
    handler: Arc<dyn Handler>,
    ended: Ended,
}

impl Drop for EndNotice {
    fn drop(&mut self) {
        self.connection.0.closed.cancel();
        self.connection.0.calls.close();
        if std::thread::panicking() {
            self.ended.reason = CloseReason::Panicked;
        }
        self.handler.ended(&self.connection, &self.ended);
    }
}

/// The state of a connection's task.
struct Engine<Io> {
    io: Io,
    codec: FrameCodec,
    inbox: BytesMut,
    /// A server's limit on incomplete frames, and the share that a large frame in the inbox takes. A client has none.
    memory: Option<Arc<FrameMemory>>,
    share: Option<FrameShare>,
    /// How many bytes the next read asks for.
    read_bytes: usize,
    outbox: Outbox,
    /// Reading pauses while the outbox has this many bytes. Our own requests raise it: if they stopped us from reading
    /// answers, each side could wait for the other to read.
    read_below: usize,
    /// Answers that the handler has not finished.
    answers: FuturesUnordered<PendingAnswer>,
    /// Requests that callers want to send.
    outgoing: mpsc::Receiver<Outgoing>,
    calls: PendingCalls,
    /// How many requests of the peer have no answer yet, without one-way requests.
    unanswered: usize,
    last_answer_code: Option<i32>,
    /// Why nothing more is read. The outbox is still written.
    ending: Option<CloseReason>,
    /// At a shutdown the requests that were begun are answered, and no others are begun.
    draining: bool,
    time_limits: TimeLimits,
    wake_flag: WakeFlag,
    /// Whether the queue of outgoing requests may have something.
    poll_queue: bool,
    /// The two signals of [`Stop`].
    close: BoxFuture<'static, ()>,
    drain: BoxFuture<'static, ()>,
    connection: Connection,
    handler: Arc<dyn Handler>,
    limits: ConnectionLimits,
}

impl<Io: AsyncRead + AsyncWrite + Unpin> Engine<Io> {
    /// Ready when the connection must be closed.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        if self.wake_flag.take(cx) {
            self.poll_queue = true;
            self.time_limits.woken();
            let mut cx = self.wake_flag.context();
            if self.close.poll_unpin(&mut cx).is_ready() {
                return Poll::Ready(CloseReason::Requested);
            }
            self.draining = self.draining || self.drain.poll_unpin(&mut cx).is_ready();
        }
        loop {
            let mut is_active = self.collect(cx);
            is_active |= self.read(cx);
            match self.outbox.write_to(&mut self.io, &mut self.time_limits, cx) {
                Ok(has_written) => is_active |= has_written,
                Err(error) => {
                    // If the peer has closed the connection before, that is the reason.
                    let reason = self.ending.take();
                    return Poll::Ready(reason.unwrap_or_else(|| CloseReason::of_error(&error)));
                }
            }
            if is_active {
                self.time_limits.active();
                continue;
            }
            if self.outbox.is_empty() {
                if let Some(reason) = self.ending.take() {
                    return Poll::Ready(reason);
                }
                if self.draining && self.answers.is_empty() {
                    return Poll::Ready(CloseReason::Drained);
                }
            }
            return self.time_limits.poll(&mut self.wake_flag.context());
        }
    }

    /// Puts finished answers and queued requests into the outbox. Returns whether there were any.
    fn collect(&mut self, cx: &mut Context<'_>) -> bool {
        let mut is_active = false;
        while !self.answers.is_empty() && self.has_room() && self.ending.is_none() {
            match Pin::new(&mut self.answers).poll_next(cx) {
                Poll::Ready(Some((request, Some(answer)))) => self.answer(request, answer),
                Poll::Ready(Some((_, None))) => {}
                Poll::Ready(None) | Poll::Pending => break,
            }
            is_active = true;
        }
        while self.poll_queue && self.has_room() && self.ending.is_none() {
            match self.outgoing.poll_recv(&mut self.wake_flag.context()) {
                Poll::Ready(Some(outgoing)) => {
                    self.send(outgoing);
                    self.read_below = self.outbox.bytes.len() + self.limits.max_unsent_bytes;
                    is_active = true;
                }
                Poll::Ready(None) | Poll::Pending => self.poll_queue = false,
            }
        }
        is_active
    }

    /// Reads once and handles every whole frame. Returns whether there was anything to do.
    fn read(&mut self, cx: &mut Context<'_>) -> bool {
        let is_active = self.handle_frames();
        if !self.may_begin_request() {
            return is_active;
        }
        if self.inbox.capacity() - self.inbox.len() < self.read_bytes / 2 {
            self.inbox.reserve(self.read_bytes);
        }
        let room = self.inbox.capacity() - self.inbox.len();
        match poll_read_buf(Pin::new(&mut self.io), cx, &mut self.inbox) {
            Poll::Pending => return is_active,
            Poll::Ready(Ok(0)) => self.end(CloseReason::ByPeer),
            Poll::Ready(Err(error)) => self.end(CloseReason::of_error(&error)),
            Poll::Ready(Ok(read)) => {
                self.connection.received(read);
                if read == room {
                    self.read_bytes = (self.read_bytes * 2).min(READ_MAX_BYTES);
                }
                self.handle_frames();
            }
        }
        true
    }

    /// Handles the frames that have arrived. Returns whether there was one.
    fn handle_frames(&mut self) -> bool {
        let (mut is_active, mut is_incomplete) = (false, false);
        let mut received = RECEIVED.take().unwrap_or_default();
        while self.may_begin_request() {
            match self.codec.decode_into(&mut self.inbox, &mut received) {
                Ok(true) if received.is_response() => self.calls.complete(take(&mut *received)),
                Ok(true) => self.begin_request(&mut received),
                Ok(false) => {
                    is_incomplete = !self.inbox.is_empty();
                    break;
                }
                Err(error) => {
                    if let FrameError::OtherProtocol(protocol) = error {
                        let refusal = protocol.refusal(&self.handler.advice_for_http());
                        self.outbox.bytes.extend_from_slice(&refusal);
                    }
                    self.end(error.into());
                }
            }
            is_active = true;
        }
        RECEIVED.set(Some(received));
        self.time_limits.frame_is_incomplete(is_incomplete, is_active);
        if is_active {
            self.share = None;
        }
        if self.inbox.len() > FREE_BYTES
            && let Some(memory) = &self.memory
        {
            let share = self.share.get_or_insert_with(|| memory.share(&self.connection));
            share.grow_to(self.inbox.len());
            if self.connection.is_closed() {
                self.end(CloseReason::Requested);
            }
        }
        is_active
    }

    /// Hands the received request to the handler.
    fn begin_request(&mut self, received: &mut RemotingCommand) {
        let RemotingCommand { opaque, header, .. } = *received;
        let request = RequestId { opaque, header, oneway: received.is_oneway() };
        self.unanswered += usize::from(!request.oneway);
        if let Some(Ready { answer, body }) = self.handler.ready(&self.connection, received) {
            if !request.oneway {
                let outbox = &mut self.outbox.bytes;
                let put = self.codec.encode_prepared(answer, opaque, header, &body, outbox);
                self.answered(request, answer.code(), put);
            }
            return;
        }
        match self.handler.request(&self.connection, take(received)) {
            Reply::Now(answer) => self.answer(request, answer),
            Reply::Later(answer) => self.answers.push(future::join(future::ready(request), answer)),
            Reply::Nothing => {}
        }
    }

    fn answer(&mut self, request: RequestId, mut answer: RemotingCommand) {
        if !request.oneway {
            answer.mark_response_to(request.opaque, request.header);
            let put = self.codec.encode_into(&answer, &mut self.outbox.bytes);
            self.answered(request, answer.code, put);
        }
    }

    /// Counts an answer that is in the outbox. If it could not be written as a frame, an error is sent instead.
    fn answered(&mut self, request: RequestId, mut code: i32, put: Result<(), FrameError>) {
        if let Err(error) = put {
            tracing::warn!(peer = %self.connection.peer(), code, %error, "an answer cannot be sent");
            let mut instead = RemotingCommand::error(response::SYSTEM_ERROR, error.to_string());
            instead.mark_response_to(request.opaque, request.header);
            code = instead.code;
            if let Err(error) = self.codec.encode_into(&instead, &mut self.outbox.bytes) {
                self.end(CloseReason::Failed(error.to_string()));
                return;
            }
        }
        self.unanswered -= 1;
        self.last_answer_code = Some(code);
    }

    fn send(&mut self, Outgoing { mut command, half_time, mut reply }: Outgoing) {
        // On a saturated link the oldest request is always about to time out. Sending it would make all of them fail.
        let is_late = !self.outbox.is_empty() && half_time.is_some_and(|at| at < Instant::now());
        if let Some(reply) = reply.take_if(|reply| is_late || reply.is_closed()) {
            let _ = reply.send(Err(InvokeError::NotSent(Cause::TimedOut)));
            return;
        }
        command.opaque = self.calls.next_opaque();
        let start = self.outbox.written_total + self.outbox.bytes.len() as u64;
        match (self.codec.encode_into(&command, &mut self.outbox.bytes), reply) {
            (Ok(()), Some(reply)) => {
                self.calls.insert(command.opaque, PendingCall { start, reply });
            }
            (Ok(()), None) => {}
            (Err(error), Some(reply)) => {
                // The caller may have given up.
                let _ = reply.send(Err(InvokeError::NotSent(Cause::Frame(error.to_string()))));
            }
            (Err(error), None) => {
                tracing::warn!(peer = %self.connection.peer(), code = command.code, %error, "a one-way request cannot be sent");
            }
        }
    }

    fn has_room(&self) -> bool {
        self.outbox.bytes.len() < self.limits.max_unsent_bytes
    }

    fn may_begin_request(&self) -> bool {
        self.ending.is_none()
            && !self.draining
            && self.outbox.bytes.len() < self.read_below
            && self.answers.len() < self.limits.max_in_flight
    }

    /// Reads nothing more. The first reason counts.
    fn end(&mut self, reason: CloseReason) {
        self.ending.get_or_insert(reason);
    }

    /// Why the connection has ended, and its state.
    fn ended(&mut self, reason: CloseReason) -> Ended {
        let mut unanswered = self.unanswered + usize::from(!self.outbox.is_empty());
        while let Ok(Some(command)) = self.codec.decode(&mut self.inbox) {
            unanswered += usize::from(!command.is_response() && !command.is_oneway());
        }
        let last_answer_code = self.last_answer_code;
        Ended { reason, unanswered, last_answer_code, draining: self.draining }
    }

    /// Tells all callers that the connection has ended.
    fn fail_calls(&mut self) {
        self.outgoing.close();
        while let Ok(Outgoing { reply, .. }) = self.outgoing.try_recv() {
            if let Some(reply) = reply {
                let _ = reply.send(Err(InvokeError::NotSent(Cause::Closed)));
            }
        }
        self.calls.fail(self.outbox.written_total);
    }
}

/// What an answer must repeat of its request.
#[derive(Clone, Copy)]
struct RequestId {
    opaque: i32,
    header: HeaderKind,
    oneway: bool,
}

/// A request that the handler has not answered yet.
type PendingAnswer = Join<future::Ready<RequestId>, BoxFuture<'static, Option<RemotingCommand>>>;
