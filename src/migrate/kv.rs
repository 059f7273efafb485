//! `signpost migrate kv` and `kv-back`: copy the KV configuration. Both compare everything first, and write afterwards.

use std::collections::BTreeMap;
use std::fmt::{self, Write as _};

use futures_util::{TryStreamExt as _, stream};
use serde::Serialize;
use signpost_client::{Client, ReadMode};

use super::kv_file::{self, KvConfig};
use super::{ExportKv, ImportKv, Writing, check, excerpt, printable, server, shortened};
use crate::cli::target::Target;
use crate::failure::{FAILED, Failure, OK, about};
use crate::new_file::{self, Readers};
use crate::output::{self, Format, Table};

/// Writes to Signpost that are under way at once. They share the syncs of its log.
const WRITES_AT_ONCE: usize = 16;

/// The most conflicts that are shown for one destination.
const CONFLICTS_SHOWN: usize = 10;

/// Namespace, key and value.
pub(super) type Entry<'a> = (&'a str, &'a str, &'a str);

/// What one destination needs, to have the wanted values.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
struct CopyPlan<'a> {
    destination: String,
    /// How many keys it does not have.
    new: usize,
    /// How many it has with the wanted value.
    equal: usize,
    /// How many it has with another value.
    different: usize,
    /// The first of those.
    conflicts: Vec<Conflict>,
    #[serde(skip)]
    writes: Vec<Entry<'a>>,
}

/// A key that has another value already.
#[derive(Debug, Serialize)]
struct Conflict {
    namespace: String,
    key: String,
    existing: String,
    wanted: String,
}

impl<'a> CopyPlan<'a> {
    fn new(destination: &str, wanted: &'a KvConfig, existing: &KvConfig, how: Writing) -> Self {
        let mut plan = Self { destination: destination.to_owned(), ..Self::default() };
        for (namespace, values) in wanted {
            for (key, value) in values {
                let had = existing.get(namespace).and_then(|values| values.get(key));
                match had {
                    None => plan.new += 1,
                    Some(had) if had == value => plan.equal += 1,
                    Some(had) => plan.add_conflict([namespace, key, had, value]),
                }
                if had.is_none_or(|had| had != value && how.overwrite) {
                    plan.writes.push((namespace, key, value));
                }
            }
        }
        plan
    }

    fn add_conflict(&mut self, texts: [&String; 4]) {
        self.different += 1;
        if self.conflicts.len() < CONFLICTS_SHOWN {
            let [namespace, key, existing, wanted] = texts.map(|text| shortened(text));
            self.conflicts.push(Conflict { namespace, key, existing, wanted });
        }
    }
}

/// What a copy does, or would do. It is printed only after all its writes have succeeded.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Outcome<'a> {
    dry_run: bool,
    /// Some keys have different values, and the options do not say whether to overwrite or keep them.
    refused: bool,
    written: usize,
    /// How many values are copied from each namespace.
    namespaces: BTreeMap<&'a str, usize>,
    destinations: Vec<CopyPlan<'a>>,
}

impl<'a> Outcome<'a> {
    fn new(wanted: &'a KvConfig, destinations: Vec<CopyPlan<'a>>, how: Writing) -> Self {
        let has_conflicts = destinations.iter().any(|plan| plan.different > 0);
        // A configuration file may set both options, which is no choice either.
        let refused = has_conflicts && how.overwrite == how.keep_existing;
        let namespaces = wanted.iter().map(|(name, values)| (&**name, values.len())).collect();
        let planned = destinations.iter().map(|plan| plan.writes.len()).sum();
        let written = if how.dry_run || refused { 0 } else { planned };
        Self { dry_run: how.dry_run, refused, written, namespaces, destinations }
    }

    /// The plans that are to be carried out.
    fn to_write(&self) -> &[CopyPlan<'a>] {
        if self.dry_run || self.refused { &[] } else { &self.destinations }
    }

    fn tell(&self, format: Format) -> Result<u8, Failure> {
        output::answer(format, self, || self.to_string())?;
        Ok(if self.refused { FAILED } else { OK })
    }
}

impl fmt::Display for Outcome<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut namespaces = Table::new(["NAMESPACE", "VALUES"]);
        for (name, values) in &self.namespaces {
            namespaces.row([&excerpt(name), values]);
        }
        let mut table = Table::new(["DESTINATION", "NEW", "EQUAL", "DIFFERENT"]);
        let mut conflicts = String::new();
        for plan in &self.destinations {
            table.row([&plan.destination, &plan.new, &plan.equal, &plan.different]);
            for Conflict { namespace, key, existing, wanted } in &plan.conflicts {
                let at = &plan.destination;
                let line =
                    format!("{namespace}, key {key}: {at} has \"{existing}\", not \"{wanted}\"");
                writeln!(conflicts, "{}", printable(&line))?;
            }
            if plan.different > plan.conflicts.len() {
                writeln!(conflicts, "… and {} more", plan.different - plan.conflicts.len())?;
            }
        }
        write!(f, "{namespaces}\n{table}\n{conflicts}")?;
        let planned: usize = self.destinations.iter().map(|plan| plan.writes.len()).sum();
        if self.refused {
            let advice = "Choose --overwrite or --keep-existing.";
            writeln!(f, "Nothing was written, because keys have other values. {advice}")
        } else if self.dry_run {
            writeln!(f, "Nothing was written (--dry-run). Values to write: {planned}.")
        } else {
            writeln!(f, "Values written: {}.", self.written)
        }
    }
}

