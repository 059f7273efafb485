//! What the table says of a broker, connection by connection.

use std::net::SocketAddr;

use super::knowledge::HOST_PROBE_INTERVAL;
use super::*;
use crate::fake_log::master;
use crate::liveness::evidence::ConnectionState::{self, ClosedByBroker, ClosedOtherwise};

const ADDRESS: &str = "10.0.0.1:10911";
const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
/// What the table of a [`TableScene`] says of a broker that it does not know.
const UNSEEN: ConnectionState = ConnectionState::NoConnection { since: Some(10) };

/// Broker "a" as the tables have it, and the table of its connections.
struct TableScene {
    table: ConnectionTable,
    epoch: Index,
    address: &'static str,
    now: Instant,
}

impl TableScene {
    fn new() -> Self {
        let mut table = ConnectionTable::default();
        table.set_since(10);
        Self { table, epoch: 50, address: ADDRESS, now: Instant::now() }
    }

    /// Connection 1 has registered this epoch.
    fn joined(epoch: Index) -> Self {
        let mut scene = Self::new();
        scene.join(1, epoch);
        scene
    }

    fn register(&mut self, id: ConnectionId, host: IpAddr, address: &str, epoch: Index) {
        self.table.arrived(id, host, &master("a"), address, self.now);
        self.table.registered(id, &master("a"), address, epoch, self.now);
    }

    fn arrive(&mut self, id: ConnectionId) -> Option<Index> {
        self.table.arrived(id, HOST, &master("a"), ADDRESS, self.now)
    }

    /// A registration that arrives and is acknowledged: it joins an epoch that others have begun.
    fn join(&mut self, id: ConnectionId, epoch: Index) {
        self.register(id, HOST, ADDRESS, epoch);
        self.epoch = self.epoch.max(epoch);
    }

    fn begin(&mut self, id: ConnectionId, address: &'static str, epoch: Index) {
        self.register(id, HOST, address, epoch);
        (self.epoch, self.address) = (epoch, address);
    }

    fn live(&self) -> Option<LiveBroker<'static>> {
        Some(LiveBroker { epoch: self.epoch, address: self.address })
    }

    fn state(&self) -> ConnectionState {
        self.table.state_of(&master("a"), self.live())
    }

    fn own(&self, id: ConnectionId) -> Option<Index> {
        self.table.owned_epoch(id, &master("a"), ADDRESS, self.now)
    }

    fn unreported(&mut self) -> Vec<Index> {
        let live = self.live();
        self.table.take_unreported(9, |_| live).into_iter().map(|(_, epoch)| epoch).collect()
    }

    fn listens_at(&self, host: IpAddr) -> bool {
        self.table.is_listen_host(&master("a"), host)
    }

    fn listen_host(&self, epoch: Index) -> Option<IpAddr> {
        self.table.listen_host(&master("a"), epoch)
    }

    fn probe(&mut self, id: ConnectionId) -> Option<SocketAddr> {
        self.table.source_socket_to_probe(id, &master("a"), self.now)
    }
}

#[test]
fn a_broker_that_was_never_here_is_unseen_since_the_table_began() {
    let mut scene = TableScene { table: ConnectionTable::default(), ..TableScene::new() };
    assert_eq!(scene.state(), ConnectionState::NoConnection { since: None });
    scene.table.set_since(10);
    scene.table.set_since(99);
    assert_eq!(scene.state(), UNSEEN);
}

#[test]
fn a_connection_is_open_before_anything_was_acknowledged_and_leaves_nothing_then() {
    let mut scene = TableScene::new();
    scene.arrive(1);
    assert_eq!(scene.state(), ConnectionState::Open);
    scene.table.ended(1, true, None);
    assert_eq!(scene.state(), UNSEEN);
    assert!(scene.unreported().is_empty());
}

#[test]
fn a_lost_connection_is_reported_once_and_to_each_new_leader_however_it_ended() {
    let ends = [(true, ClosedByBroker { epoch: 50 }), (false, ClosedOtherwise { epoch: 50 })];
    for (by_broker, ended) in ends {
        let mut scene = TableScene::joined(50);
        assert!(scene.table.ended(1, by_broker, None));
        assert_eq!(scene.state(), ended);
        assert_eq!(scene.unreported(), [50]);
        assert!(scene.unreported().is_empty());
        scene.table.return_unreported(vec![(master("a"), 50)]);
        assert_eq!(scene.unreported(), [50]);
        scene.table.report_all();
        assert_eq!(scene.unreported(), [50]);
        scene.table.forget(&master("a"), 50);
        scene.table.report_all();
        assert!(scene.unreported().is_empty());
        assert_eq!(scene.state(), UNSEEN);
    }
}

