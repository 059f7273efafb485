//! What a service says in its log, and to systemd, when it is ready.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use sd_notify::NotifyState;
use signpost_client::{Client, Options as ClientOptions};
use signpost_namesrv::service::NameService;
use tokio::task::spawn_blocking;

use crate::probe::from_this_machine;

/// How often a starting replica checks whether it is ready.
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// Polls `/readyz` as a load balancer would, and then reports once that the replica is ready. Health checks are answered
/// in plain text and without a credential, whatever else the port asks for.
///
/// `is_reachable` means that other machines can reach this replica's ports. Then it also warns if access control
/// is off.
pub(super) async fn tell_when_ready(
    service: Arc<NameService>,
    http_addr: SocketAddr,
    is_reachable: bool,
) {
    let own = from_this_machine(&http_addr.to_string());
    let Ok(client) = Client::new([own], ClientOptions::default()) else { return };
    let (mut told, mut is_started) = (String::new(), false);
    loop {
        // This is checked before `/readyz` is asked, so that the reasons already say what the replica waits for.
        let ends_start = !is_started && waits_for_operator(&service);
        let reasons = match client.ready(false).await {
            Ok(probe) if probe.value.ok => break,
            Ok(probe) => probe.value.reasons.join("; "),
            Err(error) => error.to_string(),
        };
        if ends_start || reasons != told {
            tell_systemd(&format!("not ready: {reasons}"), ends_start).await;
        }
        (told, is_started) = (reasons, is_started || ends_start);
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
    tracing::info!("ready");
    if is_reachable && service.is_open() {
        tracing::warn!(
            "access control is off: whoever reaches this replica may change routes and register brokers, as with \
             RocketMQ's own name server; to change that, run `signpost cluster finish-upgrade`, `signpost access add`, \
             `signpost access mode observe`, and then `mode enforced` (docs/SECURITY.md)"
        );
    }
    tell_systemd("ready", true).await;
}

/// Whether the replica cannot get ready by itself: it is empty and waits for other replicas to be started or for
/// `signpost cluster add`, or it was removed. Its start counts as over then. Otherwise whoever starts three machines one
/// after the other would wait at the first one for ever.
fn waits_for_operator(service: &NameService) -> bool {
    let status = service.status();
    status.removed || (!status.initialized && status.waiting_for.is_some())
}

/// Tells systemd the text that `systemctl status` shows (`Type=notify`). With `is_started` the start is over, so that
/// `systemctl start` returns. Without `NOTIFY_SOCKET` nothing is sent.
pub(super) async fn tell_systemd(status: &str, is_started: bool) {
    // The text may quote other replicas, and each line of a message is an assignment of its own.
    let status = status.replace(char::is_control, " ");
    // Sending blocks while the receiver's queue is full.
    let sent = spawn_blocking(move || match is_started {
        true => sd_notify::notify(&[NotifyState::Status(&status), NotifyState::Ready]),
        false => sd_notify::notify(&[NotifyState::Status(&status)]),
    });
    if let Ok(Err(error)) = sent.await {
        tracing::warn!(%error, "systemd cannot be told how the start goes: check NOTIFY_SOCKET");
    }
}
