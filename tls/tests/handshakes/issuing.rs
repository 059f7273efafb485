//! Authorities that are opened again.

use signpost_tls::issue::{Authority, IssueError};
use signpost_tls::{ServerCheck, TlsFiles, TlsKeys};

use crate::{DAY, TestAuthority, meet};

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
        let error = Authority::open(certificate, key).err().expect(problem).to_string();
        assert!(error.contains(problem), "{error}");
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
    let authority = TestAuthority::new();
    let ends = authority.keys(&["server.example"]).ends().expect("there are two");
    let left = ends.duration_since(std::time::SystemTime::now()).expect("it is in the future");
    assert!(left <= DAY && left > DAY / 2, "{left:?}");
    assert_eq!(TlsKeys::load(TlsFiles::default()).expect("nothing to read").ends(), None);
}
