//! A stock master that stops gives up its role before it goes on with its stop.
//!
//! It closes its port as soon as its unregistration (104) is answered, but keeps its slaves connected for 5 s more. A slave
//! takes the master's role only when its thread has stopped waiting on that idle connection, which takes up to a second.
//! A master that is told of its successor closes the connection at once. So the answer to its 104 waits until it was told.

use std::time::Duration;

use tokio::time::timeout;

use super::evidence::GroupEvidence;
use super::notices::RoleNotice;
use super::plan::successor;
use crate::routes::command::BrokerKey;
use crate::service::NameService;

/// How long the answer waits for the election. The broker waits 3 s for that answer.
const ELECTION_WITHIN: Duration = Duration::from_secs(1);

impl NameService {
    /// The master epoch of this broker, if it is the master of a group, may be called, and has a slave that can succeed it.
    pub(crate) fn epoch_to_hand_over(&self, key: &BrokerKey, address: &str) -> Option<i32> {
        let view = self.reads.view_unchecked();
        let group = view.tables.group(&key.name).filter(|group| group.cluster == key.cluster)?;
        let now = self.controller.now();
        let evidence = GroupEvidence::new(group, self.controller.heartbeats().of(&key.name, now));
        let master = &evidence.of(group, group.master()?)?.beat;
        let can_hand_over = master.is_callable && successor(group, &evidence).is_some();
        (can_hand_over && master.address == address).then_some(group.master_epoch)
    }

    /// Waits until a successor is elected, and the master of this epoch has confirmed its new role. If that takes too long,
    /// the broker stops without it, and its slave only takes over later.
    pub(crate) async fn hand_over(&self, name: &str, address: &str, master_epoch: i32) {
        let elected = async {
            let mut roles = self.changed_roles(name, None, Duration::ZERO).await;
            while roles.master_epoch == master_epoch && !self.stop.is_cancelled() {
                roles = self.changed_roles(name, Some(&roles), ELECTION_WITHIN).await;
            }
        };
        if timeout(ELECTION_WITHIN, elected).await.is_ok() {
            // The leader tells it too. The broker handles one notice after the other, so either answer will do.
            let group = self.reads.view_unchecked().tables.group(name).cloned();
            if let Some(group) = group {
                RoleNotice::of(self, &group).send_and_wait(address).await;
            }
        }
    }
}
