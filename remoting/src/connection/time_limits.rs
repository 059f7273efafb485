//! Closes connections that are idle, whose peer does not read, or whose peer does not end its frame.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use super::{CloseReason, ConnectionLimits};

/// The time limits of one connection, and the timer that watches them.
pub(super) struct TimeLimits {
    limits: ConnectionLimits,
    timer: Pin<Box<Sleep>>,
    /// Whether the timer may have gone off, or has been set anew, since it was polled.
    must_poll: bool,
    /// Whether bytes were read or written since the timer went off. Setting a flag is cheaper than
    /// reading the clock each time.
    is_active: bool,
    /// When the timer last found the connection active; at most [`TimeLimits::idle_check`] too late.
    last_active: Instant,
    /// Since when the peer has read none of the bytes that wait for it.
    unread_since: Option<Instant>,
    /// Since when a frame of the peer has been incomplete.
    incomplete_since: Option<Instant>,
}

impl TimeLimits {
    pub(super) fn new(limits: ConnectionLimits) -> Self {
        let now = Instant::now();
        Self {
            limits,
            timer: Box::pin(sleep_until(now + Self::idle_check(&limits))),
            must_poll: true,
            is_active: false,
            last_active: now,
            unread_since: None,
            incomplete_since: None,
        }
    }

    /// How often the timer checks whether the connection is idle.
    fn idle_check(limits: &ConnectionLimits) -> Duration {
        limits.idle / 8
    }

    /// The timer may have woken the task.
    pub(super) fn woken(&mut self) {
        self.must_poll = true;
    }

    /// Bytes were read or written, or a request was begun or answered.
    pub(super) fn active(&mut self) {
        self.is_active = true;
    }

    /// Bytes wait for the peer. `has_read`: it has just read some of them.
    pub(super) fn peer_must_read(&mut self, has_read: bool) {
        if has_read || self.unread_since.is_none() {
            self.unread_since = Some(Instant::now());
            self.check_within(self.limits.stall);
        }
    }

    /// The peer has read everything.
    pub(super) fn peer_has_read(&mut self) {
        self.unread_since = None;
    }

    /// Says whether the last frame is incomplete, and whether it is another one than before.
    pub(super) fn frame_is_incomplete(&mut self, is_incomplete: bool, is_new: bool) {
        if is_new || !is_incomplete {
            self.incomplete_since = None;
        }
        if is_incomplete && self.incomplete_since.is_none() {
            self.incomplete_since = Some(Instant::now());
            self.check_within(self.limits.frame_time);
        }
    }

    /// Sets the timer to go off after this time at the latest.
    fn check_within(&mut self, time: Duration) {
        let Some(due) = Instant::now().checked_add(time) else { return };
        if due < self.timer.deadline() {
            self.timer.as_mut().reset(due);
            self.must_poll = true;
        }
    }

    /// Ready when the connection has exceeded one of its limits.
    pub(super) fn poll(&mut self, cx: &mut Context<'_>) -> Poll<CloseReason> {
        while self.must_poll {
            if self.timer.as_mut().poll(cx).is_pending() {
                self.must_poll = false;
                break;
            }
            let now = Instant::now();
            if std::mem::take(&mut self.is_active) {
                self.last_active = now;
            }
            let ConnectionLimits { idle, stall, frame_time, .. } = self.limits;
            let mut next = now + Self::idle_check(&self.limits);
            for (since, limit, reason) in [
                (self.unread_since, stall, CloseReason::SlowReader(stall)),
                (self.incomplete_since, frame_time, CloseReason::SlowWriter(frame_time)),
                (Some(self.last_active), idle, CloseReason::Idle(idle)),
            ] {
                let Some(due) = since.and_then(|since| since.checked_add(limit)) else { continue };
                if due <= now {
                    return Poll::Ready(reason);
                }
                next = next.min(due);
            }
            self.timer.as_mut().reset(next);
        }
        Poll::Pending
    }
}
