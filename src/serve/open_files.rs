//! Raises the limit on open files if the system allows it, and divides it among the listeners. Some files stay reserved
//! for peers, the disk and health checks, even when clients use their whole share.

use std::time::Duration;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use signpost_namesrv::open_files::OpenFiles;
use tokio::task::JoinSet;

/// Files reserved for everything but client connections. Of a limit below 1,024, half is reserved.
const KEPT: u64 = 512;

/// How often the open files are counted.
const LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// Percent of the limit at which the log warns, and below which it may warn again.
const FEW_LEFT: u64 = 80;
const ENOUGH_LEFT: u64 = 70;

/// Raises the limit for the connections that each option asks for, and returns how many each listener may really
/// have. A task in `background` warns when most of the allowed files are open.
pub(crate) fn provide_for<const N: usize>(
    connections: [(&str, usize); N],
    background: &mut JoinSet<()>,
) -> [usize; N] {
    let wanted: u64 = connections.iter().map(|(_, wanted)| *wanted as u64).sum();
    let limit = raise_to(wanted + KEPT);
    let shares = connections.map(|(_, share)| share_of(share, wanted, limit));
    if limit < wanted + KEPT {
        let allowed =
            connections.iter().zip(&shares).map(|((option, _), of)| format!("{option} {of}"));
        let allowed = allowed.collect::<Vec<_>>().join(" and ");
        let told = format!(
            "the system allows this process {limit} open files, which is enough for {allowed}; for all connections \
             raise the hard limit (`ulimit -Hn`, systemd's LimitNOFILE) to {}",
            wanted + KEPT
        );
        // A few less than asked for is nothing to worry about.
        if limit < wanted / 2 { tracing::warn!("{told}") } else { tracing::info!("{told}") }
    }
    background.spawn(watch(OpenFiles::now));
    shares
}

/// Raises the soft limit towards `wanted`. Returns the resulting limit, which may be lower than `wanted`.
fn raise_to(wanted: u64) -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.unwrap_or(u64::MAX);
    let possible = maximum.map_or(wanted, |maximum| maximum.min(wanted));
    if possible <= current {
        return current;
    }
    match setrlimit(Resource::Nofile, Rlimit { current: Some(possible), maximum }) {
        Ok(()) => possible,
        Err(error) => {
            tracing::warn!(%error, current, possible, "cannot raise the limit on open files");
            current
        }
    }
}

/// A listener's connections, when all together want this many and the process may open `limit` files.
fn share_of(connections: usize, wanted: u64, limit: u64) -> usize {
    let available = limit - KEPT.min(limit / 2);
    if wanted <= available {
        return connections;
    }
    // The product cannot overflow: the kernel keeps `available` below 2^31, and `connections` fits 32 bits.
    (connections as u64 * available / wanted).max(1) as usize
}

async fn watch(look: fn() -> Option<OpenFiles>) {
    let mut has_warned = false;
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        // A directory with thousands of entries takes a moment to read.
        let looked = tokio::task::spawn_blocking(look).await;
        let OpenFiles { open, max } = match looked {
            Ok(Some(files)) => files,
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            _ => continue,
        };
        let is_above = |percent: u64| open > max / 100 * percent;
        if is_above(FEW_LEFT) && !has_warned {
            has_warned = true;
            tracing::warn!(
                open,
                max,
                "more than {FEW_LEFT} % of the files that this process may open are open: raise its limit \
                 (`ulimit -n`, systemd's LimitNOFILE), or find out who connects"
            );
        } else if !is_above(ENOUGH_LEFT) {
            has_warned = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serve::panicked;

    #[tokio::test(start_paused = true)]
    async fn a_panic_of_the_watch_is_noticed() {
        let mut background = JoinSet::new();
        provide_for([], &mut background);
        let supervised = background.len();
        background.spawn(watch(|| panic!("as planned")));
        let noticed = tokio::time::timeout(3 * LOOK_INTERVAL, panicked(&mut background)).await;
        assert_eq!((supervised, noticed), (1, Ok(())));
    }

    #[test]
    fn clients_never_get_all_files() {
        let shares = |limit| [10_000_usize, 5_000].map(|share| share_of(share, 15_000, limit));
        assert_eq!(shares(u64::MAX), [10_000, 5_000]);
        assert_eq!(shares(15_512), [10_000, 5_000]);
        assert_eq!(shares(1_262), [500, 250]);
        assert_eq!(shares(300), [100, 50]);
        assert_eq!(shares(2), [1, 1]);
        for limit in (10..20_000).step_by(7) {
            let taken: usize = shares(limit).iter().sum();
            assert!(taken as u64 <= limit - KEPT.min(limit / 2), "{limit}");
        }
    }
}
