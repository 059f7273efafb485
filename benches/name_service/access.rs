//! What access control costs a replica for each route lookup (105 on 9876): TLS, and signatures that it must check. All
//! callers ask the same replica, which enforces access control.

use clap::Args;
use signpost_client::Client;
use signpost_client::types::{AccessRole, NewProof, PutCredential, SigningKey as NewKey};
use signpost_remoting::SigningKey;
use signpost_testkit::report;

use crate::load::{Lane, compare, connect};
use crate::lookups::lookup;
use crate::support::security::Certificates;
use crate::{Result, cluster, frames};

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
    let certificates = Certificates::create().await;
    // All replicas share one certificate.
    let dir = certificates.dir("replica 1").display().to_string();
    let cluster = cluster::start(&[("remoting-reads", "local"), ("tls-dir", &dir)]).await;
    let (leader, _) = cluster.fill().await?;
    cluster.finish_upgrade().await;
    cluster.enforce_for_benchmarks().await;
    add_reader(&cluster.admin(leader)).await?;

    let (address, pid) = (cluster.remoting(leader), &[cluster.pid(leader)]);
    let unsigned = frames::bytes_of(&lookup())?;
    let mut signed = lookup();
    SigningKey::new(ACCESS_KEY, SECRET_KEY).sign(&mut signed);
    let signed = frames::bytes_of(&signed)?;
    let tls = certificates.anonymous();
    let encrypted = async || tls.connect(connect(address).await?, &address.to_string()).await;
    let lanes = vec![
        Lane::new("plain", frames::callers(address, &unsigned, connections, 1).await?, pid),
        Lane::new("TLS", frames::callers_over(encrypted, &unsigned, connections, 1).await?, pid),
        Lane::new("signed", frames::callers(address, &signed, connections, 1).await?, pid),
    ];
    let cpu_us = compare(rounds, seconds, lanes).await?.cpu_us;
    report::at_most("CPU for each lookup, TLS ÷ plain", cpu_us.ratio(1, 0), 1.3);
    report::at_most("CPU for each lookup, signed − plain, µs", cpu_us.difference(2, 0), 3.0);
    Ok(())
}

/// Adds a reader with the signing key.
async fn add_reader(admin: &Client) -> Result<()> {
    let reader = PutCredential { role: AccessRole::Reader, brokers: Vec::new() };
    admin.put_credential("reader", &reader).await?;
    let key = NewKey { access_key: ACCESS_KEY.to_owned(), secret_key: SECRET_KEY.into() };
    admin.add_proof("reader", &NewProof::SigningKey(key)).await?;
    Ok(())
}
