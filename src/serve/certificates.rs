//! Warns of certificates that are refused or soon will be, and of a secrets key that was replaced. Open connections and
//! the loaded key stay, so nothing else shows it in time.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chrono::{DateTime, Utc};
use signpost_namesrv::service::NameService;
use signpost_raft::blocking::run_blocking;
use signpost_tls::{PortSecurity, TlsKeys};

use crate::units::{host_of, is_every_address, utc_time};

/// The warning begins this long before a certificate expires.
const NOTICE: Duration = Duration::from_hours(30 * 24);

/// How often the certificates are checked. Changed files are reloaded about as often.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// Reports a certificate of `owner` that expires soon, is not valid yet or cannot be reloaded, in the log and to `tell`,
/// for as long as the future is polled. When the problem is gone, `tell` gets `None`. With `is_for_peers`, other replicas
/// must accept the certificate too.
pub(super) async fn watch(
    keys: TlsKeys,
    is_for_peers: bool,
    owner: String,
    tell: impl Fn(Option<String>),
) {
    let mut told = None;
    loop {
        let now = SystemTime::now();
        let unusable = |why| {
            format!(
                "{owner} cannot use its changed certificates, and would not work after a restart: {why}"
            )
        };
        let problem = (keys.reload_problem().map(unusable))
            .or_else(|| too_early(&owner, keys.begins(), now))
            .or_else(|| refused_by_peers(&owner, &keys).filter(|_| is_for_peers))
            .or_else(|| problem(&owner, keys.ends(), now));
        if problem != told {
            if let Some(problem) = &problem {
                tracing::warn!("{problem}");
            }
            tell(problem.clone());
            told = problem;
        }
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// Logs the warning of [`wrong_host`], once for each time that it becomes true.
pub(super) async fn watch_host(port: PortSecurity, advertised: String) {
    let mut was_wrong = false;
    loop {
        let warning = wrong_host(&port, &advertised);
        if let Some(warning) = warning.as_ref().filter(|_| !was_wrong) {
            tracing::warn!("{warning}");
        }
        was_wrong = warning.is_some();
        tokio::time::sleep(LOOK_INTERVAL).await;
    }
}

/// A warning if the certificate of a port is not for the host that clients are told. It is no alarm, because clients may
/// use other names only, or may not check the host.
pub(super) fn wrong_host(port: &PortSecurity, advertised: &str) -> Option<String> {
    let host = host_of(advertised);
    (!is_every_address(host) && !port.keys()?.is_for_host(host)).then(|| {
        format!(
            "the certificate is not for the advertised host {host}, so clients that check it refuse it: make another \
             one with `signpost certs`, and add `--host {host}`"
        )
    })
}

/// Checks the file of the replica's secrets key, for as long as the future is polled.
pub(super) async fn watch_secrets_key(service: Arc<NameService>) {
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        run_blocking(|| service.check_secrets_key_file());
    }
}

/// Why other replicas refuse the certificate of this one, and what to do.
pub(super) fn refused_by_peers(owner: &str, keys: &TlsKeys) -> Option<String> {
    let advice =
        "give it the files that `signpost certs replica` makes with the cluster's authority";
    let why = keys.replica_problem()?;
    Some(format!("replicas refuse the certificate of {owner}, because {why}: {advice}"))
}

/// A warning if a certificate of `owner` is not valid now.
pub(crate) fn out_of_date(owner: &str, keys: &TlsKeys) -> Option<String> {
    let now = SystemTime::now();
    too_early(owner, keys.begins(), now)
        .or_else(|| problem(owner, keys.ends().filter(|ends| *ends <= now), now))
}

/// A warning if a certificate expires within `NOTICE`, or has expired. `ends` is the earliest expiry.
fn problem(owner: &str, ends: Option<SystemTime>, now: SystemTime) -> Option<String> {
    let ends = ends.filter(|ends| *ends <= now + NOTICE)?;
    let day = DateTime::<Utc>::from(ends).date_naive();
    let verb = if ends <= now { "has ended" } else { "ends" };
    let what = format!("a certificate of {owner} or of its authority {verb} on {day}");
    Some(format!(
        "{what}: replace the files by new ones (`signpost certs`), which are read without a restart"
    ))
}

/// A warning if a certificate is not valid yet. `begins` is the latest start of validity.
fn too_early(owner: &str, begins: Option<SystemTime>, now: SystemTime) -> Option<String> {
    let begins = begins.filter(|begins| *begins > now)?;
    let begins = utc_time(DateTime::<Utc>::from(begins).timestamp_millis());
    Some(format!(
        "a certificate of {owner} or of its authority is not valid before {begins}: check the clocks of this machine \
         and of the one that has issued it"
    ))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use signpost_testkit::certificates::TestAuthority;
    use signpost_tls::issue::Authority;

    use super::*;

    #[test]
    fn the_end_is_told_thirty_days_before() {
        let end = SystemTime::UNIX_EPOCH + Duration::from_hours(500000);
        let owner = "replica 2";
        let told = |before: Duration| problem(owner, Some(end), end - before);
        assert_eq!(told(NOTICE + Duration::from_secs(1)), None);
        let soon = told(NOTICE).expect("a notice");
        assert!(soon.contains("replica 2") && soon.contains("ends on 2027-01-15"), "{soon}");
        let ended = told(Duration::ZERO).expect("a notice");
        assert!(ended.contains("has ended on 2027-01-15"), "{ended}");
        assert_eq!(problem(owner, None, end), None, "there are no certificates");
    }

    #[test]
    fn a_certificate_that_is_not_valid_yet_is_told_with_its_time() {
        let begins = SystemTime::UNIX_EPOCH + Duration::from_hours(500000);
        let told = |now| too_early("replica 2", Some(begins), now);
        let early = told(begins - Duration::from_secs(1)).expect("a notice");
        signpost_testkit::assert_contains(&early, &["not valid before 2027-01-15", "08:00"]);
        assert_eq!(told(begins), None);
    }

    #[test]
    fn a_certificate_must_be_for_the_advertised_host() {
        let keys = TestAuthority::new().keys(&["one.example", "*.pods.example", "::1"]);
        let port = PortSecurity::Both(keys);
        for fitting in
            ["ONE.example:1", "one.example.:1", "a.pods.example:1", "[::1]:1", "0.0.0.0:1"]
        {
            assert_eq!(wrong_host(&port, fitting), None, "{fitting}");
        }
        for other in ["two.example", "127.0.0.1"] {
            let warning = wrong_host(&port, &format!("{other}:1")).expect("a warning");
            assert!(warning.contains(&format!("--host {other}")), "{warning}");
            assert_eq!(wrong_host(&PortSecurity::Plain, other), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_ending_or_wrong_certificate_is_reported_until_it_is_replaced() {
        let (authority, ca) = Authority::create("test", 3 * NOTICE).expect("an authority");
        let (authority, now) = (TestAuthority::of(authority, &ca.certificate), SystemTime::now());
        let keys = authority.keys(&["1.replica.signpost"]);
        let told = RefCell::new(Vec::new());
        let tell = |problem: Option<String>| told.borrow_mut().push(problem.is_some());
        let telling = watch(keys.clone(), true, "replica 1".to_owned(), tell);
        let looks = async {
            for name in ["1.replica.signpost", "a.broker.signpost", "1.replica.signpost"] {
                tokio::time::sleep(3 * LOOK_INTERVAL).await;
                authority.keys_for(&[name], now - NOTICE..now + 2 * NOTICE);
                keys.reload().expect("read");
            }
            tokio::time::sleep(3 * LOOK_INTERVAL).await;
            std::fs::write(authority.dir.path().join("tls.key"), "").expect("written");
            tokio::time::sleep(4 * LOOK_INTERVAL).await;
        };
        tokio::select! {
            () = keys.clone().keep_fresh() => {}
            () = telling => {}
            () = looks => {}
        }
        assert_eq!(told.take(), [true, false, true, false, true], "once each");
    }
}
