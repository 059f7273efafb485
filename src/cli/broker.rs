//! `signpost broker`: an embedded broker.

use clap::Args;
use signpost_broker::BrokerConfig;
use signpost_client::{Client, Options as ClientOptions};

use super::cluster_access::ClusterAccess;
use super::service::ServiceProcess;
use super::tls::PortProtocol;
use crate::units;

/// Runs an embedded broker, which registers itself once and renews its lease
///
/// Messages are on disk when they are acknowledged (see --flush). Restart it with the same options. Exit codes:
/// 0 stopped as asked, 1 could not start, 3 cannot go on (another process took over this name and
/// id, or the log is damaged: its last log line says what to do), 64 wrong options.
#[derive(Debug, Args)]
pub(crate) struct BrokerArgs {
    #[command(flatten)]
    pub(crate) config: BrokerConfig,
    #[command(flatten)]
    pub(crate) access: ClusterAccess,
    /// What --listen serves [default: both if there is a certificate, else plain]
    #[arg(long, value_enum, value_name = "WHAT")]
    pub(crate) listen_tls: Option<PortProtocol>,
    #[command(flatten)]
    pub(crate) process: ServiceProcess,
}

impl BrokerArgs {
    /// `host:port` of each replica.
    pub(crate) fn replicas(&self) -> Result<Vec<String>, String> {
        // Without a scheme an address can be read before there is a certificate.
        let given = units::listed(&self.config.namesrv).into_iter();
        let given = given.map(|replica| replica.replacen("https://", "", 1));
        let client = Client::new(given, ClientOptions::default());
        client.map(|client| client.replicas()).map_err(|error| format!("namesrv: {error}"))
    }
}
