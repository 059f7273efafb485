//! One stock controller of 5.5.0, of the default kind (DLedger).

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use super::artifacts::Version;
use super::java::{Memory, boot, stock_program};
use crate::support::process::Process;

/// Starts the controller at `peers[own]` with the store that it left in its directory `home`, and waits until it
/// listens. `more` are settings beside its defaults.
pub(crate) async fn start(
    peers: &[SocketAddr],
    own: usize,
    home: &Path,
    more: &[(&str, &str)],
) -> Process {
    let peers: Vec<_> = peers.iter().enumerate().map(|(id, at)| format!("n{id}-{at}")).collect();
    let mut config = vec![
        ("controllerDLegerGroup", "group".to_owned()),
        ("controllerDLegerPeers", peers.join(";")),
        ("controllerDLegerSelfId", format!("n{own}")),
        ("controllerStorePath", home.join("store").display().to_string()),
        ("mappedFileSize", "1048576".to_owned()),
    ];
    config.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
    let memory = Memory { heap_mib: 192, direct_mib: 128 };
    let main = "org.apache.rocketmq.controller.ControllerStartup";
    let command = stock_program(Version::Five, home, memory, main, &config).await;
    let log = home.join("controller.log");
    // The log of an earlier start has the awaited words already.
    let _ = fs::remove_file(&log);
    boot(&format!("stock controller n{own}"), command, &log).await
}
