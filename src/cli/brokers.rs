//! `signpost brokers`: the live registrations.

use clap::Args;
use signpost_client::types::BrokerEntry;

use super::target::{Freshness, Target};
use crate::failure::{Failure, OK};
use crate::output::{self, Format, Table, cell};

/// Lists the registered brokers
#[derive(Debug, Args)]
pub(crate) struct BrokersArgs {
    #[command(flatten)]
    pub(crate) target: Target,
    #[command(flatten)]
    freshness: Freshness,
}

/// Lists the brokers, as of one log index.
pub(crate) async fn run(options: &BrokersArgs, format: Format) -> Result<u8, Failure> {
    let answer = options.target.client()?.brokers(options.freshness.mode()).await;
    let list = options.freshness.value_of(answer)?;
    let mut table = Table::new(["CLUSTER", "BROKER", "ID", "ADDRESS", "EPOCH", "TTL_MS", "TOPICS"]);
    for BrokerEntry { cluster, name, id, address, epoch, lease_ttl_ms, topics, .. } in &list.brokers
    {
        table.row([cluster, name, id, address, epoch, lease_ttl_ms, &cell(*topics)]);
    }
    output::answer(format, &list, || table.to_string())?;
    Ok(OK)
}
