//! Broker groups for tests that have no brokers.

use std::time::Duration;

use super::{FakeLog, master};
use crate::controller::Beat;
use crate::routes::command::{BrokerKey, RouteCommand};
use crate::routes::group::{ElectionCause, GroupChange};
use crate::service::NameService;

impl FakeLog {
    /// Adds a group whose members 1 and 2 are in sync, and whose master is member 1. If they are alive, they stay so for
    /// ten minutes.
    pub fn add_pair(&self, service: &NameService, name: &str, is_alive: bool) {
        let address = |id: u64| format!("{name}-{id}:10911");
        let claims = [1, 2].map(|id| GroupChange::ClaimId { id, check_code: address(id) });
        let members = [1, 2].into();
        for change in claims.into_iter().chain([
            GroupChange::Elect { id: 1, former_epoch: 0, cause: ElectionCause::First },
            GroupChange::SetInSync { master: 1, master_epoch: 1, in_sync_epoch: 1, members },
        ]) {
            let command =
                RouteCommand::ChangeGroup { cluster: "C".into(), name: name.into(), change };
            let (caller, command) = (service.own_caller("test"), Box::new(command));
            self.apply(RouteCommand::By { caller, time_ms: 0, command });
        }
        for id in [1, 2].into_iter().filter(|_| is_alive) {
            let beat = service.beat_of(&BrokerKey { id, ..master(name) }, address(id), None);
            service.controller.hear(0, name, Beat { timeout: Duration::from_mins(10), ..beat });
        }
    }
}
