//! `signpost`, the one binary: parse, load, run.
//!
//! | module | holds |
//! | --- | --- |
//! | [`cli`] | the list of commands, options that several share, and the code of the short commands |
//! | [`settings`] | where options come from: flags, environment, file, defaults |
//! | [`serve`] | the services: a replica of the name service, a broker |
//! | [`access`] | who may do what in the name cluster |
//! | [`certs`] | certificates and keys of a cluster of one's own |
//! | [`backup`] | backups of the tables, and the way back from a lost majority |
//! | [`migrate`] | moving in from stock name servers |
//! | [`produce`] | sends messages, counts and measures |
//! | [`consume`] | shows a topic's messages, alone or as a member of a group |
//! | [`dev`], [`demo`] | a cluster of child processes on this machine: to play with, and to watch |
//! | [`data_dir`] | the directory of such a cluster |
//! | [`chaos`] | faults and proof, by the crate `signpost-chaos` |
//! | [`check`] | would a service start with this file? |
//! | [`probe`] | one request to one replica |
//! | [`lookup`] | resolves host names, with a time limit |
//! | [`units`] | formats durations and times; parses ranges, peers and lists of addresses |
//! | [`text`] | reads text files in UTF-8 or UTF-16; escapes text for the terminal |
//! | [`key_file`] | signing keys in RocketMQ's files |
//! | [`secrets`] | makes secrets |
//! | [`new_file`] | writes files whole or not at all |
//! | [`output`], [`logging`] | answers on stdout, logs on stderr |
//! | [`pid_file`] | which process runs with these files |
//! | [`failure`], [`stop`] | how a command ends: exit codes, signals |

mod access;
mod backup;
mod certs;
mod chaos;
mod check;
mod cli;
mod consume;
mod data_dir;
mod demo;
mod dev;
mod failure;
mod key_file;
mod logging;
mod lookup;
mod migrate;
mod new_file;
mod output;
mod pid_file;
mod probe;
mod produce;
mod secrets;
mod serve;
mod settings;
mod stop;
mod text;
mod units;

use std::process::ExitCode;
use std::time::Duration;

use crate::cli::{Cli, Command};
use crate::failure::{Failure, OK, USAGE};

/// A write allocates on every replica thread that handles it. With glibc's allocator that costs noticeable
/// processor time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// How long an idle thread for blocking work stays. The allocator keeps what such a thread has freed, for example after
/// a large registration, until the thread works again or ends.
const IDLE_THREAD_LIFE: Duration = Duration::from_millis(500);

/// How long the allocator keeps unused memory at least. For most memory it waits four times as long. Its own default is a
/// second.
const PURGE_DELAY_MS: std::ffi::c_long = 25;

/// How often a service tells the allocator to give that memory back to the system. The allocator has no timer, and a
/// process with little work would keep its peak for ever.
const PURGE_INTERVAL: Duration = Duration::from_millis(500);

/// How long the exit waits for threads that still block, for example in the lookup of a host. Signals are ignored by then.
const LAST_WORK_MAX: Duration = Duration::from_secs(5);

fn main() -> ExitCode {
    if std::env::var_os("MIMALLOC_PURGE_DELAY").is_none() {
        mimalloc::option_set(mimalloc::sys::mi_option_purge_delay, PURGE_DELAY_MS);
    }
    let args = cli::drain::without_broker(std::env::args_os().collect());
    let settings = match settings::read(&args) {
        Ok(settings) => settings,
        // Help and version are "errors" that succeed.
        Err(refused) if !refused.error.use_stderr() => refused.error.exit(),
        Err(refused) => {
            logging::refuse(&refused.error, &refused.problems, settings::log_format(&args));
            return ExitCode::from(USAGE);
        }
    };
    let ended = run(settings.cli, &settings.warnings);
    logging::end(ended.as_ref().err());
    ExitCode::from(ended.unwrap_or_else(|failure| failure.code))
}

fn run(cli: Cli, warnings: &[String]) -> Result<u8, Failure> {
    logging::start(&cli).map_err(Failure::usage)?;
    if cli.command.is_service() {
        std::thread::Builder::new().name("purge-memory".to_owned()).spawn(purge_memory)?;
    }
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if let Command::Namesrv(options) = &cli.command
        && let Some(threads) = options.worker_threads
    {
        builder.worker_threads(threads.into());
    }
    let runtime = builder.thread_keep_alive(IDLE_THREAD_LIFE).enable_all().build()?;
    // `config check` names the variables in its report.
    let variables = std::env::vars_os().filter(|_| !matches!(cli.command, Command::Config(_)));
    for warning in settings::doubtful_variables(variables).iter().chain(warnings) {
        tracing::warn!("{warning}");
    }
    // `produce` may still be reading a pipe, which cannot be cancelled.
    let reads_input = matches!(cli.command, Command::Produce(_));
    let ended = runtime.block_on(dispatch(cli));
    runtime.shutdown_timeout(if reads_input { Duration::ZERO } else { LAST_WORK_MAX });
    ended
}

/// Runs on a thread of its own, because giving back much memory would delay a worker's heartbeats.
fn purge_memory() {
    loop {
        std::thread::sleep(PURGE_INTERVAL);
        mimalloc::collect(false);
    }
}

/// Does what was asked for, and returns the exit code.
async fn dispatch(cli: Cli) -> Result<u8, Failure> {
    let format = cli.global.output;
    let target = cli.command.target();
    // `produce` says only that it has no route. All other commands have already printed the replicas' errors.
    let tells_answers = !matches!(cli.command, Command::Produce(_));
    let ended = match cli.command {
        Command::Dev(options) => dev::run(&options).await,
        Command::Demo(options) => demo::run(&options).await,
        Command::Chaos(options) => chaos::run(&options, format).await,
        Command::Namesrv(options) => serve::namesrv::run(&options).await,
        Command::Broker(options) => serve::broker::run(&options).await,
        Command::Produce(options) => produce::run(*options, format).await,
        Command::Consume(options) => consume::run(&options, format).await,
        Command::Consumers(options) => cli::consumers::run(&options, format).await,
        Command::Route(options) => cli::route::run(&options, format).await,
        Command::Explain(options) => cli::history::explain(&options, format).await,
        Command::History(options) => cli::history::run(&options, format).await,
        Command::Drain(options) => cli::drain::run(&options, format).await,
        Command::Topic(options) => cli::topic::run(&options, format).await,
        Command::Brokers(options) => cli::brokers::run(&options, format).await,
        Command::Groups(options) => cli::groups::run(&options, format).await,
        Command::Cluster(options) => cli::cluster::run(&options, format).await,
        Command::Status(target) => cli::cluster::status(&target, format).await,
        Command::Access(options) => access::run(&options, format).await,
        Command::Certs(options) => certs::run(&options, format),
        Command::Backup(options) => backup::run(&options, format).await,
        Command::Health(options) => cli::health::run(&options, format).await,
        Command::Completions(options) => cli::man::completions(&options),
        Command::Man(options) => cli::man::run(&options),
        Command::Migrate(options) => migrate::run(&options, format).await,
        Command::Config(options) => {
            check::run(&options, cli.global.config.as_deref(), format).await
        }
    };
    let went_wrong = ended.as_ref().map_or_else(|why| why.code != USAGE, |code| *code != OK);
    if let Some(target) = target.filter(|_| went_wrong) {
        target.tell_likely_causes(tells_answers).await;
    }
    ended
}
