//! `signpost migrate check`: asks all name servers, and asks again for what differs.
//!
//! The replicas are asked over RocketMQ's protocol, too, because that is the protocol that the clients will use.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use signpost_client::types::PENDING_TOPICS;
use signpost_client::{CallError, ReadMode};
use signpost_tls::{ServerCheck, TlsClient, TlsKeys};

use super::compare::{Answer, Difference, Kind, Side, compare, compare_route};
use super::facts::{self, Facts};
use super::report::{Report, ServerState};
use super::server::{self, NameServer};
use super::{MigrateCheck, kv_file};
use crate::cli::target::Target;
use crate::failure::{FAILED, Failure, OK};
use crate::key_file;
use crate::output::{self, Format};

/// Routes that are being asked for at once, at each server. Stock name servers have clients to serve meanwhile.
const ROUTES_AT_ONCE: usize = 32;

/// The number of comparisons. A change reaches one name server before another, so only what differs each time counts.
const LOOKS: usize = 3;

/// The pause between two comparisons.
const PAUSE: Duration = Duration::from_secs(1);

/// Everything that is read from one server, except its routes.
#[derive(Default)]
struct Tables {
    settings: String,
    kv: Facts,
    brokers: Facts,
}

/// Compares, and succeeds if clients may be moved.
pub(super) async fn run(
    options: &MigrateCheck,
    target: &Target,
    format: Format,
) -> Result<u8, Failure> {
    let (source, option, given) = match (options.from.is_empty(), options.to.is_empty()) {
        (false, true) => (Side::Stock, "from", &options.from),
        (true, false) => (Side::Signpost, "to", &options.to),
        _ => {
            return Err(Failure::usage(
                "name the stock name servers: either --from old1:9876,old2:9876 to move to Signpost, \
                 or --to for the way back",
            ));
        }
    };
    let stock = server::stock_servers(option, given, options.stock, target)?;
    let namespaces = kv_file::namespaces(&options.namespaces)?;
    let replicas =
        replicas_beside(&stock, option, options.signing_key_file.as_deref(), target).await?;
    let servers: Vec<_> = stock.into_iter().chain(replicas).collect();

    let (states, differences) = survey(&servers, source, &namespaces).await;
    let mut report = Report::new(source, states, namespaces, differences, options.limit);
    if source == Side::Signpost {
        let cluster = target.client()?;
        let mut warn = |found: Result<bool, CallError>, note: &str| match found {
            Ok(found) => report.notes.extend(found.then(|| note.to_owned())),
            Err(error) => report.notes.push(format!("Could not check this ({error}): {note}")),
        };
        let note = "Signpost is the controller of broker groups: do not stop it before they have another one.";
        warn(cluster.groups().await.map(|list| !list.value.groups.is_empty()), note);
        let drains = cluster.drains(ReadMode::Linearizable).await;
        let note = "Some brokers are drained (`signpost drain`): they get messages again without Signpost.";
        warn(drains.map(|list| !list.value.drains.is_empty()), note);
        let pending = cluster.kv_namespace(PENDING_TOPICS, ReadMode::Linearizable).await;
        let note = format!(
            "Some brokers have yet to delete or change a topic (GET /v1/kv/{PENDING_TOPICS}): start them \
             before you stop Signpost, or repeat the change with mqadmin when they are back."
        );
        warn(pending.map(|of| of.value.is_some_and(|topics| !topics.values.is_empty())), &note);
    }
    output::answer(format, &report, || report.to_string())?;
    Ok(if report.ready { OK } else { FAILED })
}

/// The replicas, at the addresses that they announce for stock programs. It fails if one of the `stock` servers, which
/// `option` names, is a replica: a comparison or a copy would then succeed and mean nothing.
pub(super) async fn replicas_beside(
    stock: &[NameServer],
    option: &str,
    key_file: Option<&Path>,
    target: &Target,
) -> Result<Vec<NameServer>, Failure> {
    let key = key_file::read_signer(key_file)?;
    let keys = target.tls().load().map_err(Failure::usage)?.filter(TlsKeys::can_verify);
    let tls = keys.map(|keys| TlsClient::new(keys, ServerCheck::Host));
    let client = server::client(tls).signing_with(key);

    let cluster = target.client()?;
    // Without a quorum the replicas would still answer stock clients, but no broker could register.
    let id = cluster.clusters(ReadMode::Linearizable).await?.freshness.cluster;
    let members = cluster.cluster_status().await?.value.members;
    let addresses = members.into_iter().map(|member| member.remoting);
    let known = addresses.filter(|address| !address.is_empty());
    let replicas: Vec<_> =
        known.map(|at| NameServer::new(at, Side::Signpost, &client, target.timeout)).collect();
    let (peers, settings) = tokio::join!(
        join_all(stock.iter().chain(&replicas).map(NameServer::peer)),
        join_all(stock.iter().map(NameServer::settings))
    );
    let (of_stock, own) = peers.split_at(stock.len());
    // A replica that refuses strangers is recognized by its address, and one behind a proxy by its settings.
    let own_line = format!("signpostCluster={}", id.unwrap_or_default());
    let is_own = |(peer, settings): (&Option<_>, Result<String, _>)| {
        peer.is_some() && own.contains(peer)
            || settings.is_ok_and(|text| text.lines().any(|line| line == own_line))
    };
    if let Some(at) = of_stock.iter().zip(settings).position(is_own) {
        return Err(Failure::usage(format!(
            "--{option} {}: this is one of Signpost's own replicas; name only the stock name servers",
            stock[at].address
        )));
    }
    Ok(replicas)
}

