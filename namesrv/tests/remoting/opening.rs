//! A replica accepts no connections before it has data, and after it is removed.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use signpost_namesrv::fake_log::{FakeLog, Rounds, registration};
use signpost_namesrv::gateway::listener::{ReservedAddress, serve_secured};
use signpost_namesrv::routes::command::RouteCommand;
use signpost_testkit::wait::until_within;
use signpost_tls::PortSecurity;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::replica::{DEADLINE, Peer, Replica, look_up, remark, request};

/// Starts a replica without data. When the returned future is awaited, it stops the replica and waits for its end.
fn empty_replica() -> (Arc<FakeLog>, SocketAddr, impl Future<Output = ()>) {
    let (log, service) = FakeLog::lead(1, |_| ());
    log.set_status(|status| status.initialized = false);
    let closed = ReservedAddress::bind(([127, 0, 0, 1], 0).into()).expect("a free port");
    let (address, stop) = (closed.local_addr().expect("bound"), CancellationToken::new());
    let serving = tokio::spawn(serve_secured(service, closed, PortSecurity::Plain, stop.clone()));
    (log, address, async move {
        stop.cancel();
        let ended = timeout(DEADLINE, serving).await.expect("it ends");
        ended.expect("without a panic").expect("without an error");
    })
}

#[tokio::test]
async fn no_connection_is_accepted_before_the_replica_has_data() {
    let (log, address, stop) = empty_replica();
    for _ in 0..20 {
        TcpStream::connect(address).await.expect_err("nobody listens");
        tokio::task::yield_now().await;
    }
    log.set_status(|status| status.initialized = true);
    until_within(DEADLINE, "it listens", || TcpStream::connect(address)).await;
    stop.await;
}

#[tokio::test]
async fn a_new_replica_does_not_answer_from_the_beginning_of_its_log() {
    let (log, address, _stop) = empty_replica();
    log.set_rounds(Rounds::Hold);
    // The listener finds the replica empty.
    tokio::task::yield_now().await;
    log.set_status(|status| status.initialized = true);
    let stream = until_within(DEADLINE, "it listens", || TcpStream::connect(address)).await;
    let mut peer = Peer::over(stream);
    peer.send(look_up("T")).await;
    // A replica that does not wait has answered by now that there is no such topic.
    sleep(Duration::from_millis(100)).await;
    log.apply(RouteCommand::Register(registration("a", 1, &["T"])));
    log.set_rounds(Rounds::Confirm);
    assert_eq!(peer.hear().await.expect("an answer").code, 0);
}

#[tokio::test]
async fn a_replica_can_stop_before_it_has_data() {
    let (_log, _, stop) = empty_replica();
    stop.await;
}

#[tokio::test]
async fn an_address_in_use_is_refused_at_once() {
    let holder = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = holder.local_addr().expect("bound");
    ReservedAddress::bind(address).expect_err("somebody listens there");
}

#[tokio::test]
async fn a_replica_that_is_removed_answers_nothing_and_closes_its_listener() {
    let replica = Replica::with_master(&["T"]).await;
    let mut peer = replica.dial().await;
    assert_eq!(peer.ask(look_up("T")).await.code, 0);
    replica.log.set_status(|status| status.removed = true);
    // The connection ends; what is still read before that is refused, with the others' addresses.
    peer.send(look_up("T")).await;
    if let Some(refused) = peer.hear().await {
        assert!(remark(refused, 1).contains("http-2:8876"));
        assert_eq!(peer.hear().await, None, "closed");
    }
    timeout(DEADLINE, replica.task).await.expect("it ends").expect("without a panic");
    TcpStream::connect(replica.address).await.expect_err("nobody listens");
}

#[tokio::test]
async fn a_replica_that_must_not_answer_from_its_tables_does_not_even_without_a_leader() {
    let replica = Replica::with_master(&["T"]).await;
    replica.log.set_status(|status| (status.leader, status.initialized) = (None, false));
    for code in [105, 106, 206, 101] {
        let refused = replica.ask(request(code, &[("topic", "Never")])).await;
        assert_eq!(refused.code, 1, "neither 17 nor an empty list: {refused:?}");
    }
}
