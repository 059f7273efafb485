//! `signpost produce`: sends messages, shows how far it is, and counts honestly.
//!
//! | module | holds |
//! | --- | --- |
//! | [`source`] | the messages: one many times, or a file's lines |
//! | [`in_order`] | how messages with an order key are sent |
//! | [`tally`] | what became of the sends |

mod in_order;
mod source;
mod tally;

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use signpost_producer::{Message, Producer};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::in_order::{Lane, TOGETHER_MAX};
use self::source::MessageSource;
use self::tally::Tally;
use crate::cli::produce::ProduceArgs;
use crate::failure::{FAILED, Failure};
use crate::output::{self, Format};
use crate::stop;

#[derive(Debug, Clone, Copy)]
enum How {
    Sync,
    Async,
    OneWay,
    Batch(u64),
    /// With an order key: see [`in_order`].
    InOrder,
}

/// What the workers share.
struct Job {
    producer: Producer,
    how: How,
    /// Time between two messages; None: no limit.
    spacing: Option<Duration>,
    begun: Instant,
    /// The messages, and how many have been taken.
    source: tokio::sync::Mutex<(MessageSource, u64)>,
    tally: Mutex<Tally>,
    /// Async sends under way, until they are counted.
    pending: TaskTracker,
    progress: ProgressBar,
    stop: CancellationToken,
}

pub(crate) async fn run(options: &ProduceArgs, format: Format) -> Result<u8, Failure> {
    let stop = stop::on_signals()?;
    if let Some(doubt) = options.doubt_of_tag() {
        tracing::warn!("{doubt}");
    }
    let source = MessageSource::open(options).await?;
    let config = options.config()?;
    let producer = Producer::start(&options.target.client()?, config.clone());
    let producer = producer.map_err(Failure::usage)?;
    let count = source.count();
    let how = match options.batch {
        Some(messages) => How::Batch(messages.into()),
        None if options.order_key.is_some() => How::InOrder,
        None if options.oneway => How::OneWay,
        None if options.asynchronous => How::Async,
        None => How::Sync,
    };
    let job = Arc::new(Job {
        producer: producer.clone(),
        how,
        spacing: options.rate.map(|rate| Duration::from_secs(1) / rate),
        begun: Instant::now(),
        source: tokio::sync::Mutex::new((source, 0)),
        tally: Mutex::new(Tally::new(options.topic.name())),
        pending: TaskTracker::new(),
        progress: progress(count)?,
        stop,
    });
    let mut workers = JoinSet::new();
    if options.order_key.is_some() {
        let lane = Lane::new(producer.clone(), config);
        workers.spawn(work_in_order(Arc::clone(&job), lane));
    } else {
        for _ in 0..options.concurrency {
            workers.spawn(work(Arc::clone(&job)));
        }
    }
    let mut input = Ok(());
    while let Some(ended) = workers.join_next().await {
        input = input.and(ended.map_err(Failure::failed)?);
    }
    job.pending.close();
    job.pending.wait().await;
    producer.close().await;
    let elapsed = job.begun.elapsed();
    job.progress.finish_and_clear();
    let report = job.tally().report(count, elapsed);
    output::answer(format, &report, || report.to_string())?;
    // That the input was bad does not make known what became of the messages before.
    input.map_err(|error| Failure {
        code: report.exit_code().max(FAILED),
        ..Failure::from(error)
    })?;
    Ok(report.exit_code())
}

impl Job {
    fn tally(&self) -> MutexGuard<'_, Tally> {
        // A worker that panicked while counting has already failed the command.
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The next messages, when it is their turn; none: it is over.
    async fn next(&self) -> io::Result<Vec<Message>> {
        let taken = async {
            let (source, taken) = &mut *self.source.lock().await;
            let messages = match self.how {
                How::Batch(messages) => source.next(messages).await?,
                How::InOrder => source.next_ready(self.due(*taken)).await?,
                _ => source.next(1).await?,
            };
            let turn = *taken;
            *taken += messages.len() as u64;
            io::Result::Ok((messages, turn))
        };
        let Some(taken) = self.stop.run_until_cancelled(taken).await else { return Ok(Vec::new()) };
        let (messages, turn) = taken?;
        if let Some(spacing) = self.spacing {
            let due = sleep_until(self.begun + spacing.mul_f64(turn as f64));
            if self.stop.run_until_cancelled(due).await.is_none() {
                return Ok(Vec::new());
            }
        }
        Ok(messages)
    }

    /// How many messages may go now, after so many.
    fn due(&self, taken: u64) -> u64 {
        let Some(spacing) = self.spacing else { return TOGETHER_MAX };
        let due = self.begun.elapsed().as_nanos() / spacing.as_nanos().max(1) + 1;
        u64::try_from(due).unwrap_or(u64::MAX).saturating_sub(taken).clamp(1, TOGETHER_MAX)
    }

    async fn send(self: &Arc<Self>, messages: &[Message]) {
        let begun = Instant::now();
        let Self { how, producer, .. } = &**self;
        match (how, messages) {
            (How::Batch(_), _) => match producer.send_batch(messages).await {
                Ok(sent) => self.tally().sent(&sent, begun.elapsed()),
                Err(error) => self.tally().failed(&error, messages.len() as u64),
            },
            (How::Sync, [message]) => {
                let outcome = producer.send(message).await;
                self.tally().count(&outcome, begun.elapsed());
            }
            (How::Async, [message]) => match producer.send_async(message).await {
                Ok(pending) => {
                    let job = Arc::clone(self);
                    self.pending.spawn(async move {
                        let outcome = pending.await;
                        job.tally().count(&outcome, begun.elapsed());
                    });
                }
                Err(error) => self.tally().failed(&error, 1),
            },
            (How::OneWay, [message]) => match producer.send_oneway(message).await {
                Ok(()) => self.tally().handed_over(),
                Err(error) => self.tally().failed(&error, 1),
            },
            _ => unreachable!("one message at a time, but for batches"),
        }
        self.progress.inc(messages.len() as u64);
    }
}

async fn work(job: Arc<Job>) -> io::Result<()> {
    while !job.stop.is_cancelled() {
        let messages = job.next().await?;
        if messages.is_empty() {
            break;
        }
        job.send(&messages).await;
    }
    Ok(())
}

async fn work_in_order(job: Arc<Job>, mut lane: Lane) -> io::Result<()> {
    while !job.stop.is_cancelled() {
        let messages = job.next().await?;
        if messages.is_empty() {
            break;
        }
        let requests = match job.how {
            How::Batch(_) => vec![&*messages],
            _ => lane.requests(&messages),
        };
        for request in requests {
            let begun = Instant::now();
            let ended = lane.send(request).await;
            job.progress.inc(request.len() as u64);
            match ended {
                Ok(sent) => job.tally().sent(&sent, begun.elapsed()),
                Err(error) => {
                    let mut tally = job.tally();
                    tally.failed(&error, request.len() as u64);
                    tally.break_off();
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}

/// A bar on stderr, if a person looks at it.
fn progress(count: Option<u64>) -> Result<ProgressBar, Failure> {
    let style = match count {
        Some(_) => "{bar:30} {pos}/{len} messages, {per_sec}, {eta} to go",
        None => "{spinner} {pos} messages, {per_sec}",
    };
    let style = ProgressStyle::with_template(style).map_err(Failure::failed)?;
    // Hidden by itself where stderr is no terminal.
    Ok(ProgressBar::with_draw_target(count, ProgressDrawTarget::stderr()).with_style(style))
}
