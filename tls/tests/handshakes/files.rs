//! The files of certificates and authorities: missing, wrong, renewed, or opened again.

use std::fs;
use std::io::Write as _;
use std::os::fd::AsRawFd as _;
use std::time::SystemTime;

use signpost_testkit::assert_contains;
use signpost_tls::issue::{Authority, IssueError};
use signpost_tls::{AcceptedStream, ServerCheck, TlsClient, TlsError, TlsFiles, TlsKeys};

use crate::{ADDRESS, DAY, TestAuthority, answer, connection, meet, say_hello};

#[test]
fn errors_name_the_file_and_what_is_wrong_with_it() {
    let (authority, other) = (TestAuthority::new(), TestAuthority::new());
    authority.keys(&["server.example"]);
    other.keys(&["server.example"]);
    let dir = authority.dir.path();
    fs::write(dir.join("empty"), "").expect("written");
    fs::write(dir.join("large"), vec![b'\n'; 2 << 20]).expect("written");
    let damaged = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n";
    fs::write(dir.join("damaged"), damaged).expect("written");
    fs::write(dir.join("half"), &damaged[..30]).expect("written");
    fs::write(dir.join("begun"), &damaged[..15]).expect("written");
    let files = authority.files();
    let named = |name: &str| Some(dir.join(name));
    let with_key = |key| TlsFiles { key, ..files.clone() };
    let with_certificate = |certificate| TlsFiles { certificate, ..files.clone() };
    let with_authority = |authority| TlsFiles { authority, ..files.clone() };
    for (wrong, file, problem) in [
        (with_key(named("missing")), "missing", "No such file"),
        (with_key(named(".")), ".", "directory"),
        (with_key(named("empty")), "empty", "no private key"),
        (with_key(named("large")), "large", "larger than"),
        (with_key(named("tls.crt")), "tls.crt", "no private key"),
        (with_key(other.files().key), "tls.key", "not the key of the certificate in"),
        (with_certificate(named("empty")), "empty", "no certificate"),
        (with_certificate(named("tls.key")), "tls.key", "no certificate"),
        (with_certificate(named("half")), "half", "cut short before its END line"),
        (with_key(named("begun")), "begun", "BEGIN line is damaged"),
        (with_authority(named("damaged")), "damaged", "not usable"),
        (with_authority(named("empty")), "empty", "no certificate"),
        (with_authority(named("tls.key")), "tls.key", "no certificate"),
    ] {
        let error = TlsKeys::load(wrong).expect_err(problem).to_string();
        assert_contains(&error, &[&format!("/{file}: "), problem]);
    }
    std::assert_matches!(TlsKeys::load(with_key(None)), Err(TlsError::Half));
}

#[tokio::test]
async fn a_renewed_certificate_is_for_new_connections_and_a_broken_one_for_none() {
    let authority = TestAuthority::new();
    let server = authority.keys(&["server.example"]);
    let client = authority.trust();
    let former = meet(&server, client.clone(), ServerCheck::Host).await.0.expect("served");

    let (near, far) = connection();
    let mut accepted = AcceptedStream::new(far, Some(server.clone()));
    let connecting = TlsClient::new(client.clone(), ServerCheck::Host);
    let opening = async {
        let mut stream = connecting.connect(near, ADDRESS).await?;
        say_hello(&mut stream).await.map(|()| stream)
    };
    let (open, ()) = tokio::try_join!(opening, answer(&mut accepted)).expect("greeted");

    assert!(!server.reload().expect("readable"), "nothing has changed");
    authority.keys(&["server.example"]);
    assert!(server.reload().expect("readable"));
    let renewed = meet(&server, client.clone(), ServerCheck::Host).await.0.expect("served");
    assert_ne!(renewed, former);

    let now = SystemTime::now();
    for (valid, why) in [(now - 2 * DAY..now - DAY, "expired"), (now + DAY..now + 2 * DAY, "yet")] {
        authority.keys_for(&["server.example"], valid);
        assert_contains(&server.reload().expect_err(why), &["tls.crt", why]);
    }
    fs::write(authority.files().key.expect("named"), "").expect("written");
    assert_contains(&server.reload().expect_err("there is no key"), &["tls.key"]);
    assert_eq!(meet(&server, client, ServerCheck::Host).await.0.expect("served"), renewed);

    tokio::try_join!(say_hello(open), answer(accepted)).expect("it is still open");
}

