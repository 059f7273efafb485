//! The address server.

use crate::replica::Replica;

#[tokio::test]
async fn members_are_told_to_who_asks_for_name_servers() {
    let replica = Replica::start().await;
    let expected = "remoting-1:9876;remoting-2:9876;remoting-3:9876";
    for uri in ["/rocketmq/nsaddr", "/rocketmq/nsaddr-unit1?nofix=1"] {
        let (status, body) = replica.http(uri).await;
        assert_eq!((status, &body[..]), (200, expected), "{uri}");
    }
    for uri in ["/rocketmq", "/rocketmq/", "/rocketmq/other", "/rocketmq/nsaddrs"] {
        assert_eq!(replica.http(uri).await.0, 404, "{uri}");
    }
    replica.log.set_status(|status| status.members.retain(|member| member.id != 2));
    let (_, body) = replica.http("/rocketmq/nsaddr").await;
    assert_eq!(body, "remoting-1:9876;remoting-3:9876", "who is gone is not named");
    replica.log.set_status(|status| status.removed = true);
    assert_eq!(replica.http("/rocketmq/nsaddr").await.0, 421);
}
