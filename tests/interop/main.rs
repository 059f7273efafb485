//! Stock Apache RocketMQ on a name cluster of three real processes: brokers 5.5.1 and 4.9.7, Java
//! producers and push consumers, and `mqadmin`, unmodified, from Maven.
//!
//! ```text
//! cargo long-tests deaths                                              one
//! SIGNPOST_INTEROP_LONG=1 cargo long-tests failovers    leaders killed for two minutes
//! ```
//!
//! Needs JDK 25, Maven 3.10, and a quarter of an hour; the jars are fetched once. The tests run one after the
//! other, each while it has the machine to itself. As in the cluster suite, each also fails on an
//! unexpected warning of a replica, on one that ends by itself, and on journals that disagree.
//!
//! | file | shows |
//! | --- | --- |
//! | [`differential`] | a random sequence of requests is answered as by a stock name server, except for listed cases |
//! | [`controller`] | a pair in controller mode changes its master; requests and `mqadmin` are answered as by a stock controller |
//! | [`replication`] | the embedded broker and a stock one are each other's master and slave, and their logs are equal |
//! | [`promotion`] | a slave that comes back as master takes the master's place at one index |
//! | [`roles`] | after random changes of role, crashes and stops, a stock name server and the replicas list the same addresses |
//! | [`failovers`] | leaders die, replicas restart, the quorum is lost: no send fails, no live broker leaves; programs find the cluster by its address server, too |
//! | [`deaths`] | a killed broker leaves at once, though a replica is down, and a frozen one in time; a replica's end, a cut wire to it, or a load balancer that closes all connections, takes nobody away |
//! | [`migration`] | an installation under load is moved from stock name servers and back: no send fails, no message is lost |
//! | [`our_broker`] | stock producers, push consumers and `mqadmin` with the embedded broker |
//! | [`consumers`] | our consumers with stock brokers and name servers, and in one group with stock consumers |
//! | [`topic_changes`] | our own brokers, and calls as `mqadmin` makes them: a topic is one thing, whoever changes it |
//! | [`access`] | stock programs with access control and TLS: each does what it may, and is told why it may not do more |
//! | [`routes`] | routes as stock clients see them |

#![allow(clippy::print_stderr, reason = "a test reports to whoever runs it")]

#[path = "../support/mod.rs"]
#[expect(dead_code, reason = "shared with suites that need all of it")]
mod support;

mod access;
mod consumers;
mod controller;
mod deaths;
mod differential;
mod failovers;
mod migration;
mod our_broker;
mod promotion;
mod replication;
mod roles;
mod routes;
mod topic_changes;

use signpost_testkit::{assert_contains, needs};
use support::stock::Version;

/// Our Java classes compile against both versions. Run this test alone to fetch the jars.
#[tokio::test]
async fn stock_parts_are_fetched_and_our_classes_compile() {
    if needs::skipped(needs::STOCK) {
        return;
    }
    for version in [Version::Four, Version::Five] {
        assert_contains(&version.class_path().await, &[&version.to_string()]);
    }
}
