//! Random commands against a naive model: outcomes, tables, routes, digests and snapshots agree.
//!
//! `ROUTES_SEED=n` replays the one sequence that a failure names; `ROUTES_SEQUENCES=n` runs more.

#![expect(clippy::print_stdout, reason = "the tally shows what the generator reaches")]

mod generator;
mod model;

use std::collections::BTreeMap;

use generator::{Generator, TOPICS};
use itertools::{Itertools as _, iproduct};
use model::{Entry, Model};
use serde_json::json;
use signpost_namesrv::routes::command::RouteOutcome::{Refused, Registered};
use signpost_namesrv::routes::command::{RouteCommand, RouteOutcome};
use signpost_namesrv::routes::{Admission, Pace, RouteTables, at_once};
use signpost_testkit::needs::is_long;
use signpost_testkit::random::number_from;

const STEPS: u64 = 200;
const SEQUENCES: u64 = 2_000;
/// The number of sequences in a plain `cargo test`. Long runs use `SEQUENCES`.
const FEW_SEQUENCES: u64 = 500;
/// The limit is low, so that fences are evicted often.
const FENCES_MAX: usize = 3;

/// How often each kind of outcome came up: a generator that no longer reaches one is a broken test.
type Tally = BTreeMap<String, u64>;
/// The 18 names that [`kind`] gives, and "narrowed", "early" and "snapshot".
const KINDS: usize = 21;

/// Runs every second seed, beginning with `first`.
fn run_half(first: u64) {
    if let Some(seed) = number_from("ROUTES_SEED") {
        if first == 0 {
            run(seed, &mut Tally::new());
        }
        return;
    }
    let mut tally = Tally::new();
    let usual = if is_long() { SEQUENCES } else { FEW_SEQUENCES };
    for seed in (first..number_from("ROUTES_SEQUENCES").unwrap_or(usual)).step_by(2) {
        run(seed, &mut tally);
    }
    println!("{tally:#?}");
    assert_eq!(tally.len(), KINDS, "a kind never came up: {tally:?}");
    assert!(tally.values().all(|count| *count >= 20), "a kind hardly ever came up: {tally:?}");
}

#[test]
fn random_commands_agree_with_the_model_even_seeds() {
    run_half(0);
}

#[test]
fn random_commands_agree_with_the_model_odd_seeds() {
    run_half(1);
}

/// One sequence. Everything in it follows from `seed`.
fn run(seed: u64, tally: &mut Tally) {
    let mut generator = Generator::new(seed);
    let mut model = Model::new();
    let mut tables = RouteTables::with_fences_max(FENCES_MAX);
    let mut follower = RouteTables::with_fences_max(FENCES_MAX);
    let mut count = |kind: &str| *tally.entry(kind.to_owned()).or_default() += 1;
    for index in 1..=STEPS {
        let command = generator.command(&tables);
        let at = format!("ROUTES_SEED={seed}, step {index}: {command:?}");

        if check_narrowing(&tables, index, &command, &at) {
            count("narrowed");
        }
        let expected = model.apply(index, &command);
        let before = tables.clone();
        let outcome = tables.apply(index, command.clone());
        assert_eq!(outcome, expected, "{at}");
        assert_eq!(follower.apply(index, command.clone()), expected, "follower, {at}");
        assert_eq!(tables.digest(), follower.digest(), "{at}");
        let changes_nothing = matches!(outcome, Refused(_) | Registered { changed: false, .. });
        if changes_nothing {
            assert_eq!(before.digest(), tables.digest(), "changed all the same, {at}");
        }
        if check_early(before, &tables, index, command, &at) {
            count("early");
        }
        count(&kind(&outcome));
        learn_digests(&tables, &mut model, &at);

        if index.is_multiple_of(10) {
            compare(&tables, &model, &at);
        }
        if generator.random.one_in(50) {
            let mut restored = RouteTables::with_fences_max(FENCES_MAX);
            restored.restore(index, &mut tables.sections()).unwrap_or_else(|e| panic!("{e}, {at}"));
            assert_eq!(restored.digest(), tables.digest(), "{at}");
            compare_rows(&restored, &model, &at);
            follower = restored;
            count("snapshot");
        }
    }
    for tables in [&tables, &follower] {
        tables.check().unwrap_or_else(|error| panic!("ROUTES_SEED={seed}: {error}"));
        assert_eq!(tables.digest(), tables.recompute_digest(), "ROUTES_SEED={seed}");
    }
}

