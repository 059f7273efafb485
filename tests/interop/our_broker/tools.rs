//! `mqadmin` of both versions.

use signpost_testkit::assert_contains;

use super::Side;
use super::ours::{NAME, Ours};
use crate::support::cluster::Cluster;
use crate::support::stock::mqadmin::Mqadmin;
use crate::support::stock::{CLUSTER, Version};

pub(super) async fn mqadmin(side: &Side, broker: &Ours, cluster: &Cluster) {
    let mut tool = Mqadmin::start(cluster, side.version, &side.named("tools"), &[]).await;
    let address = broker.address.to_string();
    let (topic, group) = (side.named("shared"), side.named("shared-group"));

    let clusters = tool.call(&["clusterList"]).await;
    let mut rows = clusters.lines().map(|line| line.split_whitespace().take(5).collect::<Vec<_>>());
    let ours = rows.find(|row| row.get(1) == Some(&NAME)).expect("our broker is listed");
    let version = format!("SIGNPOST_{}", env!("CARGO_PKG_VERSION"));
    assert_eq!(ours, [CLUSTER, NAME, "0", &address, &version], "{clusters}");
    assert_contains(&tool.call(&["brokerStatus", "-b", &address]).await, &["putTps"]);

    let made = side.named("made");
    let words = ["updateTopic", "-b", &address, "-t", &made, "-r", "3", "-w", "3"];
    assert_contains(&tool.call(&words).await, &["success", &made]);
    cluster.until_routed(&made, true).await;
    let route = tool.route(&made).await;
    assert_eq!(route.queue_datas[0].read_queue_nums, 3, "{route:?}");
    let said = tool.call(&["topicStatus", "-t", &made]).await;
    let rows = said.lines().filter(|line| line.trim().starts_with(NAME)).count();
    assert_eq!(rows, 3, "{said}");

    let said = tool.call(&["consumerProgress", "-g", &group]).await;
    let rows = said.lines().filter(|line| line.starts_with(&topic)).count();
    assert_eq!(rows, 4, "{said}");
    let said = tool.call(&["consumerConnection", "-g", &group]).await;
    assert_contains(&said, &["CLUSTERING", &topic]);

    let kinds = side.named("kinds");
    let sent = side.clients.sent("sync-3");
    let id = |name: &str| sent[name].as_str().expect("an id").to_owned();
    // 5.x wants the topic as well, 4.9 does not know the option.
    let topic: &[&str] = if side.version == Version::Five { &["-t", &kinds] } else { &[] };
    let said = tool.call(&[&["queryMsgById", "-i", &id("at")], topic].concat()).await;
    assert_contains(&said, &["key-sync-3", &id("id")]);
    let said = tool.call(&["queryMsgByUniqueKey", "-t", &kinds, "-i", &id("id")]).await;
    assert_contains(&said, &["key-sync-3"]);
    for key in ["key-sync-3", "key-batched-7"] {
        let said = tool.call(&["queryMsgByKey", "-t", &kinds, "-k", key]).await;
        let found = said.lines().filter(|line| !line.starts_with('#') && !line.trim().is_empty());
        assert_eq!(found.count(), 1, "{key}: {said}");
    }

    // What operators change in the name cluster alone.
    for (command, perm) in [("wipeWritePerm", 4), ("addWritePerm", 6)] {
        tool.call(&[command, "-b", NAME]).await;
        assert_eq!(tool.route(&made).await.queue_datas[0].perm, perm, "{command}");
    }
    tool.call(&["updateKvConfig", "-s", "NAMESPACE", "-k", &made, "-v", "value 1"]).await;
    assert_eq!(cluster.value("NAMESPACE", &made).await.as_deref(), Some("value 1"));
    tool.call(&["deleteKvConfig", "-s", "NAMESPACE", "-k", &made]).await;
    assert_eq!(cluster.value("NAMESPACE", &made).await, None);

    assert_contains(&tool.call(&["deleteTopic", "-c", CLUSTER, "-t", &made]).await, &["success"]);
    cluster.until_routed(&made, false).await;
    let refused = tool.try_call(&["topicRoute", "-t", &made]).await;
    assert!(refused.err.contains("CODE: 17"), "{refused:?}");
}
