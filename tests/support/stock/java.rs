//! The jars of stock RocketMQ, our few Java classes compiled against them, and how a JVM is started with both.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::fs::{FlockOperation, flock};
use tokio::sync::OnceCell;

use crate::support::cluster::Pairs;
use crate::support::process::Process;

pub(super) const ATTACHED: &str = "signpost.stock.Attached";

/// 4.9 does not start without these files; console output is what tests read.
const LOGBACK: &str = r#"<configuration>
  <appender name="OUT" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%d %p %c{0} %m%n</pattern></encoder>
  </appender>
  <root level="WARN"><appender-ref ref="OUT"/></root>
</configuration>
"#;

/// Starts small and quickly rather than fast in the long run: many of these share two cores.
const MODEST: [&str; 7] = [
    "-Xms32m",
    "-Xss512k",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    // Verifying the stock classes takes a seventh of a broker's start.
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    // No files in /tmp for tools that nobody uses here.
    "-XX:-UsePerfData",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Version {
    Four,
    Five,
}

impl Version {
    /// As Maven names it.
    pub(crate) fn number(self) -> &'static str {
        match self {
            Self::Four => "4.9.7",
            Self::Five => "5.5.0",
        }
    }

    /// Its classes and ours, as `java -cp` takes them. They are fetched and compiled unless that was done before.
    pub(crate) async fn class_path(self) -> &'static str {
        static PATHS: [OnceCell<String>; 2] = [const { OnceCell::const_new() }; 2];
        let made = async || {
            let making = tokio::task::spawn_blocking(move || make_class_path(self));
            making.await.unwrap_or_else(|error| panic!("{error}"))
        };
        PATHS[self as usize].get_or_init(made).await
    }
}

fn make_class_path(version: Version) -> String {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/support/stock");
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("stock").join(version.number());
    fs::create_dir_all(&dir).expect("a directory below target/");
    let lock = File::create(dir.join("lock")).expect("a lock file");
    // Several test programs may want the same at once; the lock ends with the file's handle.
    flock(&lock, FlockOperation::LockExclusive).expect("a lock");

    let pom = sources.join("maven").join(version.number()).join("pom.xml");
    let jars = dir.join("jars");
    let stamp = fs::read(&pom).expect("the pom is in the repository");
    let mut maven = Command::new("mvn");
    maven.args(["-q", "-B", "-U", "-f"]).arg(pom).arg("dependency:copy-dependencies");
    make(&jars, &stamp, maven.arg(format!("-DoutputDirectory={}", jars.display())));

    let mut java: Vec<PathBuf> = fs::read_dir(sources.join("java"))
        .expect("the sources are in the repository")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    java.sort();
    let stamp: Vec<u8> = java.iter().flat_map(|path| fs::read(path).expect("a source")).collect();
    let classes = dir.join("classes");
    let mut javac = Command::new("javac");
    javac.args(["-nowarn", "-proc:none", "-encoding", "UTF-8"]).arg("-d").arg(&classes);
    make(&classes, &stamp, javac.arg("-cp").arg(jars.join("*")).args(java));
    format!("{}:{}/*", classes.display(), jars.display())
}

/// Fills `dir` by running `command`, unless that has succeeded with the same `stamp` before.
fn make(dir: &Path, stamp: &[u8], command: &mut Command) {
    let stamped = dir.join("made-from");
    if fs::read(&stamped).is_ok_and(|before| before == stamp) {
        return;
    }
    let _ = fs::remove_dir_all(dir);
    fs::create_dir_all(dir).expect("a directory below target/");
    let output = command.stdin(Stdio::null()).output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(output.status.success(), "{command:?}: {}\n{said}", output.status);
    fs::write(stamped, stamp).expect("a file below target/");
}

/// Gives a JVM further options, for example system properties. A server's own ports speak TLS only if one of the options
/// is about TLS, because making RSA keys for them takes most of its start.
pub(super) fn add_options(command: &mut Command, options: &[String]) {
    let options = options.join(" ");
    let plain = if options.contains("-Dtls.") { "" } else { "-Dtls.server.mode=disabled" };
    command.env("JDK_JAVA_OPTIONS", format!("{options} {plain}").trim());
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Memory {
    pub(crate) heap_mib: u32,
    pub(crate) direct_mib: u32,
}

/// `java`, about to run `main` of a version's classes. `home` is this process's own: its
/// `ROCKETMQ_HOME`, and where its logs and default stores go.
pub(crate) async fn java(version: Version, home: &Path, memory: Memory, main: &str) -> Command {
    let class_path = version.class_path().await;
    let conf = home.join("conf");
    fs::create_dir_all(&conf).expect("a directory of the test's own");
    for program in ["broker", "namesrv", "tools"] {
        fs::write(conf.join(format!("logback_{program}.xml")), LOGBACK).expect("a file");
    }
    let mut command = Command::new("java");
    command
        .args(MODEST)
        .arg(format!("-Xmx{}m", memory.heap_mib))
        .arg(format!("-XX:MaxDirectMemorySize={}m", memory.direct_mib))
        // Mapped files are unmapped through these.
        .arg("--add-exports=java.base/jdk.internal.ref=ALL-UNNAMED")
        .arg("--add-exports=java.base/sun.nio.ch=ALL-UNNAMED")
        .arg("--add-opens=java.base/sun.nio.ch=ALL-UNNAMED")
        .arg("--add-opens=java.base/java.nio=ALL-UNNAMED")
        .arg(format!("-Duser.home={}", home.display()))
        // Clients look again at who consumes what each second, not every 20 s.
        .arg("-Drocketmq.client.rebalance.waitInterval=1000")
        .args(["-cp", class_path, main])
        .env("ROCKETMQ_HOME", home)
        .env_remove("NAMESRV_ADDR")
        .env_remove("ACCESS_KEY");
    add_options(&mut command, &[]);
    // When the shell that started the tests ends, the kernel sends SIGHUP and SIGCONT to its process group if a member is
    // stopped. A broker that a test has frozen would wake up and shut down. Each of these programs ends with its stdin.
    command.process_group(0);
    command
}

/// Starts a stock server so that it ends with us (`java/Attached.java`), and waits until it serves. `command` runs
/// [`ATTACHED`].
pub(super) async fn boot(
    mut command: Command,
    main: &str,
    home: &Path,
    config: Pairs<'_>,
) -> Process {
    let path = home.join("program.conf");
    let lines: String = config.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    fs::write(&path, lines).expect("a file of the test's own");
    command.args([main, "-c"]).arg(path);
    // Each start has a log of its own, so that `boot success` is this start's.
    let log =
        (0..u32::MAX).map(|start| home.join(format!("{start}.log"))).find(|log| !log.exists());
    let name = format!("{main} in {}", home.display());
    let mut process = Process::start(&name, command, &log.expect("a free name"));
    process.says("boot success").await;
    process
}
