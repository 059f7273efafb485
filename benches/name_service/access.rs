//! What access control costs a replica for each route lookup (105 on 9876): TLS, and signatures that it must check. All
//! callers ask the same replica, which enforces access control.

use std::path::Path;
use std::process::Command;

use clap::Args;
use signpost_client::Client;
use signpost_client::types::{AccessRole, NewProof, PutCredential, SigningKey as NewKey};
use signpost_local::usage::cpu_time;
use signpost_remoting::SigningKey;
use signpost_testkit::report;
use signpost_tls::{ServerCheck, TlsClient, TlsFiles, TlsKeys};

use crate::cluster::{Cluster, SIGNPOST};
use crate::compare::{Lane, compare};
use crate::fixture::{BROKERS, TOPICS};
use crate::load::connect;
use crate::lookups::lookup;
use crate::{Result, fixture, frames};

/// The key with which lookups are signed.
const ACCESS_KEY: &str = "signpost-example";
const SECRET_KEY: &str = "not-a-real-secret";

#[derive(Debug, Args)]
pub(crate) struct AccessArgs {
    /// Seconds of each lane in each round: short, for a machine can be quicker for some seconds
    #[arg(long, default_value = "0.25")]
    seconds: f64,
    /// Interleaved rounds
    #[arg(long, default_value = "60")]
    rounds: usize,
    /// Connections of each lane, with one request at a time
    #[arg(long, default_value = "64")]
    connections: usize,
}

/// Lookups in plain text, over TLS, and signed.
pub(crate) async fn run(options: &AccessArgs) -> Result<()> {
    let AccessArgs { seconds, rounds, connections } = *options;
    report::title(&format!(
        "access: 105, local, {connections} connections, access control enforced; lookups/s"
    ));
    let authority = tempfile::tempdir()?;
    let keys = certify(authority.path())?;
    let dir = authority.path().join("replica-1").display().to_string();
    let cluster = Cluster::start(&[("remoting-reads", "local"), ("tls-dir", &dir)]).await?;
    let (leader, _) = cluster.leader().await?;
    fixture::register(cluster.http(leader), BROKERS, TOPICS).await?;
    add_reader(&cluster.enforce_access().await?).await?;

    let (address, pid) = (cluster.remoting(leader), cluster.pid(leader)?);
    let unsigned = frames::bytes_of(&lookup())?;
    let mut signed = lookup();
    SigningKey::new(ACCESS_KEY, SECRET_KEY).sign(&mut signed);
    let signed = frames::bytes_of(&signed)?;
    let tls = TlsClient::new(keys, ServerCheck::Host);
    let encrypted = || async {
        let stream = connect(address).await?;
        tls.connect(stream, &address.to_string()).await
    };
    let cpu = || Ok(cpu_time(pid)?);
    let lanes = vec![
        Lane::new("plain", frames::callers(address, &unsigned, connections, 1).await?, cpu),
        Lane::new("TLS", frames::callers_over(encrypted, &unsigned, connections, 1).await?, cpu),
        Lane::new("signed", frames::callers(address, &signed, connections, 1).await?, cpu),
    ];
    let cpu_us = compare(rounds, seconds, lanes).await?.cpu_us;
    report::at_most("CPU for each lookup, TLS ÷ plain", cpu_us.ratio(1, 0), 1.3);
    report::at_most("CPU for each lookup, signed − plain, µs", cpu_us.difference(2, 0), 3.0);
    Ok(())
}

/// Makes an authority, and one certificate that all replicas share. Returns what a client needs to trust them.
fn certify(dir: &Path) -> Result<TlsKeys> {
    let authority = dir.display().to_string();
    for words in [
        &["init", &authority][..],
        &["replica", "1", "--host", "127.0.0.1", "--authority", &authority],
    ] {
        let output = Command::new(&*SIGNPOST).arg("certs").args(words).output()?;
        if !output.status.success() {
            return Err(String::from_utf8_lossy(&output.stderr).into());
        }
    }
    let authority = Some(dir.join("ca.crt"));
    Ok(TlsKeys::load(TlsFiles { authority, ..TlsFiles::default() })?)
}

/// Adds a reader with the signing key.
async fn add_reader(admin: &Client) -> Result<()> {
    let reader = PutCredential { role: AccessRole::Reader, brokers: Vec::new() };
    admin.put_credential("reader", &reader).await?;
    let key = NewKey { access_key: ACCESS_KEY.to_owned(), secret_key: SECRET_KEY.into() };
    admin.add_proof("reader", &NewProof::SigningKey(key)).await?;
    Ok(())
}