#[test]
fn who_comes_back_before_the_leader_was_told_is_connected() {
    let mut scene = TableScene::joined(50);
    scene.table.ended(1, true, None);
    scene.arrive(2);
    assert!(scene.unreported().is_empty());
    assert_eq!(scene.state(), ConnectionState::Open);
    // The new connection ends without a renewal, so the state left by the former connection still holds.
    scene.table.ended(2, true, None);
    assert_eq!(scene.state(), ClosedByBroker { epoch: 50 });
    assert_eq!(scene.unreported(), [50]);
}

#[test]
fn the_broker_must_have_closed_all_connections_that_renewed_an_epoch_in_any_order() {
    for first in [true, false] {
        let mut scene = TableScene::joined(50);
        scene.join(2, 50);
        scene.table.ended(1, first, None);
        assert_eq!(scene.state(), ConnectionState::Open);
        scene.table.ended(2, !first, None);
        assert_eq!(scene.state(), ClosedOtherwise { epoch: 50 });
    }
    // A connection of an earlier epoch does not count for a later epoch.
    let mut scene = TableScene::joined(50);
    scene.table.ended(1, false, None);
    [(2, 60), (3, 60), (4, 50)].into_iter().for_each(|(id, epoch)| scene.join(id, epoch));
    (2..=4).for_each(|id| _ = scene.table.ended(id, id != 4, None));
    assert_eq!(scene.state(), ClosedByBroker { epoch: 60 });
}

#[test]
fn a_new_connection_learns_once_what_former_ones_renewed() {
    let mut scene = TableScene::new();
    assert_eq!(scene.arrive(1), None);
    scene.join(1, 50);
    scene.table.ended(1, true, None);
    assert_eq!((scene.arrive(2), scene.arrive(2)), (Some(50), None));
    assert_eq!(scene.table.latest(2, &master("a")), None);
    scene.table.renewed(2, &master("a"), 50, scene.now);
    assert_eq!((scene.table.latest(2, &master("a")), scene.own(2)), (Some(50), Some(50)));
    let owned = scene.table.owned_epoch(2, &master("a"), "10.0.0.2:10911", scene.now);
    assert_eq!(owned, None, "another's");
}

#[test]
fn what_is_acknowledged_after_its_connection_ended_is_reported_too() {
    let mut scene = TableScene::new();
    scene.arrive(1);
    scene.table.ended(1, false, None);
    assert!(scene.table.registered(1, &master("a"), ADDRESS, 50, scene.now));
    assert_eq!(scene.state(), ClosedOtherwise { epoch: 50 });
    assert!(scene.listens_at(HOST), "so that it can be dialled");
    assert_eq!(scene.unreported(), [50]);
    assert_eq!(scene.arrive(2), Some(50));
}

#[test]
fn a_late_answer_leaves_no_host_to_dial_at_which_the_latest_process_does_not_listen() {
    // Process 50 listens at its own host. Process 60 is elsewhere, behind a load balancer.
    let processes = [(HOST, ADDRESS, 50), ([10, 0, 0, 99].into(), "other.test:10911", 60)];
    for (late, has_ended) in [(1, true), (0, true), (0, false)] {
        let (mut scene, (host, address, epoch)) = (TableScene::new(), processes[1 - late]);
        scene.register(1, host, address, epoch);
        let (host, address, epoch) = processes[late];
        scene.table.arrived(2, host, &master("a"), address, scene.now);
        has_ended.then(|| scene.table.ended(2, true, None));
        scene.table.registered(2, &master("a"), address, epoch, scene.now);
        assert_eq!(scene.listen_host(60), None, "{late} {has_ended}");
    }
}

#[test]
fn unregistering_leaves_nothing_to_report() {
    let mut scene = TableScene::joined(50);
    scene.table.unregistered(1, &master("a"));
    scene.table.ended(1, true, None);
    assert!(scene.unreported().is_empty());
    assert_eq!(scene.state(), UNSEEN);
}

