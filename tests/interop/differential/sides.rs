//! Sends each request to both name servers, and compares their answers.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

use signpost_chaos::verdict::Counters;
use signpost_remoting::client::Client;
use signpost_remoting::{RemotingCommand, request};
use signpost_testkit::wait::until_within;

use super::answer::Answer;
use super::differences::{Difference, INTENDED};

/// How long to wait for an answer. It is far more than an answer takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(10);
/// How many of the last requests are printed when answers differ.
const RECENT_MAX: usize = 40;

/// Both name servers, and what has been asked of them. A `wire` is the client of a broker or a tool, with one connection
/// to each.
pub(crate) struct Sides {
    ours: String,
    stock: String,
    /// Requests by code.
    counts: BTreeMap<i32, u64>,
    /// The last requests.
    recent: VecDeque<String>,
    /// How often each intended difference was met.
    met: Counters,
}

impl Sides {
    pub(crate) fn new(ours: SocketAddr, stock: SocketAddr) -> Self {
        let (counts, recent, met) = Default::default();
        Self { ours: ours.to_string(), stock: stock.to_string(), counts, recent, met }
    }

    /// Asks both name servers, compares their answers, and returns ours.
    ///
    /// # Panics
    /// When they said different things, and no difference that is intended explains it.
    pub(crate) async fn ask(&mut self, wire: &Client, request: RemotingCommand) -> Answer {
        let (ours, stock) = self.ask_each(wire, request.clone()).await;
        let agree = self.agree(&request, ours.clone(), stock.clone());
        assert!(agree, "ours:  {ours:?}\nstock: {stock:?}\nrequest: {request:?}");
        ours
    }

    /// Asks both name servers, and asserts that their answers differ in more than what `ask` accepts.
    pub(crate) async fn differ(
        &mut self,
        wire: &Client,
        request: RemotingCommand,
        by: &Difference,
    ) {
        let (ours, stock) = self.ask_each(wire, request.clone()).await;
        assert!(
            !self.agree(&request, ours.clone(), stock),
            "not seen: {}\nboth: {ours:?}",
            by.what
        );
        self.meet(by);
    }

    /// Whether two answers are equal, except for the intended differences that can be taken out of them.
    fn agree(&mut self, request: &RemotingCommand, mut ours: Answer, mut stock: Answer) -> bool {
        for difference in INTENDED {
            if ours != stock && (difference.take_out)(request, &mut ours, &mut stock) {
                self.meet(difference);
            }
        }
        ours == stock
    }

    /// Asks both name servers, and returns both answers, ours first.
    pub(crate) async fn ask_each(
        &mut self,
        wire: &Client,
        request: RemotingCommand,
    ) -> (Answer, Answer) {
        self.note(&request);
        self.peek(wire, request).await
    }

    /// Like `ask_each`, but for polling: the request is neither counted nor logged.
    pub(crate) async fn peek(&self, wire: &Client, request: RemotingCommand) -> (Answer, Answer) {
        let ask = async |at: &str| wire.invoke(at, request.clone(), PATIENCE).await;
        match tokio::join!(ask(&self.ours), ask(&self.stock)) {
            (Ok(ours), Ok(stock)) => (Answer::of(&ours), Answer::of(&stock)),
            (ours, stock) => panic!("no answer to {request:?}\nours: {ours:?}\nstock: {stock:?}"),
        }
    }

    /// Sends a one-way request to both name servers.
    pub(crate) async fn tell(&mut self, wire: &Client, mut request: RemotingCommand) {
        request.mark_oneway();
        self.note(&request);
        let tell = async |at: &str| wire.notify(at, request.clone(), PATIENCE).await;
        let (ours, stock) = tokio::join!(tell(&self.ours), tell(&self.stock));
        assert!(ours.is_ok() && stock.is_ok(), "not sent: {ours:?}, {stock:?}");
    }

    /// Polls until both answers satisfy `is_so`. This is for requests that take effect some time after their answer.
    pub(crate) async fn until(
        &self,
        what: &str,
        wire: &Client,
        request: RemotingCommand,
        is_so: impl Fn(&Answer) -> bool,
    ) {
        until_within(PATIENCE, what, || async {
            let (ours, stock) = self.peek(wire, request.clone()).await;
            if is_so(&ours) && is_so(&stock) { Ok(()) } else { Err((ours, stock)) }
        })
        .await;
    }

    pub(crate) fn meet(&mut self, difference: &Difference) {
        self.met.add(difference.what, 1);
    }

    pub(crate) fn count(&self, code: i32) -> u64 {
        self.counts.get(&code).copied().unwrap_or_default()
    }

    pub(crate) fn total(&self) -> u64 {
        self.counts.values().sum()
    }

    /// Adds a line to the last requests, which are shown on a failure.
    pub(crate) fn log(&mut self, line: String) {
        if self.recent.len() == RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(line);
    }

    /// Prints the counts of requests, and how often each intended difference has occurred.
    pub(crate) fn report(&self) {
        eprintln!("{} requests, by code: {:?}", self.total(), self.counts);
        for Difference { what, because, .. } in INTENDED {
            eprintln!("differs on purpose, {} times: {what}; {because}", self.met.get(what));
        }
    }

    /// The intended differences that have never occurred, and so no longer exist.
    pub(crate) fn unmet(&self) -> Vec<&'static str> {
        let all = INTENDED.iter().map(|difference| difference.what);
        all.filter(|what| self.met.get(what) == 0).collect()
    }

    fn note(&mut self, request: &RemotingCommand) {
        *self.counts.entry(request.code).or_default() += 1;
        let RemotingCommand { code, version, ext, body, .. } = request;
        let body: String = String::from_utf8_lossy(body).chars().take(1_500).collect();
        let (name, oneway) =
            (request::name(*code), if request.is_oneway() { " one-way" } else { "" });
        self.log(format!("{code} {name}{oneway} v{version} {ext:?} {body}"));
    }
}

impl Drop for Sides {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("---- the last of {} requests", self.total());
            self.recent.iter().for_each(|line| eprintln!("{line}"));
        }
    }
}