/// Writes the values of a file into Signpost.
pub(super) async fn import(
    options: &ImportKv,
    target: &Target,
    format: Format,
) -> Result<u8, Failure> {
    let (file, how) = (&options.file, options.writing);
    let mut wanted = kv_file::read(file)?;
    wanted.retain(|_, values| !values.is_empty());
    kv_file::check(&wanted).map_err(|why| about(file, why))?;
    let client = target.client()?;
    let existing = read_ours(&client, wanted.keys()).await?;
    let outcome =
        Outcome::new(&wanted, vec![CopyPlan::new("Signpost", &wanted, &existing, how)], how);

    // Without --overwrite a key must not exist: somebody may have set it since it was read.
    let if_index = (!how.overwrite || how.keep_existing).then_some(0);
    let put = async |&(namespace, key, value): &Entry<'_>| {
        let put = client.put_kv(namespace, key, value, if_index).await;
        put.map(drop).map_err(|error| stopped("Signpost", namespace, key, error.into()))
    };
    let writes = outcome.to_write().iter().flat_map(|plan| &plan.writes);
    stream::iter(writes.map(Ok)).try_for_each_concurrent(WRITES_AT_ONCE, &put).await?;
    outcome.tell(format)
}

/// Writes Signpost's values to stock name servers, or into a file for them.
pub(super) async fn export(
    options: &ExportKv,
    target: &Target,
    format: Format,
) -> Result<u8, Failure> {
    let how = options.writing;
    let servers = match (&options.to[..], &options.out) {
        ([_, ..], None) => server::stock_servers("to", &options.to, options.stock, target)?,
        ([], Some(_)) => Vec::new(),
        _ => {
            return Err(Failure::usage(
                "give either --to old1:9876,old2:9876 or --out kvConfig.json",
            ));
        }
    };
    let namespaces = kv_file::namespaces(&options.namespaces)?;
    let wanted = read_ours(&target.client()?, &namespaces).await?;

    if let Some(file) = &options.out {
        let plan = CopyPlan::new(&file.display().to_string(), &wanted, &KvConfig::new(), how);
        let outcome = Outcome::new(&wanted, vec![plan], how);
        if file.symlink_metadata().is_ok() {
            return Err(Failure::failed(format!("{} {}", file.display(), new_file::EXISTS)));
        } else if !how.dry_run {
            // With an empty ORDER_TOPIC_CONFIG, brokers of 4.9 would mark all their topics as not ordered.
            let mut filled = wanted.clone();
            filled.retain(|_, values| !values.is_empty());
            new_file::write_new(file, &kv_file::write(&filled), Readers::Everybody)?;
        }
        return outcome.tell(format);
    }

    check::replicas_beside(&servers, "to", None, target).await?;
    let mut plans = Vec::new();
    for server in &servers {
        let mut existing = KvConfig::new();
        for namespace in &namespaces {
            let values = server.kv(namespace).await.map_err(|why| {
                Failure::failed(format!("{}: {why}; nothing was written", server.address))
            })?;
            existing.insert(namespace.clone(), values);
        }
        plans.push(CopyPlan::new(&server.address, &wanted, &existing, how));
    }
    let outcome = Outcome::new(&wanted, plans, how);
    // One at a time: a stock name server writes its whole file at each change, and 4.9 lets such writes overlap.
    for (server, plan) in servers.iter().zip(outcome.to_write()) {
        for &(namespace, key, value) in &plan.writes {
            let put = server.put_kv((namespace, key, value)).await;
            put.map_err(|failure| stopped(&server.address, namespace, key, failure))?;
        }
    }
    outcome.tell(format)
}

/// What Signpost has in these namespaces.
async fn read_ours<'a>(
    client: &Client,
    namespaces: impl IntoIterator<Item = &'a String>,
) -> Result<KvConfig, Failure> {
    let mut config = KvConfig::new();
    for namespace in namespaces {
        let answer = client.kv_namespace(namespace, ReadMode::Linearizable).await?;
        config.insert(namespace.clone(), answer.value.unwrap_or_default().values);
    }
    Ok(config)
}

/// Says at which write a copy has ended, and how to go on.
fn stopped(destination: &str, namespace: &str, key: &str, failure: Failure) -> Failure {
    let (namespace, key) = (excerpt(namespace), excerpt(key));
    let message = format!("{destination}, namespace {namespace}, key {key}: {failure}");
    Failure { message, ..failure }
        .with_line("what was written before stays; run the command again to write the rest")
}
