//! `signpost health`: a health check for machines and containers that have no HTTP client.

use std::time::Duration;

use clap::{Args, ValueEnum};
use signpost_client::types::Probe;
use signpost_local::http::{Caller, Request};
use signpost_options::{parse_duration, parse_host_port};

use crate::failure::{FAILED, Failure, OK};
use crate::output::{self, Format};
use crate::probe::from_this_machine;
use crate::serve::namesrv::HTTP_PORT;

/// Asks the replica on this machine whether it is healthy
///
/// It finds the replica's port as `signpost namesrv` does: in --http-addr, in SIGNPOST_HTTP_ADDR, or in
/// the replica's --config file. It needs no certificate and no token, even if the port serves only TLS.
/// Exit codes: 0 healthy, 1 not healthy or no answer, 64 wrong options.
#[derive(Debug, Args)]
pub(crate) struct HealthArgs {
    /// What to ask
    #[arg(value_enum, default_value = "ready")]
    check: HealthCheck,
    /// Where the replica serves HTTP; 0.0.0.0 and [::] mean this machine
    #[arg(long, value_name = "HOST:PORT", default_value = format!("0.0.0.0:{HTTP_PORT}"),
          value_parser = parse_host_port)]
    pub(crate) http_addr: String,
    /// How long the replica may take to answer
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    timeout: Duration,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum HealthCheck {
    /// The process answers (/livez)
    Live,
    /// It has data and may be sent requests (/readyz)
    Ready,
    /// It is ready, and it reaches a quorum now (/readyz?quorum)
    Quorum,
}

/// Asks once, and shows the answer with its reasons.
pub(crate) async fn run(options: &HealthArgs, format: Format) -> Result<u8, Failure> {
    let (path, healthy) = match options.check {
        HealthCheck::Live => ("/livez", "live"),
        HealthCheck::Ready => ("/readyz", "ready"),
        HealthCheck::Quorum => ("/readyz?quorum", "ready with a quorum"),
    };
    let probe = ask(&from_this_machine(&options.http_addr), path, options.timeout).await;
    let probe = probe.unwrap_or_else(|why| Probe { ok: false, reasons: vec![why] });
    let mut text = format!("{}{healthy}\n", if probe.ok { "" } else { "not " });
    for reason in &probe.reasons {
        text.push_str(&format!("  {}\n", reason.replace(char::is_control, " ")));
    }
    output::answer(format, &probe, || text)?;
    Ok(if probe.ok { OK } else { FAILED })
}

/// Replicas answer health checks in plain text, whatever else their port asks for.
async fn ask(replica: &str, path: &str, within: Duration) -> Result<Probe, String> {
    // The replica is told the deadline, so that it names a missing quorum before the time is over.
    let reply = Caller::default().ask(replica, &Request::get(path), within).await;
    let answer = reply.answer().map_err(|why| format!("{replica} does not answer: {why}"))?;
    serde_json::from_slice(&answer.body).map_err(|_| {
        format!(
            "{replica} answers with status {}, but not as a replica's HTTP port does: check --http-addr",
            answer.status
        )
    })
}
