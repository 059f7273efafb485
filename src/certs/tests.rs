use clap::Parser as _;
use signpost_tls::{TlsFiles, TlsKeys};

use super::*;
use crate::cli::{Cli, Command};

fn certs(line: &str) -> Result<u8, Failure> {
    let cli = Cli::try_parse_from(format!("signpost certs {line}").split(' ')).expect(line);
    let Command::Certs(action) = cli.command else { panic!("another command") };
    run(&action, Format::Json)
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).expect("a file").permissions().mode() & 0o777
}

#[test]
fn everybody_gets_a_directory_that_can_be_loaded_and_keeps_its_secrets() {
    let dir = tempfile::tempdir().expect("a directory");
    let authority = dir.path().join("authority");
    let at = authority.display();
    certs(&format!("init {at}")).expect("an authority");
    certs(&format!("replica 1 --host ns1.example,10.0.0.1 --authority {at}")).expect("a replica");
    certs(&format!("broker broker-a --host b.example.,[fd00::1] --authority {at}"))
        .expect("a broker");
    certs(&format!("client ci --authority {at} --days 30")).expect("a client");
    for (directory, has_secrets_key) in
        [("replica-1", true), ("broker-broker-a", false), ("client-ci", false)]
    {
        let own = authority.join(directory);
        let keys = TlsKeys::load(TlsFiles::in_dir(&own)).expect(directory);
        assert!(keys.can_serve() && keys.can_verify());
        assert_eq!(mode(&own.join("tls.key")), 0o600);
        assert_eq!(own.join("secrets.key").exists(), has_secrets_key, "{directory}");
    }
    let pem = fs::read_to_string(authority.join("broker-broker-a/tls.crt")).expect("read");
    let der = STANDARD.decode(String::from_iter(pem.lines().filter(|it| !it.starts_with('-'))));
    let der = der.expect("base64");
    // In the certificate, a name follows its length.
    assert!(der.windows(10).any(|name| name == b"\x09b.example"));
    assert!(der.windows(16).any(|ip| ip == (0xfd_u128 << 120 | 1).to_be_bytes()));
    for secret in ["ca.key", "secrets.key", "replica-1/secrets.key"] {
        assert_eq!(mode(&authority.join(secret)), 0o600, "{secret}");
    }
    let key = fs::read_to_string(authority.join("replica-1/secrets.key")).expect("read");
    assert_eq!(STANDARD.decode(key.trim()).expect("base64").len(), 32);
    assert_eq!(key, fs::read_to_string(authority.join("secrets.key")).expect("read"));
}

#[test]
fn nothing_is_overwritten_and_nothing_half_made() {
    let dir = tempfile::tempdir().expect("a directory");
    let at = dir.path().display();
    fs::write(dir.path().join("secrets.key"), "precious").expect("written");
    let said = certs(&format!("init {at}")).expect_err("a key is there").message;
    assert!(
        said.contains("secrets.key is there already") && said.contains("lacks ca.key"),
        "{said}"
    );
    assert!(!dir.path().join("ca.key").exists());
    fs::remove_file(dir.path().join("secrets.key")).expect("removed");
    std::os::unix::fs::symlink("nowhere", dir.path().join("secrets.key")).expect("linked");
    let said = certs(&format!("init {at}")).expect_err("the last file cannot be written").message;
    assert!(said.ends_with("is not overwritten"), "{said}");
    fs::remove_file(dir.path().join("secrets.key")).expect("removed");
    certs(&format!("init {at}")).expect("an authority");

    let client = format!("client ci --authority {at}");
    certs(&client).expect("a client");
    let key = fs::read(dir.path().join("client-ci/tls.key")).expect("read");
    certs(&client).expect_err("it has a certificate");
    assert_eq!(fs::read(dir.path().join("client-ci/tls.key")).expect("read"), key);
    certs(&format!("{client} --out {at}/renewed/.")).expect("elsewhere");
    assert!(dir.path().join("renewed/tls.key").exists());
}

#[test]
fn a_certificate_says_what_its_owner_is_and_no_host_can_claim_that() {
    assert_eq!(own_name("Broker-A", "broker").as_deref(), Ok("broker-a.broker.signpost"));
    for name in ["", "a b", "%RETRY%a", "a..b", "a/b"] {
        own_name(name, "client").expect_err(name);
    }
    for host in ["ns1.example", "10.0.0.1", "fd00::1", "*.example", "host_1"] {
        assert!(is_host(host), "{host}");
    }
    for host in ["", "ns1:7876", "http://ns1", "1.replica.signpost", "2.Replica.Signpost."] {
        assert!(!is_host(host), "{host}");
    }
    for host in ["10.0.0.256", "a..b", "-a", "a*b", "."] {
        assert!(!is_host(host), "{host}");
    }
}

#[test]
fn what_is_shown_says_where_the_files_go_and_holds_no_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let made = init(dir.path()).expect("an authority");
    let shown = for_people(&made) + &serde_json::to_string(&made).expect("JSON");
    assert!(shown.contains("signpost certs replica 1"), "{shown}");
    for file in ["ca.key", "secrets.key"] {
        let secret = fs::read_to_string(dir.path().join(file)).expect("read");
        let line = secret.lines().find(|line| !line.starts_with("-----")).expect("the key itself");
        assert!(!shown.contains(line), "{file}");
    }
    let without = certs("client ci --authority /does/not/exist").expect_err("no authority");
    assert!(without.message.contains("signpost certs init"), "{without}");
}
