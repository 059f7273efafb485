//! A full disk for one program alone.

/// A command prefix that limits each file of a program to this many KiB, which acts like a full disk. The caller
/// appends the program and its arguments.
pub fn launcher(kibibytes: u64) -> [String; 4] {
    // The shell counts in blocks of 512 bytes. SIGXFSZ is ignored, or it would end the process before the write could fail.
    let script = "trap '' XFSZ; ulimit -f $0; exec \"$@\"";
    ["sh", "-c", script, &(2 * kibibytes).to_string()].map(str::to_owned)
}
