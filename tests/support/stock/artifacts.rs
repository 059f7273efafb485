//! The jars of stock RocketMQ, and our few Java classes compiled against them.

use std::fs::{self, File};
use std::path::Path;
use std::process::{Command, Stdio};

use itertools::Itertools as _;
use tokio::sync::OnceCell;

/// A version is displayed as Maven names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub(crate) enum Version {
    #[display("4.9.7")]
    Four,
    #[display("5.5.1")]
    Five,
}

impl Version {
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
    let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("stock").join(version.to_string());
    fs::create_dir_all(&dir).expect("a directory below target/");
    let lock = File::create(dir.join("lock")).expect("a lock file");
    // Several test programs may want the same at once; the lock ends with the file's handle.
    lock.lock().expect("a lock");

    let pom = sources.join("maven").join(version.to_string()).join("pom.xml");
    let jars = dir.join("jars");
    let stamp = fs::read(&pom).expect("the pom is in the repository");
    let mut maven = Command::new("mvn");
    maven.args(["-q", "-B", "-U", "-f"]).arg(pom);
    maven.args(["enforcer:enforce", "dependency:copy-dependencies"]);
    make(&jars, &stamp, maven.arg(format!("-DoutputDirectory={}", jars.display())));

    let java = fs::read_dir(sources.join("java")).expect("the sources are in the repository");
    let java = java.map(|entry| entry.expect("an entry").path()).sorted().collect_vec();
    let stamp: Vec<u8> = java.iter().flat_map(|path| fs::read(path).expect("a source")).collect();
    let classes = dir.join("classes");
    let mut javac = Command::new("javac");
    javac.args(["--release", "25", "-Xlint:all", "-Werror", "-proc:none", "-d"]).arg(&classes);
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
