//! Examples of the bodies, byte by byte where the bytes are promised.

use super::*;

#[test]
fn the_registration_of_the_docs_is_read() {
    let text = r#"{"incarnation":8273,"seq":1,"address":"host:1","haAddress":"host:2","dataVersion":
        {"counter":1,"timestamp":0,"stateVersion":0},"topics":{"TopicA":{"readQueueNums":4,
        "writeQueueNums":4,"perm":6,"topicSysFlag":0,"order":false}},"filterServers":[],
        "leaseTtlMs":120000}"#;
    let registration: Registration = serde_json::from_str(text).expect("a valid example");
    assert_eq!(registration.incarnation, Some(8273));
    assert_eq!(registration.topics["TopicA"].write_queue_nums, 4);
    assert_eq!(registration.filter_servers, Some(vec![]));
    let again: Registration =
        serde_json::from_str(&serde_json::to_string(&registration).unwrap()).unwrap();
    assert_eq!(again, registration);
}

#[test]
fn absent_means_null_and_defaults_hold() {
    let bare: Registration = serde_json::from_str(r#"{"address":"h:1"}"#).unwrap();
    let nulls: Registration = serde_json::from_str(
        r#"{"address":"h:1","incarnation":null,"topics":null,"filterServers":null}"#,
    )
    .unwrap();
    assert_eq!(bare, nulls);
    assert_eq!(serde_json::to_string(&bare).unwrap(), r#"{"address":"h:1","topics":{}}"#);
    let topic: TopicConfig = serde_json::from_str("{}").unwrap();
    assert_eq!(topic, TopicConfig::default());
    assert_eq!((topic.read_queue_nums, topic.write_queue_nums, topic.perm), (16, 16, 6));
    let fields = serde_json::to_value(&topic).unwrap();
    for field in fields.as_object().unwrap().keys() {
        let null: TopicConfig = serde_json::from_str(&format!(r#"{{"{field}":null}}"#)).unwrap();
        assert_eq!(null, topic, "{field}");
    }
    let nulls = r#"{"counter":null,"timestamp":null,"stateVersion":null}"#;
    assert_eq!(serde_json::from_str::<DataVersion>(nulls).unwrap(), DataVersion::default());
}

#[test]
fn requests_refuse_typos_and_answers_tolerate_news() {
    assert!(serde_json::from_str::<Registration>(r#"{"address":"h:1","topic":{}}"#).is_err());
    assert!(serde_json::from_str::<Heartbeat>(r#"{"epoch":1,"incarnatoin":2}"#).is_err());
    assert!(serde_json::from_str::<Renewed>(r#"{"epoch":1,"leaseTtlMs":2,"news":3}"#).is_ok());
    assert!(serde_json::from_str::<Problem>(r#"{"status":503,"news":[1]}"#).is_ok());
}

#[test]
fn conflicts_are_typed_only_on_409() {
    let conflict = |status, reason: &str| {
        Problem { status, reason: Some(reason.into()), ..Problem::default() }.conflict()
    };
    assert_eq!(conflict(409, "superseded"), Some(Conflict::Superseded));
    assert_eq!(conflict(409, "stale"), Some(Conflict::Stale));
    assert_eq!(conflict(503, "superseded"), None);
    assert_eq!(conflict(409, "of-a-later-version"), None);
}

#[test]
fn names_are_percent_encoded() {
    assert_eq!(headers::encode_name("%RETRY%g|1"), "%25RETRY%25g%7C1");
    assert_eq!(headers::encode_name("Topic_A-1.~"), "Topic_A-1.~");
    assert_eq!(headers::encode_name("a/b c,é"), "a%2Fb%20c%2C%C3%A9");
}

#[test]
fn a_secret_is_sent_and_not_shown() {
    let key = SigningKey { access_key: "broker-a".into(), secret_key: "hidden-from-logs".into() };
    let proof = NewProof::SigningKey(key);
    let shown = format!("{proof:?}");
    assert!(shown.contains("broker-a") && !shown.contains("hidden-from-logs"), "{shown}");
    assert!(serde_json::to_string(&proof).unwrap().contains("hidden-from-logs"));
}

#[test]
fn only_the_mode_must_be_given() {
    let mode: PutAccessMode = serde_json::from_str(r#"{"mode":"observe"}"#).unwrap();
    assert_eq!(mode, PutAccessMode { mode: AccessMode::Observe, ..PutAccessMode::default() });
    let nulls = r#"{"mode":"observe","anonymousReads":null,"force":null}"#;
    assert_eq!(serde_json::from_str::<PutAccessMode>(nulls).unwrap(), mode);
    let reader: PutCredential = serde_json::from_str(r#"{"role":"reader"}"#).unwrap();
    assert!(reader.brokers.is_empty());
    let role = |role: AccessRole| serde_json::to_string(&role).unwrap();
    for known in [AccessRole::Reader, AccessRole::Broker, AccessRole::Admin] {
        assert_eq!(role(known), format!("\"{known}\""), "shown as it is written");
    }
}

#[test]
fn each_kind_of_proof_has_its_own_field() {
    let key = SigningKey { access_key: "a".into(), secret_key: "s".into() };
    for (proof, text) in [
        (NewProof::TokenSha256("00ff".into()), r#"{"tokenSha256":"00ff"}"#),
        (NewProof::SigningKey(key), r#"{"signingKey":{"accessKey":"a","secretKey":"s"}}"#),
        (NewProof::Certificate("b.example".into()), r#"{"certificate":"b.example"}"#),
        (NewProof::Network("10.0.0.0/8".into()), r#"{"network":"10.0.0.0/8"}"#),
    ] {
        assert_eq!(serde_json::to_string(&proof).unwrap(), text);
        assert_eq!(serde_json::from_str::<NewProof>(text).unwrap(), proof);
    }
    let typo = r#"{"signingKey":{"accessKey":"a","secretkey":"s"}}"#;
    assert!(serde_json::from_str::<NewProof>(typo).is_err());
}
