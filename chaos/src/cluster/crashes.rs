//! Notices the processes that end by themselves or panic, although no fault explains it.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::time::Instant;

use signpost_local::cluster::STOP_GRACE;
use signpost_local::plan::{ProcessName, replica_name};
use signpost_local::process::{Process, describe_exit};

use super::{Cluster, Expected};

const SIGTERM: i32 = 15;

impl Cluster {
    /// Kills a process with SIGKILL. If it has ended before, that is a crash.
    pub(crate) async fn kill_process(&self, name: impl Into<ProcessName> + Copy) {
        self.reap(name);
        self.local.kill(name).await;
    }

    /// Stops a process with SIGTERM. Returns how it ended, if it ran. If it fails meanwhile, that is a crash.
    pub(crate) async fn stop_process(&self, name: impl Into<ProcessName> + Copy) -> Option<String> {
        self.reap(name);
        let (mut process, begun) = (self.local.take(name)?, Instant::now());
        let end = process.stop(STOP_GRACE).await?;
        // A process that has just started does not handle the signal yet, and one that takes too long is killed.
        if !end.success() && end.signal() != Some(SIGTERM) && begun.elapsed() < STOP_GRACE {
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
    use signpost_local::Error;
    use signpost_local::cluster::START_TIMEOUT;

    use super::*;
    use crate::scenario::RunRequest;

    #[tokio::test]
    async fn every_crash_and_panic_is_found_unless_a_fault_explains_it() -> Result<(), Error> {
        let (temporary, scenario) = (tempfile::tempdir()?, Default::default());
        let (program, dir) = ("false".into(), temporary.path().to_owned());
        let request = RunRequest { scenario, seed: 1, program, dir, inside: false };
        let cluster = Cluster::prepare(&request, false).await?;
        cluster.expected(2, |replica| replica.ends_allowed = 1);
        for id in cluster.nodes() {
            cluster.start_replica(id, None).await?;
            cluster.local.until_ready(id, START_TIMEOUT).await.expect_err("it fails at once");
        }
        cluster.stop_replica(1).await;
        cluster.kill(2).await;
        cluster.kill(3).await;
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", "trap 'exit 1' TERM; echo up; while sleep 0.1; do :; done"]);
        let mut broker = Process::start("broker-a", shell, &cluster.local.log_path("broker-a"))?;
        broker.until_logged("up", START_TIMEOUT).await?;
        cluster.local.put_back(broker);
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
