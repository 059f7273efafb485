//! The same requests, and the same commands of `mqadmin`, go to a stock controller and to the name cluster.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use serde_json::Value;
use signpost_remoting::body::json;
use signpost_remoting::{RemotingCommand, request};
use signpost_testkit::group_broker::{CLUSTER, GroupBroker};
use signpost_testkit::requests::command;
use signpost_testkit::wait::until_seen;

use super::{NAME, upgraded};
use crate::support::stock::Version;
use crate::support::stock::mqadmin::Mqadmin;
use crate::support::stock::servers::controller;

#[tokio::test]
async fn requests_and_mqadmin_are_answered_as_by_a_stock_controller() {
    let Some(mut cluster) = upgraded().await else { return };
    let (stock, home) = (cluster.port(), cluster.directory("controller"));
    let (peers, tool) = ([stock], Mqadmin::start(&cluster, Version::Five, "mqadmin", &[]));
    let (_controller, mut mqadmin) = tokio::join!(controller(&peers, 0, &home, &[]), tool);

    let expected = script(stock, &mut mqadmin).await;
    let (leader, [follower, _]) = cluster.roles().await;
    let ours = script(cluster.remoting(follower), &mut mqadmin).await;
    eprintln!("{}", expected.join("\n"));
    let different: Vec<_> =
        ours.iter().zip(&expected).filter(|(ours, stock)| ours != stock).collect();
    assert!(different.is_empty(), "ours and stock: {different:#?}");
    let at = cluster.remoting(leader).to_string();
    let said = mqadmin.call(&["getControllerMetaData", "-a", &at]).await;
    assert!(said.contains(&format!("#ControllerLeaderAddress\t{at}")), "{said}");
    let said = mqadmin.call(&["getControllerConfig", "-a", &at]).await;
    assert!(said.contains("enableElectUncleanMaster"), "{said}");
    let said = mqadmin.try_call(&["updateControllerConfig", "-a", &at, "-k", "a", "-v", "b"]).await;
    assert!(said.err.contains("no settings that can be changed"), "{said:?}");
}

/// What one controller answers, with `ADDRESS-N` for the address of each broker.
async fn script(controller: SocketAddr, mqadmin: &mut Mqadmin) -> Vec<String> {
    let new = |id| async move { GroupBroker::new(NAME, id, &[controller]).await };
    let (mut one, mut two, three, rival) = (new(1).await, new(2).await, new(3).await, new(1).await);
    let mut said = Vec::new();
    let plain = |broker: &GroupBroker, code| broker.request(code, &[("designateElect", "false")]);
    let mut ask = async |broker: &GroupBroker, asked: RemotingCommand| {
        let (code, answer) = (asked.code, shown(&broker.ask(asked).await));
        said.push(format!("{code} of member {}: {answer}", broker.id));
    };
    ask(&one, plain(&one, request::CONTROLLER_GET_REPLICA_INFO)).await;
    ask(&one, plain(&one, request::CONTROLLER_ELECT_MASTER)).await;
    ask(&one, plain(&one, request::CONTROLLER_GET_NEXT_BROKER_ID)).await;
    for broker in [&one, &one, &rival, &two, &three] {
        ask(broker, broker.claim()).await;
    }
    ask(&one, plain(&one, request::CONTROLLER_GET_NEXT_BROKER_ID)).await;
    ask(&one, plain(&one, request::CONTROLLER_REGISTER_BROKER)).await;
    for broker in [&mut one, &mut two] {
        broker.beat(0, Duration::from_mins(5));
    }
    let names = format!(r#"["{NAME}","x"]"#);
    let report = || command(request::CONTROLLER_GET_SYNC_STATE_DATA, &[]).with_body(names.clone());
    ask(&one, plain(&one, request::CONTROLLER_ELECT_MASTER)).await;
    let look = async || Ok::<_, ()>(shown(&one.ask(report()).await));
    until_seen("both are heard", look, |seen| seen.matches(r#""alive":true"#).count() == 2).await;
    ask(&two, plain(&two, request::CONTROLLER_REGISTER_BROKER)).await;
    ask(&two, plain(&two, request::CONTROLLER_ELECT_MASTER)).await;
    ask(&two, plain(&two, request::CONTROLLER_GET_REPLICA_INFO)).await;
    ask(&two, two.alter(1, 1, &[1, 2])).await;
    for (master_epoch, epoch, members) in [
        (1, 1, &[1][..]),
        (2, 1, &[1, 2]),
        (1, 2, &[1, 2]),
        (1, 1, &[1, 9]),
        (1, 1, &[1, 3]),
        (1, 1, &[2]),
        (1, 1, &[1, 2]),
    ] {
        ask(&one, one.alter(master_epoch, epoch, members)).await;
    }
    ask(&one, report()).await;

    let at = controller.to_string();
    // The first calls of a JVM load classes, and may take longer than mqadmin waits.
    let warm_up = ["getSyncStateSet", "-b", NAME, "-a", &at];
    mqadmin.until(&warm_up, |said| said.out.contains(NAME)).await;
    for words in [
        &["getSyncStateSet", "-b", NAME][..],
        &["electMaster", "-b", "3", "-bn", NAME, "-c", CLUSTER],
        &["electMaster", "-b", "1", "-bn", NAME, "-c", CLUSTER],
        &["electMaster", "-b", "2", "-bn", NAME, "-c", CLUSTER],
        &["cleanBrokerMetadata", "-b", "1", "-bn", NAME, "-c", CLUSTER],
        &["cleanBrokerMetadata", "-b", "3", "-bn", NAME, "-c", CLUSTER],
        &["getSyncStateSet", "-b", NAME],
    ] {
        let printed = mqadmin.try_call(&[words, &["-a", &at]].concat()).await;
        // A stock controller's answer to an election has bare keys, on which this mqadmin fails after the election.
        let is_unreadable = words[..3] == ["electMaster", "-b", "2"];
        let code =
            printed.err.split("CODE: ").nth(1).and_then(|rest| rest.split_whitespace().next());
        if !is_unreadable {
            said.push(format!("{words:?}: {} {code:?}", printed.out));
        }
    }
    let name =
        |line: String, of: &GroupBroker| line.replace(&of.address, &format!("ADDRESS-{}", of.id));
    said.into_iter().map(|line| [&one, &two, &three].into_iter().fold(line, name)).collect()
}

/// The code of an answer; and its fields and body, unless it is a refusal.
fn shown(answer: &RemotingCommand) -> String {
    if ![0, 2011].contains(&answer.code) {
        return answer.code.to_string();
    }
    let fields = BTreeSet::from_iter(answer.ext.iter());
    format!("{} {fields:?} {}", answer.code, json::parse(&answer.body).unwrap_or(Value::Null))
}
