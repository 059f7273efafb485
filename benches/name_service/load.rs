//! Callers in a closed loop: each sends its next request when it has its answer.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use signpost_testkit::report::percentile;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Result;

pub(crate) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// One caller's connection.
pub(crate) trait ClientConnection: Send + 'static {
    /// Sends the bytes of a request and waits for its answer, which must be a success.
    fn call(&mut self, request: Bytes) -> impl Future<Output = Result<()>> + Send;
}

/// What callers have done.
#[derive(Debug, Clone, Default)]
pub(crate) struct Load {
    /// Between the first call's start and the last answer.
    pub(crate) elapsed: Duration,
    /// Of each call, in microseconds.
    pub(crate) latencies_us: Vec<u32>,
}

impl Load {
    pub(crate) fn calls(&self) -> usize {
        self.latencies_us.len()
    }

    /// Calls a second.
    pub(crate) fn rate(&self) -> f64 {
        self.calls() as f64 / self.elapsed.as_secs_f64()
    }

    /// The latency in ms that this share of all calls did not exceed; 0 without calls.
    pub(crate) fn percentile_ms(&self, share: f64) -> f64 {
        percentile(self.latencies_us.iter().map(|micros| f64::from(*micros) / 1e3), share)
    }
}

/// One caller: its connection, its next turn, and what it asks for at each.
struct Caller<C> {
    connection: C,
    turn: u64,
    request: Box<dyn FnMut(u64) -> Bytes + Send>,
}

impl<C: ClientConnection> Caller<C> {
    /// Calls until `end`; answers itself, and how long each call took in microseconds.
    async fn call_until(mut self, end: Instant) -> Result<(Self, Vec<u32>)> {
        let mut latencies_us = Vec::with_capacity(64 * 1024);
        let mut now = Instant::now();
        while now < end {
            let sent = now;
            let request = (self.request)(self.turn);
            self.connection.call(request).await?;
            self.turn += 1;
            now = Instant::now();
            latencies_us.push(u32::try_from((now - sent).as_micros()).unwrap_or(u32::MAX));
        }
        Ok((self, latencies_us))
    }
}

/// Callers that are kept between rounds.
pub(crate) struct Callers<C>(Vec<Caller<C>>);

impl<C: ClientConnection> Callers<C> {
    /// So many callers. `open` connects the one of a number, and `request` makes its request of a turn.
    pub(crate) async fn open(
        count: usize,
        open: impl AsyncFn(usize) -> Result<C>,
        request: impl Fn(usize, u64) -> Bytes + Clone + Send + 'static,
    ) -> Result<Self> {
        let mut callers = Vec::new();
        for number in 0..count {
            let request = request.clone();
            let request = Box::new(move |turn| request(number, turn));
            callers.push(Caller { connection: open(number).await?, turn: 0, request });
        }
        Ok(Self(callers))
    }

    /// Lets all of them call for as long as `span`.
    ///
    /// # Errors
    /// When a call had no success.
    pub(crate) async fn run(&mut self, span: Duration) -> Result<Load> {
        let begun = Instant::now();
        let callers = self.0.drain(..).map(|caller| caller.call_until(begun + span));
        let mut running: JoinSet<_> = callers.collect();
        let mut load = Load::default();
        while let Some(done) = running.join_next().await {
            let (caller, latencies_us) = done??;
            self.0.push(caller);
            load.latencies_us.extend(latencies_us);
        }
        load.elapsed = begun.elapsed();
        Ok(load)
    }
}
