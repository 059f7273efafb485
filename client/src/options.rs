//! The options of a [`Client`](crate::Client).

use std::time::Duration;

use smart_default::SmartDefault;

use crate::types::Secret;

/// Longer timeouts and intervals count as this one, a year. So `Duration::MAX` can stand for "no limit".
pub const DURATION_MAX: Duration = Duration::from_hours(365 * 24);

/// Deadlines and limits of a client.
#[derive(Debug, Clone, SmartDefault)]
pub struct Options {
    /// The time limit of a call with all its attempts.
    #[default(Duration::from_secs(3))]
    pub call_timeout: Duration,
    /// The time limit of one attempt at one replica. For a read it doubles each time that no replica has answered.
    #[default(Duration::from_secs(1))]
    pub attempt_timeout: Duration,
    /// How long an attempt waits for a new connection. One that is made later serves the next attempt.
    #[default(Duration::from_millis(500))]
    pub connect_timeout: Duration,
    /// A read without an answer after this time is also sent to another replica.
    #[default(Duration::from_millis(150))]
    pub hedge_after: Duration,
    /// A connection that was idle for longer is not used again. The replica may be closing it, and a write that is lost in
    /// this way has an unknown outcome.
    #[default(Duration::from_secs(15))]
    pub max_idle: Duration,
    /// Idle connections kept for each replica.
    #[default(16)]
    pub max_idle_connections: usize,
    /// Largest answer that is read.
    #[default(64 << 20)]
    pub max_answer_bytes: usize,
    /// The token for calls that need an administrator, such as backups and changes of members. Other calls do not carry it:
    /// [`Client::set_token`](crate::Client::set_token) is for a token of every call.
    pub admin_token: Option<Secret>,
    /// Seed of all jitter. `None` means a random one.
    pub seed: Option<u64>,
}

/// Why a client could not be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum OptionsError {
    /// The list of replicas is empty.
    #[error("no replica given: name at least one, as http://host:port")]
    NoReplica,
    /// A replica is not `http://host:port` or `https://host:port`, or does not fit the client's connections.
    #[error("{given:?} is no address of a name replica: {problem}")]
    BadReplica {
        /// The address as the caller gave it.
        given: String,
        /// What is wrong with it.
        problem: &'static str,
    },
}

/// Whether an address can be reached by connections of this kind. One without `http://` or `https://` always can.
pub(crate) fn check_scheme(given: &str, is_encrypted: bool) -> Result<(), OptionsError> {
    let scheme = given.trim().split_once("://").map(|(scheme, _)| scheme.to_ascii_lowercase());
    let problem = match (scheme.as_deref(), is_encrypted) {
        (Some("https"), false) => {
            "https needs to know whose certificates to trust: connect with a `TlsDialer`"
        }
        (Some("http"), true) => {
            "all connections are encrypted: put https:// or nothing before the host"
        }
        _ => return Ok(()),
    };
    Err(OptionsError::BadReplica { given: given.to_owned(), problem })
}

/// `http://host:port[/]`, `https://host:port[/]` or `host:port` → `host:port`.
pub(crate) fn parse_replica(given: &str) -> Result<String, OptionsError> {
    let bad = |problem| OptionsError::BadReplica { given: given.to_owned(), problem };
    let text = given.trim();
    if text.contains([',', ';']) {
        return Err(bad("this is a list; give each address by itself"));
    }
    let (scheme, text) = text.split_once("://").unwrap_or(("http", text));
    if !scheme.eq_ignore_ascii_case("http") && !scheme.eq_ignore_ascii_case("https") {
        return Err(bad("put http://, https:// or nothing before the host"));
    }
    let text = text.trim_end_matches('/');
    if text.contains(['/', '?', '#']) {
        return Err(bad("expected host:port without a path: the client adds that"));
    }
    let no_port = "expected host:port; the HTTP API is on port 8876 unless told otherwise";
    let with_port = text.rsplit_once(':').filter(|(_, port)| !port.is_empty());
    let (host, port) = with_port.ok_or_else(|| bad(no_port))?;
    // `parse` would also accept a sign.
    if !port.bytes().all(|byte| byte.is_ascii_digit()) || port.parse::<u16>().is_err() {
        return Err(bad("the port must be a number from 0 to 65535"));
    }
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    let bracketed = host.strip_circumfix('[', ']');
    let sound = match bracketed {
        Some(v6) => v6.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(plain),
    };
    if !sound {
        return Err(bad("the host must be a name, an IPv4 address or [an IPv6 address]"));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replicas_are_read_in_every_sound_form() {
        for (given, read) in [
            ("http://127.0.0.1:8876", "127.0.0.1:8876"),
            (" http://name-1.svc:8876/ ", "name-1.svc:8876"),
            ("[::1]:8876", "[::1]:8876"),
            ("host_a:1", "host_a:1"),
            ("HTTP://Host:1//", "Host:1"),
            ("https://host:8876", "host:8876"),
        ] {
            assert_eq!(parse_replica(given).as_deref(), Ok(read), "{given}");
        }
    }

    #[test]
    fn what_is_wrong_with_an_address_is_said() {
        for (given, said) in [
            ("a:1;b:1", "a list"),
            ("host", "port 8876"),
            ("http://host:", "port 8876"),
            ("tcp://h:1", "put http://"),
            ("http://h:1/v1", "without a path"),
            ("h:+80", "must be a number"),
            ("h h:1", "host must be"),
            ("h:70000", "must be a number"),
            (":1", "host must be"),
            ("[zz]:1", "host must be"),
            ("::1:1", "host must be"),
            ("user@h:1", "host must be"),
        ] {
            let error = parse_replica(given).expect_err(given).to_string();
            assert!(error.contains(said) && error.contains(given), "{error}");
        }
    }

    #[test]
    fn a_scheme_must_fit_the_connections() {
        for (given, is_encrypted) in
            [("http://h:1", false), ("h:1", false), ("h:1", true), (" HTTPS://h:1", true)]
        {
            assert_eq!(check_scheme(given, is_encrypted), Ok(()), "{given}");
        }
        let wrong = [("Https://h:1", false, "TlsDialer"), ("http://h:1", true, "put https://")];
        for (given, is_encrypted, said) in wrong {
            let error = check_scheme(given, is_encrypted).expect_err(given).to_string();
            assert!(error.contains(said) && error.contains(given), "{error}");
        }
    }
}