#[test]
fn the_connections_of_an_ended_epoch_are_found() {
    let mut scene = TableScene::joined(50);
    scene.join(2, 60);
    assert_eq!(scene.table.connections_of(&master("a"), 50), [1]);
    assert_eq!(scene.table.connections_of(&master("a"), 60), [2]);
    assert_eq!(scene.table.sweep(|_, epoch| epoch == 60), [(master("a"), 50)]);
}

#[test]
fn connections_that_outlive_their_epoch_leave_nothing_unless_they_began_another() {
    for by_broker in [true, false] {
        let mut scene = TableScene::joined(50);
        scene.table.forget(&master("a"), 50);
        assert_eq!(scene.state(), ConnectionState::Open);
        scene.table.ended(1, by_broker, None);
        assert_eq!(scene.state(), UNSEEN);
        assert!(scene.unreported().is_empty());
    }
    let mut scene = TableScene::joined(50);
    scene.table.forget(&master("a"), 50);
    scene.join(1, 60);
    scene.table.ended(1, true, None);
    assert_eq!(scene.unreported(), [60]);
}

#[test]
fn a_connection_joins_what_begins_at_its_address_elsewhere_and_its_end_is_reported() {
    for by_broker in [true, false] {
        let mut scene = TableScene::joined(50);
        let known = scene.table.connected(ChangeCursor::default(), 9).upto;
        // The broker's connection to another replica was closed, and the next one has begun an epoch.
        scene.table.forget(&master("a"), 50);
        scene.table.epoch_began(&master("a"), 60, ADDRESS);
        scene.epoch = 60;
        let told = scene.table.connected(known, 9).brokers;
        assert_eq!(told.iter().map(|of| of.epoch).collect::<Vec<_>>(), [60], "others know it");
        scene.table.sweep(|_, epoch| epoch == 60);
        scene.table.ended(1, by_broker, None);
        let (ended, epoch) = match by_broker {
            true => (ClosedByBroker { epoch: 50 }, 50),
            false => (ClosedOtherwise { epoch: 60 }, 60),
        };
        assert_eq!(scene.state(), ended);
        assert_eq!(scene.unreported(), [epoch]);
        scene.table.forget(&master("a"), 60);
        assert_eq!(scene.state(), UNSEEN);
    }
}

#[test]
fn a_sweep_forgets_the_past_of_epochs_that_have_ended() {
    let mut scene = TableScene::joined(50);
    scene.table.ended(1, true, None);
    scene.table.sweep(|_, epoch| epoch == 50);
    assert_eq!(scene.state(), ClosedByBroker { epoch: 50 });
    scene.table.sweep(|_, _| false);
    assert_eq!(scene.state(), UNSEEN);
}

#[test]
fn a_process_holds_what_it_renewed_first_unless_it_lives_on_with_a_later_epoch() {
    let mut scene = TableScene::joined(20);
    // The next process has begun epoch 30, and the former process repeats its registration before it ends.
    scene.join(1, 30);
    assert_eq!(scene.own(1), Some(20));
    scene.now += SHUTDOWN_MAX;
    assert_eq!(scene.own(1), Some(30));
}

#[test]
fn a_master_that_was_a_slave_for_a_while_holds_what_it_registered_since() {
    let mut scene = TableScene::joined(20);
    let slave = BrokerKey { id: 1, ..master("a") };
    scene.table.arrived(1, HOST, &slave, ADDRESS, scene.now);
    scene.table.registered(1, &slave, ADDRESS, 30, scene.now);
    assert_eq!((scene.own(1), scene.state()), (None, UNSEEN));
    scene.join(1, 40);
    assert_eq!((scene.own(1), scene.state()), (Some(40), ConnectionState::Open));
}

#[test]
fn a_former_master_does_not_speak_for_the_new_one() {
    let mut scene = TableScene::joined(20);
    let elsewhere = "10.0.0.2:10911";
    scene.begin(2, elsewhere, 60);
    scene.table.epoch_began(&master("a"), 60, elsewhere);
    let new = scene.table.owned_epoch(2, &master("a"), elsewhere, scene.now);
    assert_eq!((scene.own(1), new), (None, Some(60)));
    scene.table.ended(2, true, None);
    assert_eq!(scene.state(), ClosedByBroker { epoch: 60 });
    assert_eq!(scene.unreported(), [60]);
    // The former master is the master again.
    scene.address = ADDRESS;
    scene.join(1, 70);
    assert_eq!((scene.own(1), scene.state()), (Some(70), ConnectionState::Open));
}

