use super::*;
use crate::migrate::compare::compare;
use crate::migrate::compare::tests::answers;

/// Two stock name servers and two replicas, all with a broker. Those at the `silent` places have not answered.
fn servers(silent: &[usize]) -> Vec<ServerState> {
    let answers = answers("", [""; 4]);
    let servers = answers.iter().enumerate().map(|(place, answer)| ServerState {
        address: answer.server.to_owned(),
        side: answer.side,
        problem: silent.contains(&place).then(|| "no answer".to_owned()),
        brokers: 1,
        topics: 1,
        kv_values: 0,
        runs_controller: false,
    });
    servers.collect()
}

fn report(source: Side, found: &[(Kind, &str, [&str; 4])]) -> Report {
    let differences =
        found.iter().flat_map(|(kind, name, parts)| compare(*kind, source, &answers(name, *parts)));
    Report::new(source, servers(&[]), Vec::new(), differences.collect(), 10)
}

fn judged(servers: Vec<ServerState>) -> Report {
    Report::new(Side::Stock, servers, Vec::new(), Vec::new(), 10)
}

#[test]
fn clients_are_given_the_addresses_of_the_other_side() {
    let moving_in = report(Side::Stock, &[(Kind::Route, "T", ["", "", "a=1", "a=1"])]);
    assert!(moving_in.ready);
    assert_eq!(moving_in.next, ["Give the clients NAMESRV_ADDR='ns1:9876;ns2:9876'."]);
    let back = report(Side::Signpost, &[]);
    assert_eq!(back.next, ["Give the clients NAMESRV_ADDR='old1:9876;old2:9876'."]);
}

#[test]
fn each_obstacle_has_its_step_in_either_direction() {
    for (kind, name, moving_in, back) in [
        (Kind::Setting, "orderMessageEnable", "--order-messages", "orderMessageEnable=true"),
        (Kind::Setting, "clusterTest", "nothing like clusterTest", "clusterTest=true"),
        (Kind::Kv, "N", "migrate kv kvConfig.json", "kv-back --to 'old1:9876;old2:9876'"),
        (Kind::Broker, "a", "'old1:9876;old2:9876;ns1:9876;ns2:9876'", "updateBrokerConfig"),
        (Kind::Route, "T", "deleteTopic", "deleteTopic"),
    ] {
        for (report, step) in [
            (report(Side::Stock, &[(kind, name, ["k=1", "k=1", "", ""])]), moving_in),
            (report(Side::Signpost, &[(kind, name, ["", "", "k=1", "k=1"])]), back),
        ] {
            assert!(!report.ready && report.next.len() == 2, "{report}");
            assert!(report.next[0].contains(step), "{report}");
        }
    }
    let disputed = report(Side::Stock, &[(Kind::Route, "T", ["a=1", "a=2", "a=1", "a=1"])]);
    assert!(disputed.next[1].contains("stock name servers disagree"), "{disputed}");
}

#[test]
fn what_was_not_compared_is_never_called_ready() {
    assert!(judged(servers(&[1])).next[0].contains("old2:9876"));
    assert!(!judged(servers(&[1])).ready);
    assert!(!judged(servers(&[2, 3])).ready);
    assert!(!judged(servers(&[])[..2].to_vec()).ready, "no replica has an address");
    let mut empty = servers(&[]);
    empty[..2].iter_mut().for_each(|server| server.brokers = 0);
    assert!(!judged(empty).ready);

    let mut one_of_three = servers(&[3]);
    one_of_three.push(one_of_three[3].clone());
    let one_of_three = judged(one_of_three);
    assert!(!one_of_three.ready && one_of_three.notes.is_empty(), "{one_of_three}");

    let mut one_down = servers(&[3]);
    one_down[0].runs_controller = true;
    let one_down = judged(one_down);
    assert!(one_down.ready && one_down.notes.len() == 2, "{one_down}");
}

#[test]
fn all_differences_are_counted_and_the_worst_are_shown_as_text() {
    let harmless: Vec<String> = (0..5000).map(|n| format!("a-{n}")).collect();
    let mut found: Vec<_> =
        harmless.iter().map(|topic| (Kind::Route, &**topic, ["b=1", "", "b=1", "b=1"])).collect();
    found.push((Kind::Route, "z\x1b[2J\n", ["b=\x07", "b=\x07", "", ""]));
    let report = report(Side::Stock, &found);
    let expected = KindCounts { blocking: 1, harmless: 5000, among_stock: 5000 };
    assert_eq!(report.counts[&Kind::Route], expected);
    let text = report.to_string();
    let worst = "route z\\u{1b}[2J\\n, b: missing\n    stock: \\u{7}\n    Signpost: (none)\n";
    assert!(text.contains(worst) && text.contains("4991 more"), "{text}");
    assert!(text.lines().count() < 70, "{text}");
}
