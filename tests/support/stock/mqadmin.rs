//! Many `mqadmin` calls in one JVM.

use std::time::{Duration, Instant};

use signpost_remoting::body::TopicRouteData;

use super::Version;
use super::java::{Memory, add_options, java};
use super::program::Program;
use crate::support::cluster::Cluster;

/// Longer than any call takes, its client's own timeouts included.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
const REPEATED_FOR: Duration = Duration::from_secs(90);

#[derive(Debug)]
pub(crate) struct Mqadmin {
    program: Program,
    /// Where calls go, separated by `;`.
    pub(crate) name_servers: String,
}

/// What one call printed. Its exit code would tell nothing: it is 0 when it failed, too.
#[derive(Debug)]
pub(crate) struct Printed {
    /// Stdout without the lines of its logging library.
    pub(crate) out: String,
    /// Stderr: stack traces.
    pub(crate) err: String,
}

impl Mqadmin {
    /// Starts the JVM with further options, in a directory of this name. It asks all replicas.
    pub(crate) async fn start(
        cluster: &Cluster,
        version: Version,
        name: &str,
        java_options: &[String],
    ) -> Self {
        let home = &cluster.directory(name);
        let memory = Memory { heap_mib: 128, direct_mib: 64 };
        let mut command = java(version, home, memory, "signpost.stock.Admin").await;
        add_options(&mut command, java_options);
        let program = Program::start(command, &home.join("mqadmin.log")).await;
        Self { program, name_servers: cluster.namesrv_addr() }
    }

    pub(crate) async fn try_call(&mut self, words: &[&str]) -> Printed {
        let line = [words, &["-n", &self.name_servers]].concat().join("\t");
        let answer = self.program.ask(&line, CALL_TIMEOUT).await;
        let text = |name: &str| answer[name].as_str().unwrap_or_default().to_owned();
        let out = text("out");
        let own = out.lines().filter(|line| !line.contains("|-"));
        Printed { out: own.collect::<Vec<_>>().join("\n"), err: text("err") }
    }

    /// Makes one call, which must not fail. Returns what it printed.
    pub(crate) async fn call(&mut self, words: &[&str]) -> String {
        let said = self.try_call(words).await;
        assert!(!said.err.contains("Exception"), "{words:?}: {said:?}");
        said.out
    }

    /// Repeats a call until it has printed what is wished. `mqadmin` gives up after 3 s, which a JVM that loads classes, or
    /// starts beside others, may need.
    pub(crate) async fn until(
        &mut self,
        words: &[&str],
        is_wanted: fn(&Printed) -> bool,
    ) -> String {
        let began = Instant::now();
        loop {
            let said = self.try_call(words).await;
            if is_wanted(&said) {
                return said.out;
            }
            assert!(began.elapsed() < REPEATED_FOR, "{words:?}: {said:?}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// The route of a topic, once there is one.
    pub(crate) async fn route(&mut self, topic: &str) -> TopicRouteData {
        let said = self.until(&["topicRoute", "-t", topic], |said| said.out.contains('{')).await;
        let (first, last) = said.find('{').zip(said.rfind('}')).expect("JSON");
        TopicRouteData::from_json(&said.as_bytes()[first..=last]).expect("a route")
    }
}
