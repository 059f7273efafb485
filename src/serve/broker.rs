//! Runs an embedded broker until it is asked to stop or cannot go on.

use std::net::SocketAddr;
use std::sync::Arc;

use signpost_broker::store::StoreError;
use signpost_broker::{Broker, BrokerConfig, Exit, StartError};
use signpost_client::{Client, Dial, Options as ClientOptions};
use signpost_tls::{PortSecurity, TlsKeys};
use tokio::task::JoinSet;

use super::own_host::own_host;
use super::{certificates, open_files, systemd, upkeep};
use crate::cli::broker::BrokerArgs;
use crate::cli::cluster_access::dialer;
use crate::cli::tls::PortProtocol;
use crate::failure::{Failure, OK};
use crate::pid_file::PidFile;
use crate::probe::Prober;
use crate::stop;
use crate::units::{host_of, is_every_address, listed, port_of};

/// What connects a broker to others.
struct Connections {
    names: Client,
    /// Connects to single replicas as `names` does.
    dialer: Arc<dyn Dial>,
    /// What the port for clients speaks.
    security: PortSecurity,
}

pub(crate) async fn run(options: &BrokerArgs) -> Result<u8, Failure> {
    let config = config(options).await?;
    let mut background = JoinSet::new();
    let Connections { names, dialer, security } = connect(options, &mut background)?;
    let stop = stop::on_signals_or_stdin(options.process.exit_on_stdin_close)?;
    let _pid_file = options.process.pid_file.as_deref().map(PidFile::take).transpose()?;
    let [connections_max] =
        open_files::provide_for([("--connections-max", config.connections_max)]);
    let config = BrokerConfig { connections_max, ..config };
    let replicas = config.namesrv.clone();
    tokio::spawn(async move {
        for wrong in Prober::new(dialer, None).wrong_ports(&replicas, true).await {
            tracing::warn!("namesrv: {wrong}");
        }
    });
    let started = Broker::start_with(config, names, security).await;
    let mut broker = started.map_err(|error| match error {
        StartError::Config(_) | StartError::Namesrv(_) => Failure::usage(error),
        StartError::Store(StoreError::Damaged { .. }) => Failure::cannot_go_on(error),
        error => Failure::failed(error),
    })?;
    // It serves clients that know it even while the name cluster is down, so its start does not wait for that.
    let serving = format!("serving on {}", broker.addr());
    tokio::spawn(async move { systemd::tell_started(&serving).await });
    let exit = tokio::select! {
        exit = broker.ended() => exit,
        () = stop.cancelled() => broker.shutdown().await,
        () = upkeep::panicked(&mut background) => {
            broker.shutdown().await;
            return Err(Failure::failed("a part of this broker has panicked; start it again"));
        }
    };
    match exit {
        Exit::Stopped { .. } => {
            tracing::info!("{exit}");
            Ok(OK)
        }
        Exit::Superseded => Err(Failure::cannot_go_on(exit)),
        // A restart finds out what is stored, and says so if it is damaged.
        Exit::Failed(_) => Err(Failure::failed(exit)),
    }
}

/// Reads certificates and token. Tasks in `background` read them again when their files change.
fn connect(options: &BrokerArgs, background: &mut JoinSet<()>) -> Result<Connections, Failure> {
    let (access, replicas) = (&options.access, listed(&options.config.namesrv));
    let (keys, security) = keys_and_port(options).map_err(Failure::usage)?;
    if let Some(keys) = keys.clone() {
        background.spawn(keys.clone().keep_fresh());
        // The log says it. A broker has no alarms.
        let tell = |_problem| ();
        background.spawn(certificates::tell_before_the_end(keys, "this broker".to_owned(), tell));
    }
    let dialer = dialer(keys, &replicas).map_err(Failure::usage)?;
    let names = Client::with_dialer(&replicas, ClientOptions::default(), Arc::clone(&dialer));
    let names = names.map_err(Failure::usage)?;
    names.set_token(access.token().map_err(Failure::usage)?);
    background.spawn(access.clone().keep_token_fresh(names.clone()));
    Ok(Connections { names, dialer, security })
}

/// Certificate, key and trusted authority, and what the port for clients speaks.
fn keys_and_port(options: &BrokerArgs) -> Result<(Option<TlsKeys>, PortSecurity), String> {
    let keys = options.access.tls.load()?;
    let port = PortProtocol::choose("listen-tls", options.listen_tls, keys.as_ref())?;
    Ok((keys, port))
}

/// What a broker is started with.
pub(crate) async fn config(options: &BrokerArgs) -> Result<BrokerConfig, Failure> {
    let namesrv = options.replicas().map_err(Failure::usage)?;
    let (keys, _port) = keys_and_port(options).map_err(Failure::usage)?;
    dialer(keys, &listed(&options.config.namesrv)).map_err(Failure::usage)?;
    options.access.token().map_err(Failure::usage)?;
    let BrokerConfig { listen, advertise, .. } = &options.config;
    let advertise = match advertise {
        Some(address) => address.clone(),
        None if is_every_address(host_of(listen)) => {
            let own = own_host(&namesrv).await.ok_or_else(|| {
                // After a boot, names may be resolved a little later.
                Failure::failed(
                    "advertise: expected HOST:PORT, for no name replica's host can be resolved to see \
                     which address of this machine it is reached from",
                )
            })?;
            SocketAddr::new(own, port_of(listen).parse().unwrap_or(0)).to_string()
        }
        None => listen.clone(),
    };
    let config = BrokerConfig { namesrv, advertise: Some(advertise), ..options.config.clone() };
    config.check().map_err(Failure::usage)?;
    Ok(config)
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;
    use crate::cli::fixtures::parse;

    fn options(more: &str) -> BrokerArgs {
        parse(&format!("--name a --data-dir d {more}"))
    }

    #[tokio::test]
    async fn clients_are_told_an_address_that_they_can_reach() {
        // Each address is this test's own as long as its socket is there.
        let sockets = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").expect("a port"));
        let replicas =
            sockets.each_ref().map(|socket| socket.local_addr().expect("an address").to_string());
        for (more, advertised) in [
            ("", "127.0.0.1:10911"),
            ("--listen [::]:10912", "127.0.0.1:10912"),
            ("--listen 10.0.0.7:10911", "10.0.0.7:10911"),
            ("--advertise a.example:1", "a.example:1"),
        ] {
            let line = format!("--namesrv http://{} {more}", replicas.join(";"));
            let config = config(&options(&line)).await.expect(more);
            assert_eq!(config.advertise.as_deref(), Some(advertised), "{more}");
            assert_eq!(config.namesrv, replicas);
        }
    }

    #[tokio::test]
    async fn what_does_not_fit_together_is_refused_before_the_start() {
        for (more, named) in [
            ("--id 1", "`id` "),
            ("--listen-tls tls", "listen-tls: "),
            ("--token-file /does/not/exist", "token-file: "),
        ] {
            let line = format!("--namesrv 127.0.0.1:1 {more}");
            let refused = config(&options(&line)).await.expect_err(more);
            assert!(refused.message.starts_with(named), "{refused}");
        }
    }
}
