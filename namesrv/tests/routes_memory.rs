//! What the tables cost in memory. This test has a process of its own, because the allocator counts for all its threads.

use signpost_namesrv::fake_log::registration;
use signpost_namesrv::routes::RouteTables;
use signpost_namesrv::routes::command::RouteCommand;
use signpost_testkit::memory::{PeakAlloc, measured};

#[global_allocator]
static MEMORY: PeakAlloc = PeakAlloc;

#[test]
fn ten_thousand_topics_on_four_brokers_take_less_than_100_mib() {
    let topics: Vec<_> = (0..10_000).map(|n| format!("a-topic-with-a-usual-name-{n}")).collect();
    let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
    let (tables, bytes) = measured(&MEMORY, || {
        let mut tables = RouteTables::new();
        for (index, name) in (1..).zip(["broker-a", "broker-b", "broker-c", "broker-d"]) {
            tables.apply(index, RouteCommand::Register(registration(name, 1, &topics)));
        }
        tables
    });
    assert_eq!(tables.topics().count(), 10_000);
    assert!(bytes < 100 << 20, "{bytes} bytes");
}
