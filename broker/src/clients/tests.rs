use signpost_remoting::body::heartbeat::ProducerData;

use super::*;

fn member(id: &str, connection: u64, seen_ms: i64) -> GroupClient<u64> {
    let shown = ClientConnection { client_id: id.to_owned(), ..ClientConnection::default() };
    GroupClient { shown, seen_ms, connection }
}

fn beat(group: &str, topics: &[(&str, i64)]) -> Heartbeat {
    let subscription = |(topic, version): &(&str, i64)| Subscription {
        sub_version: *version,
        sub_string: format!("tag{version}"),
        ..Subscription::of_tags(topic, "*").unwrap()
    };
    let data = ConsumerData {
        group_name: group.to_owned(),
        message_model: "CLUSTERING".to_owned(),
        subscription_data_set: topics.iter().map(subscription).collect(),
        ..ConsumerData::default()
    };
    Heartbeat { consumer_data_set: vec![data], ..Heartbeat::default() }
}

fn producer_beat(group: &str) -> Heartbeat {
    let producer_data_set = vec![ProducerData { group_name: group.to_owned() }];
    Heartbeat { producer_data_set, ..Heartbeat::default() }
}

#[test]
fn all_members_are_told_when_one_comes_or_goes_and_only_then() {
    let mut clients = Clients::default();
    let g = |members: &[u64]| vec![("g".to_owned(), members.to_vec())];
    assert_eq!(clients.heartbeat(1, &member("a", 1, 0), beat("g", &[("T", 1)])).0, g(&[1]));
    assert_eq!(clients.heartbeat(1, &member("a", 1, 5), beat("g", &[("T", 1)])).0, []);
    assert_eq!(clients.heartbeat(2, &member("b", 2, 5), beat("g", &[("T", 1)])).0, g(&[1, 2]));
    assert_eq!(clients.ids("g"), ["a", "b"]);
    // The same client reconnects before the broker has noticed that its old connection is closed. Only it is told.
    assert_eq!(clients.heartbeat(3, &member("b", 3, 6), beat("g", &[("T", 1)])).0, g(&[3]));
    assert_eq!(clients.closed(2), []);
    assert_eq!(clients.ids("g"), ["a", "b"]);
    assert_eq!(clients.heartbeat(3, &member("a", 3, 7), beat("g", &[("T", 1)])).0, g(&[1, 3]));
    assert_eq!(clients.heartbeat(3, &member("b", 3, 8), beat("g", &[("T", 1)])).0, g(&[1, 3]));
    assert_eq!(clients.unregister(3, None, Some("g")), g(&[1]));
    assert_eq!(clients.unregister(1, None, Some("other")), []);
    assert_eq!(clients.closed(1), [], "nobody is left to be told");
    assert_eq!(clients.subscribed("g", "T"), Err("the consumer's group info not exist"));
}

#[test]
fn the_newest_subscription_counts_and_topics_come_and_go() {
    let mut clients = Clients::default();
    clients.heartbeat(1, &member("a", 1, 0), beat("g", &[("T", 5), ("U", 5)]));
    let version = |clients: &Clients<u64>, topic| match clients.subscribed("g", topic) {
        Ok((subscription, false)) => subscription.sub_version,
        other => panic!("{other:?}"),
    };
    assert_eq!(clients.heartbeat(1, &member("a", 1, 0), beat("g", &[("T", 4), ("U", 6)])).0, []);
    assert_eq!((version(&clients, "T"), version(&clients, "U")), (5, 6));
    assert_eq!(clients.heartbeat(1, &member("a", 1, 0), beat("g", &[("T", 5)])).0.len(), 1);
    assert_eq!(clients.subscribed("g", "U"), Err("the consumer's subscription not exist"));
    assert_eq!(clients.groups_of("T").into_iter().collect::<Vec<_>>(), ["g"]);
    assert!(clients.groups_of("U").is_empty());
}

#[test]
fn the_silent_are_taken_out_after_two_minutes() {
    let mut clients = Clients::default();
    clients.heartbeat(1, &member("a", 1, 0), beat("g", &[("T", 1)]));
    clients.heartbeat(2, &member("b", 2, 1), beat("g", &[("T", 1)]));
    clients.heartbeat(1, &member("a", 1, 0), producer_beat("p"));
    assert_eq!(clients.producers("p").unwrap()[0].client_id, "a");
    assert!(clients.expire(SILENCE_MS).1.is_empty());
    let (changed, silent) = clients.expire(SILENCE_MS + 1);
    assert_eq!(changed, [("g".to_owned(), vec![2])]);
    assert_eq!(silent, [1]);
    assert_eq!(clients.producers("p"), None);
    assert_eq!(clients.counts().0, 0);
}

#[test]
fn at_the_memory_limit_members_stay_and_nothing_grows() {
    let mut clients = Clients::default();
    clients.heartbeat(1, &member("a", 1, 0), beat("g", &[("T", 100), ("U", 1)]));
    clients.heartbeat(1, &member("a", 1, 0), producer_beat("p"));
    let unused = std::mem::take(&mut clients.free_bytes);
    let mut fits = |number, beat| clients.heartbeat(number, &member("a", number, 9), beat).1;
    assert!(fits(1, producer_beat("p")) && !fits(2, producer_beat("p")));
    assert!(!fits(1, producer_beat("q")) && !fits(1, beat("h", &[])) && !fits(2, beat("g", &[])));
    assert!(!fits(1, beat("g", &[("T", 1), ("U", 100)])), "T keeps its longer, newer expression");
    assert!(clients.expire(SILENCE_MS + 1).1.is_empty(), "a refused heartbeat keeps its sender");
    assert_eq!(clients.subscribed("g", "U").unwrap().0.sub_version, 1);
    assert_eq!((clients.counts(), clients.producers("q")), ((1, [("g", 1)].into()), None));
    let no_larger = beat("g", &[("T", 101), ("U", 2), ("U", 2)]);
    assert!(clients.heartbeat(1, &member("a", 1, 9), no_larger).1);
    clients.closed(1);
    assert_eq!(clients.free_bytes + unused, MEMORY_BYTES_MAX);
}
