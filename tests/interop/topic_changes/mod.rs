//! Topics are created, changed and deleted at random, over HTTP, on the command line and as `mqadmin`
//! does it, while producers send, and brokers and replicas are killed, stopped, frozen and cut off. At
//! every quiet moment each replica's route, the brokers' own tables and what callers were told agree:
//! every acknowledged message of a topic that exists can be read, and none of a topic that was deleted
//! comes back with the next one of that name.
//!
//! ```text
//! cargo long-tests topics_are_one_thing                            a few hundred steps
//! SIGNPOST_STEPS=5000 cargo long-tests topics_are_one_thing        more
//! SIGNPOST_SEED=7 cargo long-tests topics_are_one_thing            the same steps again
//! ```
//!
//! | file | holds |
//! | --- | --- |
//! | [`share`], [`model`] | the checker: what may be true after what callers were told, and what is wrong with what is seen; [`checks`] are its tests |
//! | [`plan`] | the next step, chosen at random from a seed |
//! | [`operators`], [`clients`] | who changes topics; calls and reads |
//! | [`brokers`] | our brokers, and their faults |
//! | [`run`], [`tally`] | takes the steps; counts |

mod brokers;
mod checks;
mod clients;
mod model;
mod operators;
mod plan;
mod run;
mod share;
mod tally;

use signpost_testkit::needs::{self, Need};
use signpost_testkit::random::number_from;

/// The default number of steps, which every run of the long tests has time for.
const STEPS: u64 = 250;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_are_one_thing() {
    if needs::skipped(&[Need::Minutes]) {
        return;
    }
    let seed = number_from("SIGNPOST_SEED").unwrap_or_else(|| u64::from(std::process::id()));
    let steps = number_from("SIGNPOST_STEPS").unwrap_or(STEPS);
    eprintln!("SIGNPOST_SEED={seed} SIGNPOST_STEPS={steps}");
    run::Run::start(seed).await.steps(steps).await;
}
