//! NOTIFY_MIN_BROKER_ID_CHANGE (905), which tells brokers that the smallest id in their group has changed.

use signpost_namesrv::fake_log::{expiry, master};
use signpost_namesrv::routes::command::{BrokerKey, Register};
use signpost_remoting::namesrv::NotifyMinBrokerIdChangeHeader;
use signpost_remoting::{RemotingCommand, Reply};
use signpost_testkit::requests::answer_with;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_util::sync::DropGuard;

use crate::replica::{DEADLINE, Replica, request, stock_broker};

/// A broker's port.
struct Broker {
    address: String,
    notices: mpsc::UnboundedReceiver<RemotingCommand>,
    _port: DropGuard,
}

impl Broker {
    async fn listen() -> Self {
        let (heard, notices) = mpsc::unbounded_channel();
        let (address, _port) = answer_with(move |_, notice| {
            heard.send(notice).ok();
            Reply::Nothing
        })
        .await;
        Self { address, notices, _port }
    }

    /// The next notice.
    async fn hear(&mut self) -> NotifyMinBrokerIdChangeHeader {
        let notice = timeout(DEADLINE, self.notices.recv()).await.ok().flatten().expect("a notice");
        assert!(notice.code == 905 && notice.is_oneway(), "{notice:?}");
        NotifyMinBrokerIdChangeHeader::from_ext(&notice.ext).expect("its header")
    }

    fn registers_as(&self, id: u64, acting: bool) -> Register {
        Register {
            ha_address: format!("ha-{id}:1"),
            enable_acting_master: Some(acting),
            ..stock_broker("a", id, &self.address, &["T", "U"])
        }
    }
}

/// A replica that sends notices. It watches for changes only once it serves requests, so this waits for an answer.
async fn telling() -> Replica {
    let replica = Replica::start_with(|config| config.remoting.notify_min_id_changed = true).await;
    replica.ask(request(106, &[])).await;
    replica
}

/// The runtime has one thread, so all tasks that can go on have run when this returns.
async fn let_tasks_run() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

fn expire(replica: &Replica, id: u64) {
    let key = BrokerKey { id, ..master("a") };
    let epoch =
        replica.service.reads().view_unchecked().tables.registration(&key).expect("alive").epoch;
    replica.apply(expiry(key, epoch));
}

#[tokio::test]
async fn who_remains_is_told_when_the_smallest_leaves_and_when_a_smaller_comes() {
    let replica = telling().await;
    let (zero, one, mut two) = tokio::join!(Broker::listen(), Broker::listen(), Broker::listen());
    replica.register(one.registers_as(1, true));
    replica.register(two.registers_as(2, true));
    // The notice task must see both brokers first: it misses a change that is undone before it runs.
    let_tasks_run().await;
    expire(&replica, 1);
    let left = two.hear().await;
    assert_eq!((left.min_broker_id, left.ha_broker_addr), (Some(2), None));
    assert_eq!(left.min_broker_addr, Some(two.address.clone()));
    assert_eq!(left.offline_broker_addr, Some(one.address));
    replica.register(zero.registers_as(0, true));
    let came = two.hear().await;
    assert_eq!((came.min_broker_id, came.offline_broker_addr), (Some(0), None));
    assert_eq!(came.min_broker_addr, Some(zero.address));
    assert_eq!(came.ha_broker_addr.as_deref(), Some("ha-0:1"));
}

#[tokio::test]
async fn only_the_leader_tells_and_only_groups_that_may_act() {
    let replica = telling().await;
    let (one, two, mut three) = tokio::join!(Broker::listen(), Broker::listen(), Broker::listen());
    for (broker, id) in [(&one, 1), (&two, 2), (&three, 3)] {
        replica.register(broker.registers_as(id, false));
    }
    let_tasks_run().await;
    expire(&replica, 1); // Nobody may act as master: nobody is told.
    let_tasks_run().await;
    replica.log.begin_term(2, 2);
    replica.register(one.registers_as(1, true)); // Another one leads: it tells.
    let_tasks_run().await;
    replica.log.begin_term(3, 1);
    replica.register(two.registers_as(0, true));
    let first = three.hear().await;
    assert_eq!(first.min_broker_id, Some(0), "the first that is told at all");
}
