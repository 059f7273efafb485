//! The KV configuration: put (100), get (101), delete (102), and the list of a namespace (219).

use signpost_remoting::{HeaderKind, RemotingCommand};

use crate::replica::{Replica, remark, request, text};

pub(crate) fn put(namespace: &str, key: &str, value: &str) -> RemotingCommand {
    request(100, &[("namespace", namespace), ("key", key), ("value", value)])
}

fn get(namespace: &str, key: &str) -> RemotingCommand {
    request(101, &[("namespace", namespace), ("key", key)])
}

fn delete(namespace: &str, key: &str) -> RemotingCommand {
    request(102, &[("namespace", namespace), ("key", key)])
}

#[tokio::test]
async fn a_values_life() {
    let replica = Replica::start().await;
    assert_eq!(remark(replica.ask(get("N", "K")).await, 22), "No config item, Namespace: N Key: K");
    for _ in 0..2 {
        let done = replica.ask(put("N", "K", "a:4;b:4 \"é\"")).await;
        assert_eq!((done.code, done.remark), (0, None));
    }
    assert_eq!(replica.ask(get("N", "K")).await.ext.get("value"), Some("a:4;b:4 \"é\""));
    for _ in 0..2 {
        assert_eq!(replica.ask(delete("N", "K")).await.code, 0, "also when it is gone");
    }
    assert_eq!(replica.ask(get("N", "K")).await.code, 22);
}

#[tokio::test]
async fn a_namespace() {
    let replica = Replica::start().await;
    let list = || request(219, &[("namespace", "N")]);
    assert_eq!(remark(replica.ask(list()).await, 22), "No config item, Namespace: N");
    replica.ask(put("N", "b", "2")).await;
    replica.ask(put("N", "a", "1")).await;
    assert_eq!(text(&replica.ask(list()).await), r#"{"table":{"a":"1","b":"2"}}"#);
    replica.ask(delete("N", "a")).await;
    replica.ask(delete("N", "b")).await;
    let emptied = replica.ask(list()).await;
    assert_eq!((emptied.code, text(&emptied)), (0, r#"{"table":{}}"#), "it has been there");
}

#[tokio::test]
async fn what_cannot_be_stored_is_refused_and_not_proposed() {
    let replica = Replica::start().await;
    let long = "x".repeat(256);
    let large = "x".repeat(64 * 1024 + 1);
    let nothing_in_binary = RemotingCommand { header: HeaderKind::Binary, ..put("N", "K", "") };
    for refused in [
        request(100, &[("key", "K"), ("value", "V")]),
        request(100, &[("namespace", "N"), ("value", "V")]),
        request(100, &[("namespace", "N"), ("key", "K")]),
        nothing_in_binary,
        put(&long, "K", "V"),
        put("N", &long, "V"),
        put("N", "K", &large),
        delete("N", &long),
    ] {
        assert_eq!(replica.ask(refused).await.code, 1);
    }
    let nameless = replica.ask(request(100, &[("key", "K"), ("value", "V")])).await;
    assert_eq!(nameless.remark.as_deref(), Some("namespace or key is null"));
    assert_eq!(replica.ask(request(102, &[("namespace", "N")])).await.code, 0, "nothing to delete");
    assert_eq!(replica.log.proposed(), []);
    assert_eq!(replica.ask(request(101, &[])).await.code, 22);
    assert_eq!(replica.ask(request(219, &[])).await.code, 22);
    assert_eq!(replica.ask(put("N", "K", "")).await.code, 0, "an empty text is a value in JSON");
    assert_eq!(replica.ask(get("N", "K")).await.ext.get("value"), Some(""));
}