/// The difference that the leader proposes instead of a whole registration must have the same result. Returns whether
/// there is such a difference.
fn check_narrowing(tables: &RouteTables, index: u64, command: &RouteCommand, at: &str) -> bool {
    let RouteCommand::Register(register) = command else { return false };
    let (None, Ok(Admission::Change(change))) = (register.base, tables.admit(register)) else {
        return false;
    };
    let narrow = change.to_difference(register);
    assert!(narrow.topics.len() <= register.topics.len());
    let (mut whole_tables, mut narrow_tables) = (tables.clone(), tables.clone());
    let whole = whole_tables.apply(index, command.clone());
    let outcome = narrow_tables.apply(index, RouteCommand::Register(narrow));
    assert_eq!(outcome, whole, "narrowed, {at}");
    assert_eq!(narrow_tables.digest(), whole_tables.digest(), "narrowed, {at}");
    true
}

/// What readers are shown before a command is applied must be what they see afterwards. Returns whether early
/// tables were shown.
fn check_early(
    mut tables: RouteTables,
    after: &RouteTables,
    index: u64,
    command: RouteCommand,
    at: &str,
) -> bool {
    let (show, shown) = std::sync::mpsc::sync_channel(1);
    // Each topic is a step of its own.
    let mut pace =
        Pace::new(0).with_early_tables(move |early| show.try_send(early).expect("shown only once"));
    at_once(tables.apply_in_steps(index, command, &mut pace));
    assert_eq!(tables.digest(), after.digest(), "in steps, {at}");
    let Ok(early) = shown.try_recv() else { return false };
    assert_eq!(early.index(), index, "{at}");
    let all = early.with_topics(TOPICS);
    for topic in TOPICS {
        for tables in [&early.with_topics([topic]), &all] {
            for with_order_conf in [false, true] {
                let [early, later] = [tables, after].map(|it| it.route(topic, with_order_conf));
                assert_eq!(early, later, "early route of {topic}, {at}");
            }
            let (early, later) = (tables.absent_modified(topic), after.absent_modified(topic));
            assert_eq!(early, later, "early deletion of {topic}, {at}");
        }
    }
    let living = |tables: &RouteTables| -> Vec<_> {
        let live = tables.registrations();
        live.map(|live| (live.key.clone(), live.claim, live.epoch, live.lease_ttl_ms)).collect()
    };
    assert_eq!(living(&all), living(after), "early registrations, {at}");
    // Keys and the clusters' brokers are read from tables in which no topic is up to date.
    let none = early.with_topics([]);
    assert_eq!(Vec::from_iter(none.brokers()), Vec::from_iter(after.brokers()), "early, {at}");
    assert_eq!(clusters_of(&none), clusters_of(after), "early clusters, {at}");
    assert_eq!(all.fences_len(), after.fences_len(), "early fences, {at}");
    true
}

/// Records which content each digest stands for, and checks that it is only one. The model needs this to check bases.
fn learn_digests(tables: &RouteTables, model: &mut Model, at: &str) {
    for live in tables.registrations() {
        let content = model.live.get(&*live.key).unwrap_or_else(|| panic!("{at}")).content();
        let known = model.digests.entry(live.content_digest).or_insert_with(|| content.clone());
        assert_eq!(*known, content, "one digest for two contents, {at}");
    }
}

fn compare(tables: &RouteTables, model: &Model, at: &str) {
    tables.check().unwrap_or_else(|error| panic!("{error}, {at}"));
    compare_rows(tables, model, at);
    for topic in TOPICS.into_iter().filter(|topic| !model.topics.contains_key(*topic)) {
        let deleted = model.deleted.get(topic).copied().unwrap_or(0);
        assert_eq!(tables.absent_modified(topic), deleted, "deletion of {topic}, {at}");
    }
}

