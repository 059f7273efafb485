use std::ops::Range;
use std::time::Duration;

use super::*;

const TTL: Duration = Duration::from_secs(120);

struct BrakeScene {
    leases: Leases,
    brake: Brake,
    now: Instant,
}

impl BrakeScene {
    /// A scene with this many brokers, whose leases have just been granted.
    fn of(brokers: usize) -> Self {
        let now = Instant::now();
        let mut leases = Leases::new(Duration::from_millis(300));
        for number in 0..brokers {
            leases.grant(&key(number), 1, TTL, now);
        }
        Self { leases, brake: Brake::new(signpost_options::defaults()), now }
    }

    fn hear(&mut self, brokers: Range<usize>) {
        for number in brokers {
            self.leases.renew(&key(number), 1, TTL, self.now);
        }
    }

    fn remove(&mut self, brokers: Range<usize>, is_expiry: bool) {
        for number in brokers {
            let ended = self.leases.end(&key(number), 1).expect("it has a lease");
            self.brake.removed(ended, is_expiry, Duration::ZERO, self.now);
        }
    }

    /// The processes of these brokers are found to have ended.
    fn close(&mut self, brokers: Range<usize>) {
        brokers.for_each(|number| self.leases.set_process_ended(&key(number), 1, true));
    }

    fn count(&mut self) -> MissingShare {
        self.brake.count(&self.leases, self.now)
    }

    fn judge(&mut self) -> BrakeVerdict {
        self.brake.judge(&self.leases, self.now)
    }
}

fn key(number: usize) -> BrokerKey {
    BrokerKey { cluster: "c".into(), name: format!("b{number:03}"), id: 0 }
}

#[test]
fn it_holds_before_the_first_removal_when_more_than_half_are_silent() {
    let mut scene = BrakeScene::of(20);
    scene.now += TTL / 2 + Duration::from_secs(1);
    scene.hear(12..20);
    let missing = MissingShare { missing: 12, registered: 20 };
    assert_eq!(scene.judge(), BrakeVerdict::Engaged(missing));
    assert!(!scene.judge().allows_removal());
    assert_eq!(scene.judge(), BrakeVerdict::Holds(missing));
}

#[test]
fn half_of_all_or_fewer_than_five_do_not_hold_it() {
    for (brokers, silent) in [(20, 10), (4, 4)] {
        let mut scene = BrakeScene::of(brokers);
        scene.now += TTL;
        scene.hear(silent..brokers);
        assert_eq!(scene.judge(), BrakeVerdict::Allowed, "{silent} of {brokers}");
    }
}

#[test]
fn removals_count_for_a_ttl_and_those_on_request_do_not() {
    let mut scene = BrakeScene::of(20);
    scene.remove(0..6, false);
    scene.remove(6..16, true);
    assert_eq!(scene.count(), MissingShare { missing: 10, registered: 20 });
    assert_eq!(scene.judge(), BrakeVerdict::Allowed);
    scene.remove(16..17, true);
    assert_eq!(scene.judge(), BrakeVerdict::Engaged(MissingShare { missing: 11, registered: 20 }));
    scene.now += TTL;
    scene.hear(17..20);
    assert_eq!(scene.judge(), BrakeVerdict::Recovered { was_released: false });
    assert_eq!(scene.count(), MissingShare { missing: 0, registered: 3 });
}

#[test]
fn a_broker_that_came_back_is_not_missing_and_counts_once() {
    let mut scene = BrakeScene::of(6);
    scene.remove(0..5, true);
    for number in 0..5 {
        scene.brake.registered(&key(number));
        scene.leases.grant(&key(number), 2, TTL, scene.now);
    }
    assert_eq!(scene.count(), MissingShare { missing: 0, registered: 6 });
}

#[test]
fn five_of_sixty_do_not_hold_it_however_young_they_all_are() {
    let mut scene = BrakeScene::of(60);
    scene.close(0..5);
    assert_eq!(scene.judge(), BrakeVerdict::Allowed);
    scene.remove(0..5, true);
    assert_eq!(scene.count(), MissingShare { missing: 5, registered: 60 });
    assert_eq!(scene.judge(), BrakeVerdict::Allowed);
}

#[test]
fn it_lets_go_after_its_longest_time_once_and_holds_again_only_after_recovery() {
    let mut scene = BrakeScene::of(20);
    scene.now += TTL;
    std::assert_matches!(scene.judge(), BrakeVerdict::Engaged(_));
    scene.now += Duration::from_secs(599);
    std::assert_matches!(scene.judge(), BrakeVerdict::Holds(_));
    scene.now += Duration::from_secs(1);
    std::assert_matches!(scene.judge(), BrakeVerdict::TimedOut(_));
    assert_eq!(scene.judge(), BrakeVerdict::Allowed);
    scene.hear(0..20);
    assert_eq!(scene.judge(), BrakeVerdict::Recovered { was_released: true });
    scene.now += TTL;
    std::assert_matches!(scene.judge(), BrakeVerdict::Engaged(_));
}

#[test]
fn a_silent_broker_gets_more_time_only_once() {
    let mut scene = BrakeScene::of(1);
    for left in [TTL / 2, Duration::ZERO] {
        scene.now += TTL;
        scene.leases.extend_missing(scene.now);
        assert_eq!(scene.leases.left(&key(0), scene.now), Some(left));
    }
}

#[test]
fn those_who_closed_all_their_connections_count_before_they_are_gone() {
    let mut scene = BrakeScene::of(20);
    scene.close(0..10);
    assert_eq!(scene.judge(), BrakeVerdict::Allowed);
    scene.close(10..11);
    assert_eq!(scene.judge(), BrakeVerdict::Engaged(MissingShare { missing: 11, registered: 20 }));
}
