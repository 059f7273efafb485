//! Says in good time that certificates end, or that they are not valid yet. Outside its dates a certificate is refused.

use std::time::{Duration, SystemTime};

use chrono::{DateTime, Utc};
use signpost_tls::TlsKeys;

use crate::units::utc_time;

/// How long before the end this is said.
const NOTICE: Duration = Duration::from_secs(30 * 24 * 3600);

/// How often the end is looked at. New files are read about as often.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// Reports a certificate of `owner` that ends soon or is not valid yet, in the log and to `tell`, for as long as the
/// future is polled. When the problem is gone, `tell` gets `None`.
pub(super) async fn tell_before_the_end(
    keys: TlsKeys,
    owner: String,
    tell: impl Fn(Option<String>),
) {
    let mut told = None;
    loop {
        let now = SystemTime::now();
        let problem =
            too_early(&owner, keys.begins(), now).or_else(|| problem(&owner, keys.ends(), now));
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

/// What is wrong with certificates of which the first one ends at this time.
fn problem(owner: &str, ends: Option<SystemTime>, now: SystemTime) -> Option<String> {
    let ends = ends.filter(|ends| *ends <= now + NOTICE)?;
    let day = DateTime::<Utc>::from(ends).date_naive();
    let verb = if ends <= now { "has ended" } else { "ends" };
    let what = format!("a certificate of {owner} or of its authority {verb} on {day}");
    Some(format!(
        "{what}: replace the files by new ones (`signpost certs`), which are read without a restart"
    ))
}

/// What is wrong with certificates of which the last one begins at this time.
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

    use signpost_tls::TlsFiles;
    use signpost_tls::issue::Authority;

    use super::*;

    #[test]
    fn the_end_is_told_thirty_days_before() {
        let end = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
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
        let begins = SystemTime::UNIX_EPOCH + Duration::from_secs(1_800_000_000);
        let told = |now| too_early("replica 2", Some(begins), now);
        let early = told(begins - Duration::from_secs(1)).expect("a notice");
        assert!(
            early.contains("not valid before 2027-01-15") && early.contains("08:00"),
            "{early}"
        );
        assert_eq!(told(begins), None);
    }

    #[tokio::test(start_paused = true)]
    async fn it_is_told_until_new_certificates_are_read() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |lifetime: Duration| {
            let (_, ca) = Authority::create("test", lifetime).expect("an authority");
            std::fs::write(dir.path().join("ca.crt"), ca.certificate).expect("written");
        };
        write(NOTICE / 2);
        let authority = Some(dir.path().join("ca.crt"));
        let keys = TlsKeys::load(TlsFiles { authority, ..TlsFiles::default() }).expect("read");
        let told = RefCell::new(Vec::new());
        let tell = |problem: Option<String>| told.borrow_mut().push(problem.is_some());
        let telling = tell_before_the_end(keys.clone(), "this broker".to_owned(), tell);
        let looks = async {
            tokio::time::sleep(3 * LOOK_INTERVAL).await;
            write(2 * NOTICE);
            assert!(keys.reload().expect("read"), "they have changed");
            tokio::time::sleep(3 * LOOK_INTERVAL).await;
        };
        tokio::select! {
            () = telling => {}
            () = looks => {}
        }
        assert_eq!(told.take(), [true, false], "once each");
    }
}
