//! One epoch in which this broker is the master: the state that its tasks share, and the task that changes the in-sync set.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use signpost_client::types::{GroupRoles, PutInSync};
use signpost_client::{BrokerIdentity, Client};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::in_sync::{InSync, NextRequest, Rules, SlaveState};
use super::reports::Traffic;
use crate::store::epochs::Epochs;
use crate::store::read::Reader;

/// How often the slaves' lag is checked, and the pause after a request that has failed.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How long a request for another set may take. Until it has failed, messages wait instead of being refused.
const ASK_TIMEOUT: Duration = Duration::from_secs(2);

/// The last connection of each slave, by member id: the slave's address, and the traffic on the connection.
type Connections = BTreeMap<u64, (SocketAddr, Arc<Mutex<Traffic>>)>;

pub(super) struct Mastership {
    pub(super) epoch: i32,
    pub(super) epochs: Epochs,
    pub(super) reader: Reader,
    /// Cancelled when this broker is no longer the master of this epoch.
    pub(super) ended: CancellationToken,
    pub(super) in_sync: Mutex<InSync>,
    pub(super) connections: Mutex<Connections>,
    /// Notified when a slave has disconnected.
    pub(super) news: Notify,
    began: Instant,
}

impl Mastership {
    pub(super) fn new(
        member: u64,
        roles: &GroupRoles,
        rules: Rules,
        epochs: Epochs,
        reader: Reader,
    ) -> Self {
        let mut in_sync = InSync::new(member, i32::MIN, rules);
        in_sync.learned(roles.in_sync_epoch, &roles.in_sync);
        let this = Self {
            epoch: roles.master_epoch,
            epochs,
            reader,
            ended: CancellationToken::new(),
            in_sync: Mutex::new(in_sync),
            connections: Mutex::default(),
            news: Notify::new(),
            began: Instant::now(),
        };
        this.change(|_, _, _| ());
        this
    }

    /// The slaves that are connected.
    pub(super) fn slaves(&self) -> Vec<SlaveState> {
        self.in_sync.lock().slaves(self.began.elapsed())
    }

    /// Calls `change` with the in-sync set, the end of the log and the time, and then updates the confirm offset.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut InSync, u64, Duration) -> T) -> T {
        let (mut in_sync, now) = (self.in_sync.lock(), self.began.elapsed());
        let outcome = change(&mut in_sync, self.reader.written(), now);
        self.reader.confirm(|confirmed| {
            // The end of the log is read while the confirm offset is locked. So no send beyond that end is acknowledged yet.
            let offset = in_sync.confirm_offset(self.reader.written(), now).unwrap_or(u64::MAX);
            if confirmed.epoch == self.epoch {
                confirmed.offset = offset;
            }
        });
        outcome
    }

    /// Why messages are refused, if they are.
    pub(super) fn refusal(&self) -> Option<String> {
        self.in_sync.lock().refusal(self.began.elapsed())
    }

    /// Keeps the in-sync set up to date. Returns when only a new election can do that.
    pub(super) async fn keep_in_sync(
        &self,
        client: &Client,
        me: &BrokerIdentity,
        roles: watch::Receiver<GroupRoles>,
    ) {
        // This learns of sets whose answer was lost, and keeps updating the slaves' lag while a request is under way.
        let following = async {
            loop {
                let now = roles.borrow().clone();
                self.learn(&now);
                sleep(LOOK_EVERY).await;
            }
        };
        tokio::select! {
            () = self.ask_for_sets(client.with_timeout(ASK_TIMEOUT), me) => {}
            () = following => {}
        }
    }

    async fn ask_for_sets(&self, client: Client, me: &BrokerIdentity) {
        let mut has_warned = false;
        loop {
            let Some(request) = self.change(|in_sync, _, now| in_sync.next_request(now)) else {
                let _ = timeout(LOOK_EVERY, self.news.notified()).await;
                continue;
            };
            let NextRequest::Set(in_sync_epoch, members) = request else { return };
            let set = PutInSync { master_epoch: self.epoch, in_sync_epoch, members };
            let answer = client.set_in_sync(me, &set).await;
            let (reason, may_be_applied) = match answer.map(|answer| answer.value) {
                Ok(roles) if roles.master_epoch == self.epoch => {
                    let epoch = roles.in_sync_epoch;
                    tracing::info!(members = ?roles.in_sync, epoch, "the in-sync set has changed");
                    self.learn(&roles);
                    has_warned = false;
                    continue;
                }
                Ok(_) => ("another master was elected".to_owned(), true),
                Err(error) => (error.to_string(), !error.is_definite()),
            };
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(reason, "the in-sync set is not changed; trying again");
            }
            self.change(|in_sync, _, now| in_sync.not_agreed(&reason, may_be_applied, now));
            sleep(LOOK_EVERY).await;
        }
    }

    fn learn(&self, roles: &GroupRoles) {
        if roles.master_epoch == self.epoch {
            self.change(|in_sync, _, _| in_sync.learned(roles.in_sync_epoch, &roles.in_sync));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Store;
    use crate::store::tests::{OPTIONS, send};

    #[tokio::test]
    async fn neither_the_set_nor_the_master_of_another_epoch_confirms_messages() {
        let directory = tempfile::tempdir().unwrap();
        let (store, _) = Store::open(directory.path(), OPTIONS).unwrap();
        let roles = |master_epoch, in_sync_epoch, members: &[u64]| {
            let in_sync = members.iter().copied().collect();
            GroupRoles { master_epoch, in_sync_epoch, in_sync, ..GroupRoles::default() }
        };
        let rules = Rules { is_sync: true, min: 1, lag_max: Duration::from_secs(3) };
        let begin = async |roles: GroupRoles| {
            let log = store.begin_epoch(roles.master_epoch).await.unwrap();
            Mastership::new(1, &roles, rules, log.epochs, store.reader())
        };
        let former = begin(roles(1, 1, &[1])).await;
        let master = begin(roles(2, 2, &[1, 2])).await;
        send(&store, [0]).await;
        let is_confirmed = || master.reader.confirmed_end() == master.reader.written();

        former.change(|_, _, _| ());
        assert!(!is_confirmed(), "the former master waits for nobody");
        master.learn(&roles(3, 4, &[1]));
        assert!(!is_confirmed(), "that is the set of a later master epoch");
        master.learn(&roles(2, 3, &[1]));
        assert!(is_confirmed());
    }
}
