//! What some tests need beyond Rust and a C linker: tools, privileges, and time. If one is missing, the output says
//! which tests were skipped and why. If `CI` is set, a missing tool is a failure, so that a
//! suite never vanishes unnoticed. [`Need`] names the exceptions.

use std::io::Write as _;
use std::process::{Command, Stdio};

/// Set by `cargo long-tests` (`.cargo/config.toml`).
const LONG: &str = "SIGNPOST_LONG_TESTS";

/// Names the `signpost` program of the former release.
const FORMER_PROGRAM: &str = "SIGNPOST_FORMER_PROGRAM";

/// What the suites that run stock RocketMQ need.
pub const STOCK: &[Need] = &[Need::Minutes, Need::Java];

/// What a test may need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Need {
    /// Minutes of run time. `cargo test` skips such tests, and `cargo long-tests` runs them.
    Minutes,
    /// strace, and the right to trace a child.
    Strace,
    /// A JDK and Maven, for stock RocketMQ.
    Java,
    /// Network namespaces and nftables: as root, or where users may make namespaces.
    Namespaces,
    /// Chromium and ChromeDriver, for the console.
    Browser,
    /// Helm. Debian has no package of it, so it may be missing in CI too.
    Helm,
    /// The program of the former release. Building it takes minutes, so CI goes without it.
    FormerProgram,
}

impl Need {
    /// Why this need is not met on this machine, or `None` if it is met.
    fn lacking(self) -> Option<&'static str> {
        let (commands, why): (&[&[&str]], _) = match self {
            Need::Minutes if is_long() => return None,
            Need::Minutes => return Some("it takes long; `cargo long-tests` runs it"),
            Need::FormerProgram if is_set(FORMER_PROGRAM) => return None,
            Need::FormerProgram => {
                return Some(
                    "it needs the former release's program in SIGNPOST_FORMER_PROGRAM (deploy/UPGRADING.md)",
                );
            }
            Need::Helm => (&[&["helm", "version"]], "it needs Helm (3 or newer)"),
            Need::Browser => (
                &[&["chromium", "--version"], &["chromedriver", "--version"]],
                "it needs Chromium and ChromeDriver (`apt install chromium chromium-driver`)",
            ),
            Need::Strace => (
                &[&["strace", "-f", "-o", "/dev/null", "true"]],
                "it needs strace (`apt install strace`), and a machine that lets it trace",
            ),
            Need::Java => (
                &[&["java", "-version"], &["javac", "-version"], &["mvn", "-version"]],
                "it needs a JDK (25 or newer) and Maven (3.10 or newer)",
            ),
            Need::Namespaces => (
                &[
                    &["nft", "--version"],
                    &["ip", "-Version"],
                    &["unshare", "--user", "--map-root-user", "--net", "--mount", "true"],
                ],
                "it needs nftables and iproute2 (`apt install nftables iproute2`), and root or a machine \
                 where users may make namespaces",
            ),
        };
        (!commands.iter().all(|words| succeeds(words))).then_some(why)
    }
}

/// Whether the long forms of the tests are wanted.
pub fn is_long() -> bool {
    is_set(LONG)
}

/// The program that [`Need::FormerProgram`] stands for; empty if there is none.
pub fn former_program() -> String {
    std::env::var(FORMER_PROGRAM).unwrap_or_default()
}

/// Whether the calling test has to be skipped. If so, this prints the reason.
///
/// # Panics
/// When `CI` is set and a tool is missing.
#[must_use]
pub fn skipped(needs: &[Need]) -> bool {
    let Some((need, why)) = needs.iter().find_map(|need| Some((*need, need.lacking()?))) else {
        return false;
    };
    let is_optional = matches!(need, Need::Minutes | Need::Helm | Need::FormerProgram);
    assert!(is_optional || !is_set("CI"), "with CI set nothing may be missing, but {why}");
    let thread = std::thread::current();
    let program = std::env::args().next().unwrap_or_default();
    let test = thread.name().filter(|name| *name != "main").unwrap_or(&program);
    // `eprintln!` is not used, because the test harness hides its output when the test passes.
    let _ = writeln!(std::io::stderr(), "skipped {test}: {why}");
    true
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

fn succeeds(words: &[&str]) -> bool {
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.status().is_ok_and(|status| status.success())
}
