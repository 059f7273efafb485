//! `signpost explain`: why a topic has no route, or why its route is as it is.

use clap::Args;
use signpost_client::types::Explanation;

use super::history::line;
use super::target::{Freshness, Target, Topic, other_topic};
use crate::failure::{FAILED, Failure, OK};
use crate::output::{self, Format};

/// How many brokers a sentence names.
const BROKERS_NAMED: usize = 5;

/// Says why a topic has no route, or why its route is as it is
///
/// Exit codes: 0 producers can send to it and consumers can read it, 1 they cannot, or no replica could
/// answer, 64 wrong options.
#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    #[command(flatten)]
    topic: Topic,
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    freshness: Freshness,
}

pub(crate) async fn run(options: &ExplainArgs, format: Format) -> Result<u8, Failure> {
    let (client, topic) = (options.target.client()?, options.topic.name());
    let answer = client.explain(topic, options.freshness.mode()).await;
    let explanation = options.freshness.value_of(answer)?;
    let is_unknown =
        !explanation.routed && explanation.findings.iter().all(|of| of.event.is_none());
    let other = if is_unknown { other_topic(&client, topic).await } else { String::new() };
    output::answer(format, &explanation, || for_people(topic, &explanation, &other))?;
    let works = !explanation.writable.is_empty() && !explanation.readable.is_empty();
    Ok(if works { OK } else { FAILED })
}

/// `other` ends the first sentence of a topic without a route.
fn for_people(topic: &str, explanation: &Explanation, other: &str) -> String {
    let mut text = match explanation.routed {
        false => format!("{topic} has no route{other}\n"),
        true => format!(
            "{topic} has a route: producers send to {}; consumers read from {}\n",
            brokers(&explanation.writable),
            brokers(&explanation.readable)
        ),
    };
    for finding in &explanation.findings {
        text += &format!("- {}\n", finding.detail);
        if let Some(event) = &finding.event {
            text += &format!("    index {}  {}\n", event.index, line(event));
        }
    }
    text
}

fn brokers(names: &[String]) -> String {
    match names.len() {
        0 => "no broker".to_owned(),
        1..=BROKERS_NAMED => names.join(", "),
        count => format!("{count} brokers"),
    }
}
