//! Access control, which half of the seeds enforce: an operator sets it up before the first fault. From then on there are
//! also clients and a stock broker that may not do what they try.

use std::time::Duration;

use signpost_chaos::access::operator::AccessOperator;
use signpost_chaos::access::proofs::ClientProof;
use signpost_chaos::history::FIRST_INTRUDER;
use signpost_chaos::random::Random;
use signpost_chaos::workload::intruder::intrude;
use signpost_client::types::AccessMode;
use signpost_namesrv::routes::command::BrokerKey;
use tokio::time::{sleep, timeout};

use crate::network::{http_address, remoting_address};
use crate::workload::{CLUSTER, Client, Shared};
use crate::world::stream::Nic;

/// What operators show.
pub(crate) const ADMIN_TOKEN: &str = "the-simulations-own-token";

/// The variable that chooses `open` or `enforced` for all seeds.
pub(crate) const CHOICE: &str = "SIGNPOST_ACCESS";

/// How long the first operator may take.
const SET_UP_WITHIN: Duration = Duration::from_secs(20);
/// How long a change of the mode is tried, before it is begun anew.
const MODE_PATIENCE: Duration = Duration::from_secs(10);
/// Where the stock broker says that it serves. Nothing listens there.
const UNUSED_PORT: u16 = 10_900;

/// Whether this seed has access control enforced.
pub(crate) fn is_enforced(seed: u64) -> bool {
    match std::env::var(CHOICE).as_deref() {
        Ok("open") => false,
        Ok("enforced") => true,
        Ok(other) => panic!("{CHOICE}: expected open or enforced, not {other:?}"),
        // From a stream of its own, so that the other seeds take the same course as without it.
        Err(_) => Random::fork(seed, 13).percent(50),
    }
}

/// What the clients of this seed show.
pub(crate) fn proof(seed: u64) -> ClientProof {
    if is_enforced(seed) { ClientProof::Own } else { ClientProof::Nothing }
}

/// Creates the credentials, and has access control enforced.
pub(crate) async fn enforce(clients: Shared) -> Result<(), String> {
    operator(&clients).enforce(&[CLUSTER], SET_UP_WITHIN).await
}

/// Sets another mode for a while.
pub(crate) async fn relax(clients: Shared, mode: AccessMode, hold: Duration) {
    let mut operator = operator(&clients);
    while operator.set_mode(mode, MODE_PATIENCE).await.is_err() {}
    sleep(hold).await;
    while operator.set_mode(AccessMode::Enforced, MODE_PATIENCE).await.is_err() {}
}

fn operator(clients: &Shared) -> AccessOperator<Nic, impl Fn() -> Vec<String> + use<>> {
    let members = clients.members.clone();
    let replicas = move || members.all().into_iter().map(http_address).collect();
    AccessOperator::new(clients.nic.clone(), replicas, ADMIN_TOKEN)
}

/// Clients that show the wrong credentials.
pub(crate) fn intruders(seed: u64, clients: &Shared) -> Vec<Client> {
    let numbered = (FIRST_INTRUDER..).zip(ClientProof::OF_INTRUDERS);
    numbered.map(|(id, proof)| Client::intruder(id, proof, seed, clients)).collect()
}

/// A stock broker that signs with an unknown key, for so long.
pub(crate) async fn intrude_as_stock_broker(clients: Shared, lasts: Duration) {
    let key = BrokerKey { cluster: CLUSTER.into(), name: "intruder".into(), id: 0 };
    let Shared { members, nic, recorder, .. } = clients;
    let replicas = move || {
        let members = members.all().into_iter();
        members.map(|node| (node, remoting_address(node))).collect()
    };
    let _ = timeout(lasts, intrude(key, nic.address(UNUSED_PORT), replicas, recorder, nic)).await;
}
