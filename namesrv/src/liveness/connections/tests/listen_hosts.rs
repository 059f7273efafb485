//! Where a broker listens, as its connections show it.

use std::net::SocketAddr;

use super::*;
use crate::liveness::connections::listen_hosts::HOST_PROBE_INTERVAL;

#[test]
fn its_listen_host_is_the_host_that_it_registered_and_came_from() {
    let mut scene = TableScene::new();
    let elsewhere = IpAddr::from([10, 0, 0, 2]);
    scene.arrive(1);
    assert!(!scene.table.is_listen_host(&master("a"), HOST), "nothing was acknowledged yet");
    scene.join(1, 50);
    assert!(
        scene.table.is_listen_host(&master("a"), HOST)
            && !scene.table.is_listen_host(&master("a"), elsewhere)
    );
    scene.table.ended(1, true, None);
    assert!(scene.table.is_listen_host(&master("a"), HOST), "as long as its epoch lives");
    scene.table.forget(&master("a"), 50);
    assert!(!scene.table.is_listen_host(&master("a"), HOST));
    // Through a load balancer, or with another host's address.
    scene.table.arrived(2, elsewhere, &master("a"), ADDRESS, scene.now);
    scene.table.registered(2, &master("a"), ADDRESS, 60, scene.now);
    assert!(
        !scene.table.is_listen_host(&master("a"), HOST)
            && !scene.table.is_listen_host(&master("a"), elsewhere)
    );
}

#[test]
fn a_connection_from_another_host_may_show_where_the_broker_listens() {
    let mut scene = TableScene::new();
    let balancer = IpAddr::from([10, 0, 0, 99]);
    let register = |scene: &mut TableScene, id, host, address, epoch| {
        scene.table.arrived(id, host, &master("a"), address, scene.now);
        scene.table.registered(id, &master("a"), address, epoch, scene.now);
    };
    let to_probe = |scene: &mut TableScene, id| {
        scene.table.source_socket_to_probe(id, &master("a"), scene.now)
    };
    // It has registered a name, and the host of its connection is its own.
    register(&mut scene, 1, HOST, "broker.test:10911", 50);
    let listen_host = SocketAddr::new(HOST, 10911);
    assert_eq!(
        (to_probe(&mut scene, 1), to_probe(&mut scene, 1)),
        (Some(listen_host), None),
        "once"
    );
    assert_eq!(scene.table.listen_host(&master("a"), 50), None, "nobody has answered yet");
    scene.table.set_listen_host(1, &master("a"));
    assert_eq!(scene.table.listen_host(&master("a"), 50), Some(HOST));
    assert_eq!(
        scene.table.listen_host(&master("a"), 60),
        None,
        "of another process nothing is known"
    );

    // The next process is elsewhere, behind a load balancer, which does not listen for it.
    register(&mut scene, 2, balancer, "other.test:10911", 60);
    assert_eq!(scene.table.listen_host(&master("a"), 60), None);
    let at_balancer = SocketAddr::new(balancer, 10911);
    assert_eq!(to_probe(&mut scene, 2), Some(at_balancer));
    scene.now += HOST_PROBE_INTERVAL;
    assert_eq!(to_probe(&mut scene, 2), Some(at_balancer), "it may have been too early");
    scene.table.set_listen_host(1, &master("a"));
    assert_eq!(scene.table.listen_host(&master("a"), 60), None, "an answer of the former process");

    // Where a connection comes from the registered host nobody has to look.
    register(&mut scene, 3, HOST, ADDRESS, 70);
    assert_eq!(to_probe(&mut scene, 3), None);
    assert_eq!(scene.table.listen_host(&master("a"), 70), Some(HOST));
}
