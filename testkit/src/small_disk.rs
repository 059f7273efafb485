//! A full disk for one program alone.

/// The words that start a program whose files may have no more than this many KiB each: to it, that is a full disk. The
/// program and its own words follow them.
pub fn launcher(kibibytes: u64) -> [String; 4] {
    // The shell counts in blocks of 512 bytes. The signal would end the process before it could fail.
    let script = "trap '' XFSZ; ulimit -f $0; exec \"$@\"";
    ["sh", "-c", script, &(2 * kibibytes).to_string()].map(str::to_owned)
}
