//! Ports that no other run has: blocks below the system's ephemeral range, each held by a lock on a
//! file. Binding port 0 and closing it again would give the port to whoever comes first.

use std::fs::{File, OpenOptions, create_dir_all};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;

use rustix::process::getuid;

/// The first port of all blocks. Linux gives out ephemeral ports from 32768 on.
const FIRST: u16 = 12_000;
/// Ports in a block.
const BLOCK: u16 = 24;
const BLOCKS: u16 = 320;
/// The directory of the lock files, inside the system's temporary directory. Each user has their own, because nobody may
/// lock another user's files. Between users, only the trial bind in `take` avoids ports in use.
const LOCKS: &str = "signpost-ports";

/// Ports of loopback, ours until dropped.
#[derive(Debug, Default)]
pub struct Ports {
    /// What is left of the latest block.
    free: Range<u16>,
    /// The lock files are only kept open. Each lock ends when its file is closed, however this process ends.
    locks: Vec<File>,
}

impl Ports {
    /// The next port that no other program listens on.
    ///
    /// # Errors
    /// When all ports are in use, or the locks cannot be written.
    pub fn take(&mut self) -> io::Result<SocketAddr> {
        loop {
            for port in &mut self.free {
                let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
                // The probe does not listen: a child process inherits it until its exec, and would block the port.
                let probe = tokio::net::TcpSocket::new_v4()?;
                probe.set_reuseaddr(true)?;
                if probe.bind(address).is_ok() {
                    return Ok(address);
                }
            }
            self.free = self.reserve_block()?;
        }
    }

    fn reserve_block(&mut self) -> io::Result<Range<u16>> {
        let dir = std::env::temp_dir().join(format!("{LOCKS}-{}", getuid().as_raw()));
        create_dir_all(&dir)?;
        // Runs that start together do not all try the same blocks.
        let start = u16::try_from(std::process::id() % u32::from(BLOCKS)).unwrap_or(0);
        for block in (start..BLOCKS).chain(0..start) {
            let path = dir.join(block.to_string());
            let lock = OpenOptions::new().create(true).append(true).open(&path)?;
            if lock.try_lock().is_ok() {
                self.locks.push(lock);
                return Ok(FIRST + block * BLOCK..FIRST + (block + 1) * BLOCK);
            }
        }
        Err(io::Error::other(format!("all {BLOCKS} blocks of ports are in use")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_runs_never_get_the_same_port() {
        let (mut one, mut other) = (Ports::default(), Ports::default());
        let mut taken = std::collections::BTreeSet::new();
        for _ in 0..BLOCK {
            assert!(taken.insert(one.take().expect("a port")));
            assert!(taken.insert(other.take().expect("a port")));
        }
    }

    #[test]
    fn a_port_with_a_listener_is_skipped() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a listener");
        let busy = listener.local_addr().expect("its address");
        let mut ports = Ports { free: busy.port()..busy.port() + 1, locks: Vec::new() };
        assert_ne!(ports.take().expect("a port"), busy);
    }
}
