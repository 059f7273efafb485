use super::Finding::{Different, Extra, Incomplete, Missing};
use super::*;

/// The answers of two stock name servers and two replicas. Each text has space-separated `part=value` pairs of `name`.
pub(in crate::migrate) fn answers<'a>(name: &str, parts: [&str; 4]) -> Vec<Answer<'a>> {
    let servers = [
        ("old1:9876", Side::Stock),
        ("old2:9876", Side::Stock),
        ("ns1:9876", Side::Signpost),
        ("ns2:9876", Side::Signpost),
    ];
    let answer = |((server, side), parts): ((&'a str, Side), &str)| {
        let parts = parts.split_whitespace().filter_map(|part| part.split_once('='));
        let fact = |(part, value): (&str, &str)| ((name.into(), part.into()), value.to_owned());
        Answer { server, side, facts: parts.map(fact).collect() }
    };
    servers.into_iter().zip(parts).map(answer).collect()
}

fn finding(source: Side, parts: [&str; 4]) -> Option<(Finding, bool)> {
    let mut differences = compare(Kind::Kv, source, &answers("N", parts));
    assert!(differences.len() <= 1);
    differences.pop().map(|one| (one.finding, one.stock_disagrees))
}

#[test]
fn each_difference_is_judged_by_what_clients_would_lose() {
    for (parts, moving_in, moving_back, stock_disagrees) in [
        (["k=1", "k=1", "", ""], Missing, Extra, false),
        (["", "", "k=1", "k=1"], Extra, Missing, false),
        (["k=1", "k=1", "k=2", "k=2"], Different, Different, false),
        (["k=1", "", "k=1", "k=1"], Incomplete, Missing, true),
        (["k=1", "", "", ""], Missing, Extra, true),
        (["k=1", "k=2", "k=1", "k=1"], Different, Different, true),
        (["k=1", "k=1", "k=1", ""], Missing, Incomplete, false),
        (["k=", "k=", "", ""], Missing, Extra, false),
    ] {
        assert_eq!(finding(Side::Stock, parts), Some((moving_in, stock_disagrees)), "{parts:?}");
        let back = finding(Side::Signpost, parts);
        assert_eq!(back, Some((moving_back, stock_disagrees)), "{parts:?}");
    }
    assert_eq!(finding(Side::Stock, ["k=1"; 4]), None);
}

#[test]
fn nothing_blocks_exactly_if_no_client_would_lose_a_value_or_get_another() {
    for case in 0..81_usize {
        let parts = [1, 3, 9, 27].map(|place| ["", "k=1", "k=2"][case / place % 3]);
        let (stock, ours) = parts.split_at(2);
        for (source, left, reached) in [(Side::Stock, stock, ours), (Side::Signpost, ours, stock)] {
            let is_kept = |had: &&str| had.is_empty() || reached.iter().all(|gets| gets == had);
            let blocks = finding(source, parts).is_some_and(|(finding, _)| finding.blocks());
            assert_eq!(blocks, !left.iter().all(is_kept), "{source:?} {parts:?}");
        }
    }
}

#[test]
fn a_route_has_one_difference_and_it_is_the_worst() {
    let route = |parts| {
        let worst = compare_route(Side::Stock, &answers("T", parts))?;
        Some((worst.part, worst.finding, worst.stock_disagrees))
    };
    assert_eq!(route(["a=4 b=4"; 4]), None);
    assert_eq!(route(["a=4 b=4", "b=4", "a=4", "a=4"]), Some(("b".into(), Missing, true)));
    assert_eq!(route(["", "", "a=4", "a=4"]), Some(("a".into(), Extra, false)));
    let further_broker = route(["a=4", "a=4", "a=4 b=4", "a=4 b=4"]);
    assert_eq!(further_broker, Some(("b".into(), Different, false)));
}

#[test]
fn a_difference_says_who_has_what_and_is_short() {
    let long = format!("k={}", "é".repeat(10_000));
    let differences = compare(Kind::Kv, Side::Stock, &answers("N", [&long, "", "", ""]));
    let seen = differences[0].seen.iter();
    let seen: Vec<_> = seen.map(|seen| (seen.servers.join(" "), seen.value.clone())).collect();
    let shown = format!("{}… (20000 bytes)", "é".repeat(300));
    let expected = [
        ("old2:9876".to_owned(), None),
        ("old1:9876".to_owned(), Some(shown)),
        ("ns1:9876 ns2:9876".to_owned(), None),
    ];
    assert_eq!(seen, expected);
}

#[test]
fn one_side_alone_is_not_compared() {
    let answers = answers("N", ["k=1", "", "", ""]);
    assert_eq!(compare(Kind::Kv, Side::Stock, &answers[..2]), []);
    assert_eq!(compare(Kind::Kv, Side::Stock, &[]), []);
}