/// The state of each server, and the differences that were found in every comparison.
async fn survey(
    servers: &[NameServer],
    source: Side,
    namespaces: &[String],
) -> (Vec<ServerState>, Vec<Difference>) {
    let list_topics = || join_all(servers.iter().map(|one| one.unless_failed(one.topics())));
    let count = |list: &Option<Vec<Box<str>>>| list.as_ref().map_or(0, Vec::len);
    let lists = list_topics().await;
    let mut counts: Vec<usize> = lists.iter().map(count).collect();
    let topics: BTreeSet<Box<str>> = lists.into_iter().flatten().flatten().collect();

    let mut tables = read_tables(servers, namespaces).await;
    let mut in_tables = compare_tables(servers, source, &tables);
    let mut in_routes = compare_routes(servers, source, topics.iter().map(|topic| &**topic)).await;
    for _ in 1..LOOKS {
        if in_tables.is_empty() && in_routes.is_empty() {
            break;
        }
        tokio::time::sleep(PAUSE).await;
        // Topics are counted again, so that the report includes those of a broker that has just registered.
        counts = list_topics().await.iter().map(count).collect();
        tables = read_tables(servers, namespaces).await;
        let key = |one: &Difference| (one.kind, one.name.clone(), one.part.clone());
        let before: BTreeSet<_> = in_tables.iter().map(key).collect();
        in_tables = compare_tables(servers, source, &tables);
        in_tables.retain(|one| before.contains(&key(one)));
        // While a broker is missing, all its routes differ, however often they are asked for.
        if in_tables.iter().any(|one| one.kind == Kind::Broker && one.finding.blocks()) {
            continue;
        }
        let again: Vec<&str> = in_routes.into_iter().map(|(topic, _)| topic).collect();
        in_routes = compare_routes(servers, source, again).await;
    }

    let state = |((one, tables), topics): ((&NameServer, Option<Tables>), usize)| {
        let tables = tables.unwrap_or_default();
        ServerState {
            address: one.address.clone(),
            side: one.side,
            problem: one.problem.get().cloned(),
            brokers: tables.brokers.len(),
            topics,
            kv_values: tables.kv.len(),
            runs_controller: facts::is_on(&tables.settings, "enableControllerInNamesrv"),
        }
    };
    in_tables.extend(in_routes.into_iter().map(|(_, difference)| difference));
    (servers.iter().zip(tables).zip(counts).map(state).collect(), in_tables)
}

/// The tables of each server that answers.
async fn read_tables(servers: &[NameServer], namespaces: &[String]) -> Vec<Option<Tables>> {
    let read = async |server: &NameServer| {
        let settings = server.settings().await?;
        let brokers = facts::of_brokers(&server.brokers().await?);
        let mut kv = Facts::new();
        for namespace in namespaces {
            kv.extend(facts::of_kv(namespace, server.kv(namespace).await?));
        }
        Ok(Tables { settings, kv, brokers })
    };
    join_all(servers.iter().map(|one| one.unless_failed(read(one)))).await
}

fn answer(server: &NameServer, facts: Facts) -> Answer<'_> {
    Answer { server: &server.address, side: server.side, facts }
}

fn compare_tables(servers: &[NameServer], source: Side, all: &[Option<Tables>]) -> Vec<Difference> {
    let of_kind = |kind, facts_of: fn(&Tables) -> Facts| {
        let answered = servers.iter().zip(all);
        let answers =
            answered.filter_map(|(one, tables)| Some(answer(one, facts_of(tables.as_ref()?))));
        compare(kind, source, &answers.collect::<Vec<_>>())
    };
    let mut differences = of_kind(Kind::Setting, |tables| facts::of_settings(&tables.settings));
    differences.extend(of_kind(Kind::Kv, |tables| tables.kv.clone()));
    differences.extend(of_kind(Kind::Broker, |tables| tables.brokers.clone()));
    differences
}

/// The topics whose routes differ. All servers are asked for a route at the same moment, and equal ones are not kept.
async fn compare_routes<'t>(
    servers: &[NameServer],
    source: Side,
    topics: impl IntoIterator<Item = &'t str>,
) -> Vec<(&'t str, Difference)> {
    let of_topic = |topic: &'t str| async move {
        let routes = join_all(servers.iter().map(|one| one.unless_failed(one.route(topic)))).await;
        let answers = servers.iter().zip(routes).filter_map(|(one, route)| {
            let facts = route?.map(|route| facts::of_route(topic, &route));
            Some(answer(one, facts.unwrap_or_default()))
        });
        Some((topic, compare_route(source, &answers.collect::<Vec<_>>())?))
    };
    let answers = |side| servers.iter().any(|one| one.side == side && one.problem.get().is_none());
    let topics = topics.into_iter().take_while(|_| answers(Side::Stock) && answers(Side::Signpost));
    let compared = stream::iter(topics).map(of_topic).buffer_unordered(ROUTES_AT_ONCE);
    compared.filter_map(std::future::ready).collect().await
}