#[tokio::test]
async fn no_authority_is_dropped_from_a_file_that_was_joined_or_edited() {
    let both = [TestAuthority::new(), TestAuthority::new()];
    let [one, two] = both.each_ref().map(|of| fs::read_to_string(of.dir.path().join("ca.crt")));
    let (one, two) = (one.expect("read"), two.expect("read"));
    let joined = both[0].dir.path().join("joined");
    for text in [format!("\u{feff}{one}\u{feff}{two}"), format!("{}{two}", one.trim_end())] {
        fs::write(&joined, &text).expect("written");
        let files = TlsFiles { authority: Some(joined.clone()), ..TlsFiles::default() };
        let trust = TlsKeys::load(files).expect(&text);
        for authority in &both {
            let server = authority.keys(&["server.example"]);
            meet(&server, trust.clone(), ServerCheck::Host).await.0.expect(&text);
        }
    }
}

#[tokio::test]
async fn an_authority_that_is_opened_again_is_the_same() {
    for name in ["names", "Names of \"prod\", eu+us = \\o/ Köln"] {
        let (_, issued) = Authority::create(name, DAY).expect("an authority");
        let again = Authority::open(&issued.certificate, &issued.key).expect("its own");
        let keys = TestAuthority::of(again, &issued.certificate).keys(&["server.example"]);
        let (greeted, names) = meet(&keys, keys.clone(), ServerCheck::Host).await;
        greeted.expect("both trust the first certificate");
        assert_eq!(names, ["server.example"]);
    }
}

#[test]
fn what_is_no_authority_of_its_own_is_refused() {
    let (authority, issued) = Authority::create("names", DAY).expect("an authority");
    let (_, other) = Authority::create("names", DAY).expect("an authority");
    let leaf = authority.issue(vec!["server.example".to_owned()], DAY).expect("issued");
    let foreign = foreign_authority();
    for (certificate, key, problem) in [
        (&issued.certificate, &other.key, "the key belongs to another certificate"),
        (&leaf.certificate, &leaf.key, "not that of an authority"),
        (&foreign.0, &foreign.1, "not made by `signpost certs`"),
        (&issued.key, &issued.key, "cannot be used"),
        (&issued.certificate, &issued.certificate, "cannot be used"),
        (&String::new(), &String::new(), "cannot be used"),
    ] {
        assert_contains(&Authority::open(certificate, key).err().expect(problem), &[problem]);
    }
    assert!(matches!(authority.issue(Vec::new(), DAY), Err(IssueError::NoName)));
    assert!(authority.issue(vec!["Köln".to_owned()], DAY).is_err(), "no host has such a name");
}

/// Certificate and key of an authority whose subject has more than a name.
fn foreign_authority() -> (String, String) {
    let mut params = rcgen::CertificateParams::default();
    params.distinguished_name.push(rcgen::DnType::OrganizationName, "somebody else");
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let key = rcgen::KeyPair::generate().expect("a key");
    (params.self_signed(&key).expect("signed").pem(), key.serialize_pem())
}

#[test]
fn the_end_of_the_first_certificate_is_known() {
    let (authority, now) = (TestAuthority::new(), SystemTime::now());
    let ends = authority.keys_for(&["a"], now..now + 3 * DAY).ends().expect("there are two");
    let left = ends.duration_since(now).expect("it is in the future");
    assert!(left <= DAY && left > DAY / 2, "the authority ends first, not in {left:?}");
    assert_eq!(TlsKeys::load(TlsFiles::default()).expect("nothing to read").ends(), None);
}

#[test]
fn a_replicas_certificate_is_checked_against_its_own_trust_at_any_time() {
    let (authority, foreign, now) = (TestAuthority::new(), TestAuthority::new(), SystemTime::now());
    let early = authority.keys_for(&["1.replica.signpost"], now + DAY..now + 2 * DAY);
    assert_eq!(early.replica_problem(), None);
    let mixed = TlsFiles { authority: foreign.files().authority, ..authority.files() };
    let problem = TlsKeys::load(mixed).expect("read").replica_problem();
    assert!(problem.expect("another authority").contains("do not accept it"));
}

#[test]
fn a_key_that_came_through_a_pipe_stays_when_the_files_are_read_again() {
    let authority = TestAuthority::new();
    authority.keys(&["server.example"]);
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    writer.write_all(&fs::read(authority.files().key.unwrap()).unwrap()).expect("written");
    drop(writer);
    let key = Some(format!("/dev/fd/{}", reader.as_raw_fd()).into());
    let keys = TlsKeys::load(TlsFiles { key, ..authority.files() }).expect("loaded");
    assert!(!keys.reload().expect("nothing has changed"));
}
