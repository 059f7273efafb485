//! `signpost brokers`: the live registrations.

use clap::Args;
use signpost_client::types::{BrokerEntry, BrokerList};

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

/// Lists them, as of one index.
pub(crate) async fn run(options: &BrokersArgs, format: Format) -> Result<u8, Failure> {
    let freshness = options.freshness;
    let answer = options.target.client()?.brokers(freshness.mode()).await;
    let list = freshness.value_of(answer)?;
    output::answer(format, &list, || table(&list))?;
    Ok(OK)
}

fn table(list: &BrokerList) -> String {
    let headers = ["CLUSTER", "BROKER", "ID", "ADDRESS", "EPOCH", "TTL_MS", "TOPICS"];
    let mut table = Table::new(headers);
    for BrokerEntry { cluster, name, id, address, epoch, lease_ttl_ms, topics, .. } in &list.brokers
    {
        table.row([cluster, name, id, address, epoch, lease_ttl_ms, &cell(*topics)]);
    }
    table.to_string()
}
