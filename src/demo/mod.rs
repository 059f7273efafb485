//! `signpost demo`: a narrated failover on a cluster of its own. Real processes, real kills; what
//! it prints is what it counted and measured. Its exit code shows whether a promise was broken.
//!
//! | module | holds |
//! | --- | --- |
//! | [`story`] | what happens, in order; the acts without a failure; the verdict |
//! | [`deaths`] | the acts in which something dies |
//! | [`traffic`] | what goes on meanwhile: sends, writes to the name service, reads of it |

mod deaths;
mod story;
mod traffic;

use std::time::Duration;

use clap::Args;
use signpost_options::parse_duration;
use tokio::time::Instant;

use self::story::Story;
use crate::data_dir::DataDir;
use crate::dev::cluster::DevCluster;
use crate::dev::plan::{DEMO_PAIR, Plan, SINGLES};
use crate::failure::{FAILED, Failure, OK};
use crate::units::readable_duration;
use crate::{output, stop};

/// How long anything that should happen soon may take.
const PATIENCE: Duration = Duration::from_secs(15);
/// How often an awaited condition is checked.
const LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// How many port offsets are tried. They are spread over the ports below the ephemeral range.
const OFFSETS_TRIED: u16 = 100;
const OFFSET_STEP: u16 = 191;

/// Shows a failover in under a minute: a cluster of its own, real processes, real kills
///
/// Three replicas and two brokers start on free ports, messages flow, the leader is killed, then
/// a broker, then the master of a replicated pair. Ends with what was counted and measured;
/// exit code 1 if a promise was broken.
#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// How long a broker stays registered without a heartbeat (RocketMQ's: 120s)
    #[arg(long, value_name = "DURATION", default_value = "3s", value_parser = parse_duration)]
    lease_ttl: Duration,
    /// The longest pause between two scans for silent brokers; a value above 0.8s counts as 0.8s (RocketMQ's: 10s)
    #[arg(long, value_name = "DURATION", default_value = "250ms", value_parser = parse_duration)]
    scan_interval: Duration,
}

pub(crate) async fn run(options: &DemoArgs) -> Result<u8, Failure> {
    let begun = Instant::now();
    let stop = stop::on_signals_or_hangup(false)?;
    let mut dir = DataDir::new(None, "demo")?;
    let plan = plan(options, &dir.path)?;
    output::line(
        "A name cluster of three replicas, and two brokers, as processes on this machine.",
    );
    let cluster = DevCluster::prepare(plan)?;
    let mut story = Story::new(&cluster, begun);
    let played = stop.run_until_cancelled(story.play()).await;
    // The cluster stops first, because running processes keep writing to the directory.
    cluster.stop().await;
    let audited = match played {
        Some(Ok(())) => story.audit().await,
        Some(failed) => failed,
        None => Err(Failure::failed("stopped before its end")),
    };
    let elapsed = readable_duration(begun.elapsed());
    let kept = audited.is_ok() && story.verdict.is_kept();
    if !kept && !stop.is_cancelled() {
        dir.keep();
        let logs = dir.path.join("logs");
        output::complain(format!("what each process said is in {}", logs.display()));
    }
    audited?;
    output::line(format!("\nThe end, after {elapsed}:\n{}", story.verdict));
    Ok(if kept { OK } else { FAILED })
}

/// A plan on ports that are free now.
fn plan(options: &DemoArgs, directory: &std::path::Path) -> Result<Plan, Failure> {
    let mut plan = Plan {
        data_dir: directory.to_owned(),
        brokers: [SINGLES, DEMO_PAIR].concat(),
        port_offset: 0,
        lease_ttl: options.lease_ttl,
        scan_interval: options.scan_interval,
        security: None,
    };
    // Demos that run at the same time start at different offsets.
    let start = u16::try_from(std::process::id() % u32::from(OFFSETS_TRIED)).unwrap_or(0);
    for turn in 0..OFFSETS_TRIED {
        plan.port_offset = 1000 + (start + turn) % OFFSETS_TRIED * OFFSET_STEP;
        if plan.check_ports().is_ok() {
            return Ok(plan);
        }
    }
    Err(Failure::failed(plan.check_ports().err().unwrap_or_default()))
}