fn compare_rows(tables: &RouteTables, model: &Model, at: &str) {
    assert_eq!(tables.cluster_version(), model.version, "{at}");
    let topics = tables.topics().map(|(topic, row)| {
        let queues = row.queues.iter();
        let queues = queues.map(|(b, row)| (b.to_string(), (row.queues.clone(), row.registered)));
        (topic.to_string(), queues.collect())
    });
    assert_eq!(BTreeMap::from_iter(topics), model.topics, "topics, {at}");

    let live: Vec<_> = tables.registrations().map(|live| (*live.key).clone()).collect();
    assert_eq!(live, model.live.keys().cloned().collect::<Vec<_>>(), "live, {at}");
    for (key, expected) in &model.live {
        let live = tables.registration(key).expect("listed above");
        assert_eq!((live.claim, live.epoch), (expected.claim, expected.epoch), "{key:?}, {at}");
        assert_eq!(*live.address, expected.address, "{key:?}, {at}");
        assert_eq!(*live.ha_address, expected.ha_address, "{key:?}, {at}");
        assert_eq!(live.data_version, expected.version, "{key:?}, {at}");
        assert_eq!(live.lease_ttl_ms, expected.ttl_ms, "{key:?}, {at}");
        assert_eq!(tables.filter_servers(key), expected.filters, "{key:?}, {at}");
        let listed: Vec<&str> = live.content.iter().map(|(topic, _)| &**topic).collect();
        let expected: Vec<&str> = expected.topics.keys().map(|topic| &**topic).collect();
        assert_eq!(listed, expected, "content of {key:?}, {at}");
    }

    let names = model.live.keys().map(|key| (key.cluster.clone(), key.name.clone())).unique();
    let clusters = BTreeMap::from_iter(names.into_group_map());
    assert_eq!(clusters_of(tables), clusters, "clusters, {at}");

    for (namespace, expected) in &model.kv {
        let rows = tables.kv_namespace_rows(namespace).into_iter().flatten();
        let rows = rows.map(|(key, row)| (key.to_string(), (row.value.to_string(), row.modified)));
        assert_eq!(BTreeMap::from_iter(rows), *expected, "kv of {namespace}, {at}");
    }

    let access = tables.access();
    assert_eq!(access.mode(), model.access.mode, "{at}");
    let credentials = access.credentials().map(|(name, of)| {
        let proofs = of.proofs.iter();
        let proofs = proofs.map(|(label, of)| (label.to_string(), (of.proof.clone(), of.added)));
        let (role, brokers) = (of.role, of.brokers.clone());
        (name.to_string(), Entry { role, brokers, proofs: proofs.collect() })
    });
    assert_eq!(BTreeMap::from_iter(credentials), model.access.credentials, "credentials, {at}");

    assert_eq!(tables.fences_len(), model.fences.len(), "fences, {at}");
    for (key, (claim, removed)) in &model.fences {
        let fence = tables.fence(key).map(|fence| (fence.claim, fence.removed));
        assert_eq!(fence, Some((*claim, *removed)), "fence of {key:?}, {at}");
    }
    for (topic, with_order_conf) in iproduct!(TOPICS, [false, true]) {
        let route = tables.route(topic, with_order_conf).map(|view| (json!(view), view.modified));
        assert_eq!(route, model.route(topic, with_order_conf), "route of {topic}, {at}");
    }
}

fn clusters_of(tables: &RouteTables) -> BTreeMap<String, Vec<String>> {
    let clusters = tables.clusters();
    clusters.map(|(of, names)| (of.to_string(), names.map(ToString::to_string).collect())).collect()
}

fn kind(outcome: &RouteOutcome) -> String {
    let kind = match outcome {
        Registered { new_epoch: true, .. } => "begun",
        Registered { changed: true, .. } => "changed",
        Registered { .. } => "retried",
        RouteOutcome::Unregistered { removed: true } => "unregistered",
        RouteOutcome::Unregistered { removed: false } => "already gone",
        RouteOutcome::Expired => "expired",
        RouteOutcome::Written { .. } => "written",
        Refused(refusal) => {
            // This is the name of the variant.
            return format!("{refusal:?}").chars().take_while(char::is_ascii_alphabetic).collect();
        }
    };
    kind.to_owned()
}
