//! Stock name servers and controllers. Each has its own directory `home`, and `more` settings beside its defaults.

use std::net::SocketAddr;
use std::path::Path;

use super::Version;
use super::java::{ATTACHED, Memory, boot, java};
use crate::support::cluster::Pairs;
use crate::support::process::Process;

/// Starts a name server, and waits until it serves.
pub(crate) async fn name_server(
    version: Version,
    address: SocketAddr,
    home: &Path,
    more: Pairs<'_>,
) -> Process {
    let config = [("listenPort", &*address.port().to_string())];
    let command = java(version, home, Memory { heap_mib: 128, direct_mib: 64 }, ATTACHED).await;
    let main = "org.apache.rocketmq.namesrv.NamesrvStartup";
    boot(command, main, home, &[&config, more].concat()).await
}

/// Starts the controller at `peers[own]` with the store that it left, and waits until it listens. It is of 5.5.1, and of
/// the default kind (DLedger).
pub(crate) async fn controller(
    peers: &[SocketAddr],
    own: usize,
    home: &Path,
    more: Pairs<'_>,
) -> Process {
    let peers: Vec<_> = peers.iter().enumerate().map(|(id, at)| format!("n{id}-{at}")).collect();
    let config = [
        ("controllerDLegerGroup", "group"),
        ("controllerDLegerPeers", &peers.join(";")),
        ("controllerDLegerSelfId", &format!("n{own}")),
        ("controllerStorePath", &home.join("store").display().to_string()),
        ("mappedFileSize", "1048576"),
    ];
    let memory = Memory { heap_mib: 192, direct_mib: 128 };
    let command = java(Version::Five, home, memory, ATTACHED).await;
    let main = "org.apache.rocketmq.controller.ControllerStartup";
    boot(command, main, home, &[&config, more].concat()).await
}
