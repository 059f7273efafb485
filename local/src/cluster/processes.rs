//! The processes of a cluster that were started: look at them, kill, pause and stop them.

use std::io;
use std::process::ExitStatus;

use futures_util::future::join_all;
use tokio::time::sleep;

use super::{LOOK_INTERVAL, LocalCluster, STOP_GRACE};
use crate::lock;
use crate::plan::ProcessName;
use crate::process::Process;

impl LocalCluster {
    /// Calls `look` with a process, if it was started and neither killed nor stopped since.
    pub fn process<T>(
        &self,
        process: impl Into<ProcessName>,
        look: impl FnOnce(&mut Process) -> T,
    ) -> Option<T> {
        lock(&self.processes).get_mut(&process.into()).map(look)
    }

    /// Hands out a process. The cluster knows nothing of it from then on.
    pub fn take(&self, process: impl Into<ProcessName>) -> Option<Process> {
        lock(&self.processes).remove(&process.into())
    }

    /// Puts back a process that was taken.
    pub fn put_back(&self, process: Process) {
        lock(&self.processes).insert(process.name().into(), process);
    }

    /// The process id, if the process was started and neither killed nor stopped since.
    #[must_use]
    pub fn pid(&self, process: impl Into<ProcessName>) -> Option<u32> {
        self.process(process, |process| process.pid())
    }

    /// How a process ended by itself, if it has.
    #[must_use]
    pub fn exit_status(&self, process: impl Into<ProcessName>) -> Option<ExitStatus> {
        self.process(process, Process::exit_status).flatten()
    }

    /// Whether a process was started, and neither killed, stopped nor paused since.
    #[must_use]
    pub fn is_up(&self, process: impl Into<ProcessName>) -> bool {
        self.process(process, |process| !process.is_paused()).unwrap_or(false)
    }

    /// Kills a process with SIGKILL. Returns whether there was one.
    pub async fn kill(&self, process: impl Into<ProcessName>) -> bool {
        let Some(mut process) = self.take(process) else { return false };
        process.kill().await;
        true
    }

    /// Stops a process with SIGTERM, or SIGKILL if it takes too long. Returns how it ended.
    pub async fn stop(&self, process: impl Into<ProcessName>) -> Option<ExitStatus> {
        let taken = self.take(process);
        taken?.stop(STOP_GRACE).await
    }

    /// Stops all processes, brokers first, because they unregister.
    pub async fn stop_all(&self) {
        let replicas: Vec<ProcessName> = self.ids().into_iter().map(ProcessName::from).collect();
        let mut brokers = std::mem::take(&mut *lock(&self.processes));
        let mut namesrvs: Vec<Process> =
            replicas.iter().filter_map(|replica| brokers.remove(replica)).collect();
        join_all(brokers.values_mut().map(|process| process.stop(STOP_GRACE))).await;
        join_all(namesrvs.iter_mut().map(|process| process.stop(STOP_GRACE))).await;
    }

    /// Pauses a process with SIGSTOP, and waits until all its threads have stopped. Returns whether there was
    /// one.
    pub async fn pause(&self, process: impl Into<ProcessName>) -> io::Result<bool> {
        let name = process.into();
        let Some(paused) = self.process(name.clone(), Process::pause) else { return Ok(false) };
        paused?;
        // Somebody else may let it go on meanwhile.
        let is_stopping = |process: &mut Process| process.is_paused() && !process.is_stopped();
        while self.process(name.clone(), is_stopping) == Some(true) {
            sleep(LOOK_INTERVAL).await;
        }
        Ok(true)
    }

    /// Lets a paused process go on.
    pub fn resume(&self, process: impl Into<ProcessName>) -> io::Result<()> {
        let resume =
            |process: &mut Process| if process.is_paused() { process.resume() } else { Ok(()) };
        self.process(process, resume).unwrap_or(Ok(()))
    }
}
