//! One stock name server.

use std::net::SocketAddr;
use std::path::Path;

use super::artifacts::Version;
use super::java::{Memory, boot, stock_program};
use crate::support::process::Process;

/// Starts a stock name server with its own directory `home`, and waits until it serves. `more` are settings
/// beside its defaults.
pub(crate) async fn start(
    version: Version,
    address: SocketAddr,
    home: &Path,
    more: &[(&str, &str)],
) -> Process {
    let mut config = vec![("listenPort", address.port().to_string())];
    config.extend(more.iter().map(|(name, value)| (*name, (*value).to_owned())));
    let memory = Memory { heap_mib: 128, direct_mib: 64 };
    let main = "org.apache.rocketmq.namesrv.NamesrvStartup";
    let command = stock_program(version, home, memory, main, &config).await;
    boot("stock name server", command, &home.join("namesrv.log")).await
}
