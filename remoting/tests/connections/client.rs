//! The client: one connection for each address, reconnecting, definite and unknown failures.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{FutureExt as _, join, join_all};
use signpost_remoting::client::Dial;
use signpost_remoting::connection::{Cause, CloseReason};
use signpost_remoting::{Client, ClientOptions, InvokeError, RemotingCommand, Reply, response};
use signpost_testkit::pipes::Wire;
use tokio::time::{Instant, sleep};

use crate::SECOND;
use crate::net::{Net, PIPE_BYTES, after_code_ms, answering, echo, request};

const BROKER: &str = "broker:10911";

#[tokio::test(start_paused = true)]
async fn concurrent_calls_share_one_connection_and_get_their_own_answers() {
    let mut server = answering(after_code_ms).start();
    let client = server.at.client();
    let call = async |number: u8| {
        let command = RemotingCommand::request(i32::from(200 - number)).with_body(vec![number]);
        assert_eq!(client.invoke(BROKER, command, SECOND).await.unwrap().body[..], [number]);
    };
    join_all((0..100).map(call)).await;
    drop(client);
    server.shut_down().await;
    assert_eq!(server.take_reasons().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_is_made_anew_by_the_next_call() {
    let server = answering(echo).start();
    let client = server.at.client();
    client.invoke(BROKER, request(1, 0), SECOND).await.unwrap();
    // Longer than the idle time: the client closes it, before the server does.
    sleep(119 * SECOND).await;
    assert_eq!(server.take_reasons(), [CloseReason::ByPeer]);
    client.invoke(BROKER, request(1, 0), SECOND).await.unwrap();
}

#[tokio::test]
async fn nobody_listening_is_definite() {
    let reserved = tokio::net::TcpSocket::new_v4().unwrap();
    reserved.bind(([127, 0, 0, 1], 0).into()).unwrap();
    // Java adds an interface to IPv6 addresses. This one is dialled although the machine has no such interface.
    let address = format!("[::ffff:127.0.0.1%none]:{}", reserved.local_addr().unwrap().port());
    let client = Client::new(ClientOptions::default());
    let error = client.invoke(&address, request(10, 0), 10 * SECOND).await.unwrap_err();
    assert!(error.is_definite() && matches!(error.cause(), Cause::Connect(_)), "{error}");
    assert!(error.to_string().contains("refused"), "{error}");
}

/// Nothing has this address on the loopback interface, but the attempt must get as far as the system's `connect`.
#[tokio::test]
#[cfg(target_os = "linux")]
async fn a_link_local_address_is_dialled_over_the_interface_that_it_names() {
    let client = Client::new(ClientOptions::default());
    let error = client.invoke("[fe80::1%lo]:1", request(10, 0), SECOND).await.unwrap_err();
    let is_of_connect =
        matches!(error.cause(), Cause::Connect(_)) && error.to_string().contains("os error");
    assert!(is_of_connect, "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_cannot_be_made_in_time_is_definite() {
    let dial: Dial = Arc::new(|_| Box::pin(std::future::pending()));
    let client = Client::new(ClientOptions { dial, ..ClientOptions::default() });
    let began = Instant::now();
    let error = client.invoke(BROKER, request(10, 0), SECOND).await.unwrap_err();
    std::assert_matches!(error, InvokeError::NotSent(Cause::TimedOut), "{error}");
    assert_eq!(began.elapsed(), SECOND);
    let error = client.invoke(BROKER, request(10, 0), 10 * SECOND).await.unwrap_err();
    std::assert_matches!(error, InvokeError::NotSent(Cause::Connect(_)), "{error}");
    assert_eq!(began.elapsed(), 3 * SECOND, "the attempt is shared, and has its own time limit");
    let is_forgotten = matches!(error.cause(), Cause::Connect(why) if Arc::strong_count(why) == 1);
    assert!(is_forgotten, "the client keeps the failed attempt");
    // An attempt that fails after its caller has given up is not the answer to the next call.
    for _ in 0..2 {
        let error = client.invoke(BROKER, request(10, 0), SECOND).await.unwrap_err();
        std::assert_matches!(error, InvokeError::NotSent(Cause::TimedOut), "{error}");
        sleep(10 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn what_stood_behind_others_when_the_connection_broke_is_definite() {
    let (net, mut arrivals) = Net::new();
    let client = net.client();
    // The first request fills the pipe, the second never begins to leave.
    let big = RemotingCommand::request(10).with_body(vec![1; 10 * PIPE_BYTES]);
    let first = client.invoke(BROKER, big, 10 * SECOND);
    let second = async {
        sleep(SECOND).await;
        client.invoke(BROKER, request(10, 0), 10 * SECOND).await
    };
    let peer = async {
        let stream = Wire::accept(&mut arrivals).await;
        sleep(2 * SECOND).await;
        drop(stream);
    };
    let (first, second, ()) = tokio::join!(first, second, peer);
    std::assert_matches!(first, Err(InvokeError::Unknown(Cause::Closed)));
    std::assert_matches!(second, Err(InvokeError::NotSent(Cause::Closed)));
}

#[tokio::test(start_paused = true)]
async fn after_a_silent_timeout_the_next_call_takes_a_new_connection() {
    let (net, mut arrivals) = Net::new();
    let client = net.client();
    let calls = async {
        let error = client.invoke(BROKER, request(10, 0), SECOND).await.unwrap_err();
        std::assert_matches!(error, InvokeError::Unknown(Cause::TimedOut), "{error}");
        client.invoke(BROKER, request(10, 0), SECOND).await.unwrap()
    };
    let peers = async {
        let hung = Wire::accept(&mut arrivals).await;
        let mut good = Wire::accept(&mut arrivals).await;
        let asked = good.receive().await.unwrap();
        good.answer(&asked, "").await;
        (hung, good)
    };
    tokio::join!(calls, peers);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_was_given_up_is_closed_after_its_last_call() {
    let (net, mut arrivals) = Net::new();
    let client = net.client();
    let call = |seconds: u32| client.invoke(BROKER, request(seconds as i32, 0), seconds * SECOND);
    let peer = async {
        let mut slow = Wire::accept(&mut arrivals).await;
        let asked = [slow.receive().await.unwrap(), slow.receive().await.unwrap()];
        sleep(2 * SECOND).await;
        slow.answer(asked.iter().find(|one| one.code == 10).unwrap(), "late").await;
        let end = tokio::time::timeout(SECOND, slow.receive()).await;
        assert!(end.expect("it is closed at once").is_none());
    };
    let (impatient, patient, ()) = tokio::join!(call(1), call(10), peer);
    std::assert_matches!(impatient, Err(InvokeError::Unknown(Cause::TimedOut)));
    assert_eq!(patient.unwrap().body, "late");
}

#[tokio::test(start_paused = true)]
async fn one_way_requests_arrive_although_a_later_call_has_given_their_connection_up() {
    let (net, mut arrivals) = Net::new();
    let client = net.client();
    for _ in 0..20 {
        let large = request(11, 0).with_body(vec![0; 1 << 20]);
        client.notify(BROKER, large, SECOND).await.unwrap();
    }
    client.invoke(BROKER, request(10, 0), SECOND).await.unwrap_err();
    sleep(SECOND).await;
    let mut slow = Wire::accept(&mut arrivals).await;
    for _ in 0..20 {
        assert_eq!(slow.receive().await.expect("the connection is open").code, 11);
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_timeout_on_a_living_connection_the_next_call_keeps_it() {
    let mut server = answering(after_code_ms).start();
    let client = server.at.client();
    let held = client.invoke(BROKER, request(5000, 0), SECOND);
    let quick = async {
        sleep(SECOND / 2).await;
        client.invoke(BROKER, request(1, 0), SECOND).await.unwrap();
    };
    let (held, ()) = tokio::join!(held, quick);
    std::assert_matches!(held, Err(InvokeError::Unknown(Cause::TimedOut)));
    // The late answer to the first call, at 5 s, must not be taken for this one's.
    let answer =
        client.invoke(BROKER, request(4500, 0).with_body("mine"), 10 * SECOND).await.unwrap();
    assert_eq!(answer.body, "mine");
    drop(client);
    server.shut_down().await;
    assert_eq!(server.take_reasons().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_no_frame_is_definite_and_harms_nobody() {
    let server = answering(echo).start();
    let client = server.at.client();
    let too_large = RemotingCommand::request(10).with_body(vec![0; 17 * 1024 * 1024]);
    let error = client.invoke(BROKER, too_large, SECOND).await.unwrap_err();
    std::assert_matches!(error, InvokeError::NotSent(Cause::Frame(_)), "{error}");
    client.invoke(BROKER, request(1, 0), SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn requests_of_the_server_are_answered_by_the_handler_or_with_3() {
    let (net, mut arrivals) = Net::new();
    let plain = net.client();
    let serving = Client::new(ClientOptions { handler: Arc::new(echo), ..net.client_options() });
    for (client, code) in [(plain, response::REQUEST_CODE_NOT_SUPPORTED), (serving, 0)] {
        let call = client.invoke(BROKER, request(34, 0), SECOND);
        let server = async {
            let mut raw = Wire::accept(&mut arrivals).await;
            let asked = raw.receive().await.unwrap();
            // The same id from the other direction is another request.
            let answered = raw.ask(request(220, asked.opaque)).await;
            assert_eq!((answered.code, answered.opaque), (code, asked.opaque));
            raw.answer(&asked, "heartbeat").await;
            raw
        };
        let (answer, _raw) = tokio::join!(call, server);
        assert_eq!(answer.unwrap().body, "heartbeat");
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_calls_its_client_over_the_client_s_connection() {
    let server = answering(|connection, request| {
        let connection = connection.clone();
        Reply::later(async move {
            let deadline = Instant::now() + SECOND;
            let answer = connection.invoke(RemotingCommand::request(220), deadline).await.unwrap();
            assert!(connection.try_notify(RemotingCommand::request(40)));
            RemotingCommand::response(answer.code).with_body(request.body)
        })
    })
    .start();
    let client = server.at.client();
    let answer = client.invoke(BROKER, request(34, 0), SECOND).await.unwrap();
    assert_eq!(answer.code, response::REQUEST_CODE_NOT_SUPPORTED);
}

#[tokio::test(start_paused = true)]
async fn no_more_calls_wait_than_the_bound() {
    let server = answering(after_code_ms).start();
    let mut options = server.at.client_options();
    options.connection.max_calls = 2;
    let client = Client::new(options);
    let began = Instant::now();
    let call = |ms| client.invoke(BROKER, request(1000, 0), Duration::from_millis(ms));
    let outcomes = join_all([1500; 3].map(call)).await;
    assert!(outcomes[0].is_ok() && outcomes[1].is_ok());
    std::assert_matches!(outcomes[2], Err(InvokeError::Unknown(Cause::TimedOut)), "{outcomes:?}");
    assert!(began.elapsed() < 2 * SECOND);
    let outcomes = join_all([1500, 1500, 900].map(call)).await;
    std::assert_matches!(outcomes[2], Err(InvokeError::NotSent(Cause::TimedOut)), "{outcomes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_closed_client_closes_its_connections_and_refuses_calls() {
    let server = answering(echo).start();
    let client = server.at.client();
    client.invoke(BROKER, request(1, 0), SECOND).await.unwrap();
    client.close();
    let error = client.invoke(BROKER, request(1, 0), SECOND).await.unwrap_err();
    std::assert_matches!(error, InvokeError::NotSent(Cause::Closed), "{error}");
    tokio::time::timeout(SECOND, server.next_end()).await.unwrap();
    // Closing the client also fails a call that is still connecting.
    let fast = server.at.client_options().dial;
    let dial: Dial = Arc::new(move |to| Box::pin(join(fast(to), sleep(SECOND)).map(|both| both.0)));
    let client = Client::new(ClientOptions { dial, ..ClientOptions::default() });
    let call = client.invoke(BROKER, request(1, 0), 9 * SECOND);
    let (called, ()) = join(call, async { client.close() }).await;
    std::assert_matches!(called, Err(InvokeError::NotSent(Cause::Closed)));
}

/// The link carries 100 requests a second, and 125 are offered.
#[tokio::test(start_paused = true)]
async fn most_requests_succeed_while_more_are_offered_than_the_link_carries() {
    let (net, mut arrivals) = Net::new();
    let client = net.client();
    tokio::spawn(async move {
        let mut wire = Wire::accept(&mut arrivals).await;
        while let Some(asked) = wire.receive().await {
            wire.answer(&asked, "").await;
            sleep(SECOND / 100).await;
        }
    });
    let large = request(1, 0).with_body(vec![0; 64 << 10]);
    let call = async |number: u32| {
        sleep(number * SECOND / 125).await;
        client.invoke(BROKER, large.clone(), SECOND).await
    };
    let last_second = join_all((0..1250).map(call)).await.split_off(1125);
    assert!(last_second.iter().filter(|outcome| outcome.is_ok()).count() >= 95);
    assert!(last_second.into_iter().filter_map(Result::err).all(|error| error.is_definite()));
}
