//! How a JVM is started.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Command;

use super::artifacts::Version;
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

/// Without this 5.x prints over 200 lines about its logging configuration, which bury the logs of a failed test.
const NO_LOGBACK_STATUS: &str = "-Dlogback.statusListenerClass=\
    org.apache.rocketmq.logging.ch.qos.logback.core.status.NopStatusListener";

/// JVM options for a small, quick start rather than for peak speed, because many JVMs share two cores.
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
    if version == Version::Five {
        command.arg(NO_LOGBACK_STATUS);
    }
    command
        .args(MODEST)
        .arg(format!("-Xmx{}m", memory.heap_mib))
        .arg(format!("-XX:MaxDirectMemorySize={}m", memory.direct_mib))
        // Mapped files are unmapped through these.
        .arg("--add-exports=java.base/jdk.internal.ref=ALL-UNNAMED")
        .arg("--add-exports=java.base/sun.nio.ch=ALL-UNNAMED")
        .arg("--add-opens=java.base/sun.nio.ch=ALL-UNNAMED")
        .arg("--add-opens=java.base/java.nio=ALL-UNNAMED")
        // Netty and the codecs need these. Without them Java warns on stderr, which tests read.
        .arg("--sun-misc-unsafe-memory-access=allow")
        .arg("--enable-native-access=ALL-UNNAMED")
        .arg(format!("-Duser.home={}", home.display()))
        // Clients rebalance each second, not every 20 s.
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
