//! How the replicas of a test are set up.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use signpost_local::plan::{CommandOptions, options};

use super::security::Certificates;

/// Options with which a leader stays on a busy machine, for tests that are not about elections.
pub(crate) const CALM: [(&str, &str); 2] =
    [("election-timeout", "1s..2s"), ("heartbeat-interval", "200ms")];

/// Benchmarks keep their data here, because `/tmp` is often in memory, where a sync costs nothing.
pub(crate) const MEASURED_DISK: &str = env!("CARGO_TARGET_TMPDIR");

#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub(crate) replicas: u64,
    /// The program that replicas and brokers run.
    pub(crate) program: PathBuf,
    /// Where the cluster's temporary directory is made.
    pub(crate) directory: PathBuf,
    /// Whether the replicas write journals, and those and their logs are checked in the end.
    pub(crate) is_checked: bool,
    /// The options of all replicas.
    pub(crate) options: CommandOptions,
    /// Environment variables of all replicas.
    pub(crate) environment: BTreeMap<String, String>,
    /// Certificates of the replicas. `None` means that they speak plain text.
    pub(crate) certificates: Option<Certificates>,
    /// Fragments of warnings that belong to what the test does.
    pub(crate) allowed: Vec<&'static str>,
}

impl Default for Settings {
    fn default() -> Self {
        let settings = Self {
            replicas: 3,
            program: env!("CARGO_BIN_EXE_signpost").into(),
            directory: std::env::temp_dir(),
            is_checked: true,
            options: options([("cluster-id", "test"), ("lease-ttl", "60s")]),
            environment: BTreeMap::new(),
            certificates: None,
            allowed: Vec::new(),
        };
        settings.scan_every(Duration::from_millis(100))
    }
}

impl Settings {
    pub(crate) fn single() -> Self {
        Self { replicas: 1, ..Self::default() }
    }

    /// Leases with this ttl, and a scan interval of a tenth of it.
    pub(crate) fn ttl(lease_ttl: Duration) -> Self {
        let millis = format!("{}ms", lease_ttl.as_millis());
        Self::default().option("lease-ttl", millis).scan_every(lease_ttl / 10)
    }

    /// Replicas with the options [`CALM`]. All warnings are allowed: a busy machine causes some. Other tests check them.
    pub(crate) fn calm() -> Self {
        Self::default().allow(" WARN ").with_lasting_leader()
    }

    /// Adds the options [`CALM`].
    pub(crate) fn with_lasting_leader(self) -> Self {
        CALM.into_iter().fold(self, |settings, (name, value)| settings.option(name, value))
    }

    /// For benchmarks: the program's own defaults, and no journals. `SIGNPOST_PROGRAM` may name another build.
    pub(crate) fn measured() -> Self {
        let (usual, options) = (Self::default(), options([("cluster-id", "bench")]));
        let program = std::env::var_os("SIGNPOST_PROGRAM").map_or(usual.program, PathBuf::from);
        Self { program, directory: MEASURED_DISK.into(), is_checked: false, options, ..usual }
    }

    /// With this time between two scans for overdue leases.
    pub(crate) fn scan_every(self, interval: Duration) -> Self {
        let millis = format!("{}ms", interval.as_millis());
        self.option("scan-interval", &millis).option("first-scan", millis)
    }

    pub(crate) fn option(mut self, name: &str, value: impl ToString) -> Self {
        self.options.insert(name.to_owned(), value.to_string());
        self
    }

    /// A killed broker stays registered until its lease ends, as one does that the replicas cannot dial.
    pub(crate) fn leases_alone(self) -> Self {
        self.option("close-grace", "0s")
    }

    /// Nobody listens at the HTTP addresses that the replicas advertise, so a client cannot go around a proxy.
    pub(crate) fn hidden(self) -> Self {
        self.option("http-advertise", "127.0.0.1:1")
    }

    /// With a certificate for each replica. Their ports serve TLS and plain text then.
    pub(crate) fn certified(self, certificates: &Certificates) -> Self {
        Self { certificates: Some(certificates.clone()), ..self }
    }

    /// With a warning that belongs to what the test does.
    pub(crate) fn allow(mut self, fragment: &'static str) -> Self {
        self.allowed.push(fragment);
        self
    }

    /// With the warnings of replicas that refuse each other.
    pub(crate) fn allow_refusals(self) -> Self {
        self.allow("a peer refuses this replica").allow("refused a replica's connection")
    }

    /// With the warnings that belong to the removal of a replica.
    pub(crate) fn allow_removals(self) -> Self {
        self.allow("this replica was removed from the cluster").allow_refusals()
    }
}