#[test]
fn a_broker_that_was_taken_back_before_its_loss_was_heard_of_stays_with_its_process() {
    let mut scene = TableScene::joined(20);
    scene.join(1, 40);
    scene.table.epoch_began(&master("a"), 30, "10.0.0.2:10911");
    assert_eq!(scene.own(1), Some(40));
}

#[test]
fn tables_that_lag_do_not_make_a_former_master_speak_for_the_new_one() {
    let mut scene = TableScene::joined(20);
    scene.begin(2, "10.0.0.2:10911", 60);
    scene.table.ended(2, true, None);
    for live in [Some(LiveBroker { epoch: 20, address: ADDRESS }), None] {
        assert_eq!(scene.table.state_of(&master("a"), live), ClosedByBroker { epoch: 60 });
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_was_heard_when_its_last_request_came() {
    let mut scene = TableScene::new();
    let seconds = Duration::from_secs;
    let heard = |scene: &TableScene, after| {
        let ages = scene.table.ages(&master("a"), scene.live(), scene.now + seconds(after));
        (ages.open_ms, ages.heard_ms)
    };
    assert_eq!(heard(&scene, 9), (None, None));
    scene.join(1, 50);
    scene.now += seconds(1);
    scene.arrive(1);
    scene.now += seconds(10);
    scene.join(2, 50);
    scene.table.ended(2, true, None);
    assert_eq!(heard(&scene, 2), (Some(12_000), Some(2_000)));
    scene.table.ended(1, true, None);
    assert_eq!(heard(&scene, 2), (None, Some(2_000)));
}

#[test]
fn its_listen_host_is_the_host_that_it_registered_and_came_from() {
    let mut scene = TableScene::new();
    let elsewhere = IpAddr::from([10, 0, 0, 2]);
    scene.arrive(1);
    assert!(!scene.listens_at(HOST), "nothing was acknowledged yet");
    scene.join(1, 50);
    assert!(scene.listens_at(HOST) && !scene.listens_at(elsewhere));
    scene.table.ended(1, true, None);
    assert!(scene.listens_at(HOST), "as long as its epoch lives");
    scene.table.forget(&master("a"), 50);
    assert!(!scene.listens_at(HOST));
    // The broker connects through a load balancer, or registers another host's address.
    scene.register(2, elsewhere, ADDRESS, 60);
    assert!(!scene.listens_at(HOST) && !scene.listens_at(elsewhere));
}

#[test]
fn a_connection_from_another_host_may_show_where_the_broker_listens() {
    let mut scene = TableScene::new();
    let balancer = IpAddr::from([10, 0, 0, 99]);
    // The broker has registered a host name, and connects from its own host.
    scene.register(1, HOST, "broker.test:10911", 50);
    let listen_host = SocketAddr::new(HOST, 10911);
    assert_eq!((scene.probe(1), scene.probe(1)), (Some(listen_host), None), "once");
    assert_eq!(scene.listen_host(50), None, "nobody has answered yet");
    scene.table.set_listen_host(1, &master("a"));
    assert_eq!(scene.listen_host(50), Some(HOST));
    assert_eq!(scene.listen_host(60), None, "of another process nothing is known");

    // The next process is elsewhere, behind a load balancer, which does not listen on the broker's port.
    scene.register(2, balancer, "other.test:10911", 60);
    assert_eq!(scene.listen_host(60), None);
    let at_balancer = SocketAddr::new(balancer, 10911);
    assert_eq!(scene.probe(2), Some(at_balancer));
    scene.now += HOST_PROBE_INTERVAL;
    assert_eq!(scene.probe(2), Some(at_balancer), "it may have been too early");
    scene.table.set_listen_host(1, &master("a"));
    assert_eq!(scene.listen_host(60), None, "an answer of the former process");

    // A connection that comes from the registered host needs no probe.
    scene.register(3, HOST, ADDRESS, 70);
    assert_eq!(scene.probe(3), None);
    assert_eq!(scene.listen_host(70), Some(HOST));
}
