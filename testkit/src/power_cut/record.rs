//! Records the system calls of a process with strace, and reads the record.

use std::ffi::OsStr;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The calls that make, change, name and synchronise files.
const CALLS: &str = "openat,close,write,pwrite64,ftruncate,fallocate,lseek,fsync,fdatasync,rename,unlink,mkdir,rmdir";

/// The start or the return of a system call. They are separate events, because calls of other threads may be
/// recorded between them.
#[derive(Debug)]
pub(super) enum Event {
    /// It was called; it may have had all, none or some of its effect from here on.
    Called { thread: u32, call: Call },
    /// The call has returned. A negative result is an error.
    Returned { thread: u32, result: i64 },
}

#[derive(Debug, Clone)]
pub(super) enum Call {
    Open { path: String, create: bool, truncate: bool },
    Close { file: i64 },
    Write { file: i64, bytes: Vec<u8>, offset: Option<usize> },
    Truncate { file: i64, bytes: usize },
    Sync { file: i64 },
    Rename { from: String, to: String },
    Unlink { path: String },
    MakeDirectory { path: String },
    Other,
}

/// Runs the test `child` of this program under strace, and returns the calls that it made.
pub(super) fn record(dir: &Path, environment: &[(&str, &OsStr)]) -> Vec<Event> {
    let record = dir.join("record");
    let output = Command::new("strace")
        .args(["-f", "-qq", "-xx", "-s", "4194304", "-e", "signal=none", "-e"])
        .arg(format!("trace={CALLS}"))
        .arg("-o")
        .arg(&record)
        .arg(std::env::current_exe().expect("this test has a path"))
        .args(["--ignored", "--exact", "child", "--test-threads", "1"])
        .envs(environment.iter().copied())
        .output()
        .expect("strace starts");
    assert!(
        output.status.success(),
        "the watched process failed: {}\n{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    parse(&fs::read_to_string(&record).expect("strace has written a record"))
}

fn parse(record: &str) -> Vec<Event> {
    let mut events = Vec::new();
    for line in record.lines() {
        let Some((thread, rest)) = line.split_once(' ') else { continue };
        let thread = thread.parse().unwrap_or_else(|_| panic!("no thread in {line:.80}"));
        let rest = rest.trim_start();
        if rest.starts_with("+++") || rest.starts_with("---") {
            continue;
        }
        if let Some(resumed) = rest.strip_prefix("<... ") {
            events.push(Event::Returned { thread, result: result(resumed) });
            continue;
        }
        let (name, arguments) = rest.split_once('(').unwrap_or_else(|| panic!("{line:.80}"));
        let unfinished = ["<unfinished ...>", "<detached ...>"]
            .iter()
            .find_map(|end| arguments.strip_suffix(end));
        events.push(Event::Called { thread, call: call(name, unfinished.unwrap_or(arguments)) });
        if unfinished.is_none() {
            events.push(Event::Returned { thread, result: result(arguments) });
        }
    }
    events
}

fn result(text: &str) -> i64 {
    let (_, result) = text.rsplit_once(" = ").unwrap_or_else(|| panic!("no result: {text:.80}"));
    // A call that never came back, because the process ended, had no result to rely on.
    result.split(' ').next().and_then(|number| number.parse().ok()).unwrap_or(-1)
}

fn call(name: &str, arguments: &str) -> Call {
    let fields: Vec<&str> = arguments.split(", ").collect();
    let field = |number: usize| fields.get(number).copied().unwrap_or("").trim_end();
    let number = |text: &str| -> i64 {
        let digits: String = text.chars().take_while(|c| c.is_ascii_digit() || *c == '-').collect();
        digits.parse().unwrap_or_else(|_| panic!("no number in {name}({arguments:.80}"))
    };
    let file = || number(field(0));
    let size = |at| usize::try_from(number(field(at))).expect("an offset or a length");
    let path = |text: &str| String::from_utf8(bytes(text)).expect("paths here are UTF-8");
    match name {
        "openat" => Call::Open {
            path: path(field(1)),
            create: field(2).contains("O_CREAT"),
            truncate: field(2).contains("O_TRUNC"),
        },
        "close" => Call::Close { file: file() },
        "write" => Call::Write { file: file(), bytes: bytes(field(1)), offset: None },
        "pwrite64" => Call::Write { file: file(), bytes: bytes(field(1)), offset: Some(size(3)) },
        "ftruncate" => Call::Truncate { file: file(), bytes: size(1) },
        "fsync" | "fdatasync" => Call::Sync { file: file() },
        "rename" => Call::Rename { from: path(field(0)), to: path(field(1)) },
        "unlink" => Call::Unlink { path: path(field(0)) },
        "mkdir" => Call::MakeDirectory { path: path(field(0)) },
        _ => Call::Other,
    }
}

/// The bytes of `"\x61\x62"`.
fn bytes(text: &str) -> Vec<u8> {
    let text = text.split('"').nth(1).unwrap_or_else(|| panic!("no string: {text:.80}"));
    hex::decode(text.replace("\\x", "")).unwrap_or_else(|_| panic!("no hex: {text:.80}"))
}
