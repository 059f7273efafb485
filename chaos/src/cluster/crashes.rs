//! Notices the processes that end by themselves, panic or do not stop, although no fault explains it.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use signpost_local::plan::{ProcessName, replica_name};
use signpost_local::process::{Process, describe_exit};
use tokio::time::Instant;

use super::{Cluster, Expected};

const SIGTERM: i32 = 15;
/// How long a process may take to stop. The systemd units and the compose file in `deploy/` allow as much.
const STOP_MAX: Duration = Duration::from_secs(30);

impl Cluster {
    /// Kills a process with SIGKILL. If it has ended before, that is a crash.
    pub(crate) async fn kill_process(&self, name: impl Into<ProcessName> + Copy) {
        self.reap(name);
        self.local.kill(name).await;
    }

    /// Stops a process with SIGTERM. Returns how it ended, if it ran. If it fails or hangs meanwhile, that is a crash.
    pub(crate) async fn stop_process(&self, name: impl Into<ProcessName> + Copy) -> Option<String> {
        self.reap(name);
        let (mut process, begun) = (self.local.take(name)?, Instant::now());
        // A paused process cannot handle the signal, and the fault that has paused it cannot find it any more.
        let _ = process.resume();
        let end = process.stop(STOP_MAX).await?;
        if begun.elapsed() >= STOP_MAX && !end.success() {
            let (name, log) = (process.name(), process.log_tail());
            self.crashes.lock().push(format!("{name} did not stop within {STOP_MAX:?}:\n{log}"));
        } else if !end.success() && end.signal() != Some(SIGTERM) {
            // A process that has just started does not handle the signal yet.
            self.record_crash(&process, &describe_exit(end));
        }
        Some(describe_exit(end))
    }

    /// Records that a process has ended by itself, if it has, and lets it be started again. Returns how it ended.
    pub(crate) fn reap(&self, name: impl Into<ProcessName> + Copy) -> Option<String> {
        let end = describe_exit(self.local.exit_status(name)?);
        self.record_crash(&self.local.take(name)?, &end);
        Some(end)
    }

    /// Reaps all brokers and members, except the replicas whose end a fault waits for.
    pub(crate) fn reap_all(&self) {
        let members = self.members_where(|replica| replica.ends_allowed == 0);
        for name in members.into_iter().map(replica_name).chain(self.brokers.keys().cloned()) {
            self.reap(name.as_str());
        }
    }

    /// Kills the members that a failed disk fault has left behind. After their next start, a crash counts again.
    pub(crate) async fn end_disk_faults(&self) {
        for id in self.members_where(|replica| replica.ends_allowed > 0) {
            self.kill(id).await;
            self.expected(id, |replica| replica.ends_allowed = 0);
        }
    }

    fn record_crash(&self, process: &Process, end: &str) {
        let (name, log) = (process.name(), process.log_tail());
        let may_end = |replica: &Expected| replica.removed || replica.ends_allowed > 0;
        if !self.expected.lock().iter().any(|(id, one)| replica_name(*id) == name && may_end(one)) {
            self.crashes.lock().push(format!("{name} ended by itself: {end}:\n{log}"));
        }
    }

    /// The recorded crashes, and the first panic in each log. A panic in one connection's task ends no process.
    pub(crate) fn crashes_and_panics(&self) -> io::Result<Vec<String>> {
        let mut found = self.crashes.lock().clone();
        let mut damaged = self.local.ids();
        damaged.retain(|id| self.expected(*id, |replica| replica.ends_allowed > 0));
        for entry in fs::read_dir(self.dir.join("logs"))? {
            let log = entry?.path();
            // On damaged files sled may panic in any library that it calls.
            if damaged.iter().any(|id| self.local.log_path(*id) == log) {
                continue;
            }
            for line in BufReader::new(File::open(&log)?).split(b'\n') {
                let line = String::from_utf8_lossy(&line?).into_owned();
                let may_be_full_disk = self.small_disks && line.contains("/sled-");
                if line.contains("panicked at") && !may_be_full_disk {
                    found.push(format!("{} has a panic: {line}", log.display()));
                    break;
                }
            }
        }
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use signpost_local::Error;
    use signpost_local::cluster::START_TIMEOUT;

    use super::*;
    use crate::scenario::RunRequest;

    /// A cluster whose processes fail as soon as they are started.
    async fn cluster_in(dir: &Path) -> Result<Cluster, Error> {
        let (program, dir, scenario) = ("false".into(), dir.to_owned(), Default::default());
        let request = RunRequest { scenario, seed: 1, program, dir, inside: false };
        Cluster::prepare(&request, false).await
    }

    /// Starts a shell in place of `broker-a`. It runs `on_term` when it gets SIGTERM.
    async fn start_shell(cluster: &Cluster, on_term: &str) -> Result<(), Error> {
        let mut shell = std::process::Command::new("sh");
        let up = format!("up with '{on_term}'");
        let script = format!("trap '{on_term}' TERM; echo \"{up}\"; while sleep 0.1; do :; done");
        shell.args(["-c", &script]);
        let mut broker = Process::start("broker-a", shell, &cluster.local.log_path("broker-a"))?;
        broker.until_logged(&up, START_TIMEOUT).await?;
        cluster.local.put_back(broker);
        Ok(())
    }

    #[tokio::test]
    async fn a_process_that_does_not_stop_is_found_and_a_paused_one_stops() -> Result<(), Error> {
        let temporary = tempfile::tempdir()?;
        let cluster = cluster_in(temporary.path()).await?;
        start_shell(&cluster, "exit 0").await?;
        cluster.local.pause("broker-a").await?;
        assert_eq!(cluster.stop_process("broker-a").await.as_deref(), Some("stopped as asked"));
        start_shell(&cluster, "").await?;
        tokio::time::pause();
        cluster.stop().await;
        let found = cluster.crashes_and_panics()?;
        assert!(found.len() == 1 && found[0].starts_with("broker-a did not stop"), "{found:?}");
        Ok(())
    }

    #[tokio::test]
    async fn every_crash_and_panic_is_found_unless_a_fault_explains_it() -> Result<(), Error> {
        let temporary = tempfile::tempdir()?;
        let cluster = cluster_in(temporary.path()).await?;
        cluster.expected(2, |replica| replica.ends_allowed = 1);
        for id in cluster.nodes() {
            cluster.start_replica(id, None).await?;
            cluster.local.until_ready(id, START_TIMEOUT).await.expect_err("it fails at once");
        }
        cluster.stop_replica(1).await;
        cluster.kill(2).await;
        cluster.kill(3).await;
        start_shell(&cluster, "exit 1").await?;
        cluster.stop().await;
        for id in [2, 3] {
            fs::write(cluster.local.log_path(id), b"\xff\nthread 'a' panicked at b.rs:1:1:\n")?;
        }
        let mut crashes = cluster.crashes_and_panics()?;
        assert!(crashes.pop().is_some_and(|last| last.contains("namesrv-3.log has a panic")));
        let names: Vec<_> = crashes.iter().filter_map(|text| text.split(' ').next()).collect();
        assert_eq!(names, ["namesrv-1", "namesrv-3", "broker-a"]);

        cluster.end_disk_faults().await;
        assert!(cluster.crashes_and_panics()?.concat().contains("namesrv-2.log has a panic"));
        Ok(())
    }
}
