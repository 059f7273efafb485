//! What logs may say.

/// The lines of a log that must not be there: warnings, errors and panics, except those with a fragment that
/// is `allowed`.
pub(crate) fn unexpected(log: &str, allowed: &[&str]) -> Vec<String> {
    let is_bad =
        |line: &&str| [" WARN ", " ERROR ", "panicked at"].iter().any(|it| line.contains(it));
    let is_allowed = |line: &str| allowed.iter().any(|fragment| line.contains(fragment));
    log.lines().filter(is_bad).filter(|line| !is_allowed(line)).map(str::to_owned).collect()
}

#[test]
fn unexpected_lines_are_found() {
    let log = "t  INFO a: fine\nt  WARN b: odd\nt ERROR c: bad\nthread 'x' panicked at y\n";
    assert_eq!(unexpected(log, &[]).len(), 3);
    assert_eq!(unexpected(log, &["b: odd", "c: "]), ["thread 'x' panicked at y"]);
}
