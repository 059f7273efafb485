//! Schemas have the fields of the Rust types, also those that no other test sends or gets.

use std::collections::{BTreeMap, BTreeSet};

use serde_aux::serde_introspection::serde_introspect as names_of;
use signpost_api as types;
use signpost_namesrv::fake_log::{mapping, registration};
use signpost_namesrv::routes::command::{QueueMapping, Register, RouteCommand};

use super::assert_same;
use crate::description::{DESCRIPTION, entries};
use crate::fixture::TestApi;

macro_rules! by_name {
    ($($name:ident)*) => { BTreeMap::from([$((stringify!($name), names_of::<types::$name>())),*]) };
}

#[test]
fn each_schema_has_the_fields_of_the_type_with_its_name() {
    let mut known = by_name! {
        AccessMode AccessRole AccessStatus AddMember Alarm Alarms Author BrokerEntry BrokerList ChangeTopic ClusterList
        ClusterStatus CredentialEntry DataVersion DrainChanged DrainEntry DrainList Event Events Explanation Finding
        Heartbeat Kv KvNamespace Member MemberProblem MissingBroker NewProof Patch Patched PermissionChanged Probe
        Problem ProofAdded ProofEntry PutAccessMode PutCredential PutDrain PutKv QueueData Refusals RefusedCalls
        Registered Registration Renewed Routes SigningKey TopicChanged TopicConfig TopicList TopicSettings
        TransferLeader UpgradeFinished WritePermission Written ElectMaster Election GroupEntry GroupList GroupMember
        PreferMaster GroupRoles Join Joined MemberLog MemberProgress PutInSync Presence PresenceHeld
    };
    known.insert("EventKind", &types::EVENT_KINDS);
    known.insert("QueueMapping", names_of::<QueueMapping>());
    let served =
        known.iter().flat_map(|(name, fields)| fields.iter().map(move |it| format!("{name}.{it}")));
    let mut described = BTreeSet::new();
    // The server writes these two with other types than clients read them. The next test has all their fields.
    let schemas = entries(&DESCRIPTION.document["components"]["schemas"]);
    for (name, schema) in schemas.filter(|(name, _)| !matches!(&name[..], "Route" | "BrokerData")) {
        let forms = schema["oneOf"].as_array().into_iter().flatten().chain([schema]);
        let fields = forms.flat_map(|form| entries(&form["properties"])).map(|(field, _)| &**field);
        let values = schema["enum"].as_array().into_iter().flatten().filter_map(|it| it.as_str());
        described.extend(fields.chain(values).map(|it| format!("{name}.{it}")));
    }
    assert_same(&served.collect(), &described);
}

#[tokio::test(start_paused = true)]
async fn a_route_with_all_that_stock_brokers_can_add_is_described() {
    let api = TestApi::start_with(|config| config.order_message_enable = true);
    api.log.apply(RouteCommand::Register(Register {
        zone: Some("north".into()),
        filter_servers: Some(vec!["filter:1".into()]),
        mappings: [("T".into(), mapping("broker-a", 5))].into(),
        ..registration("broker-a", 1, &["T"])
    }));
    api.put("/v1/kv/ORDER_TOPIC_CONFIG/T", r#"{"value":"broker-a:4"}"#).await;
    let route = api.get("/v1/routes/T").await.json();
    for (name, answer) in [("Route", &route), ("BrokerData", &route["brokerDatas"][0])] {
        let fields = |object| entries(object).map(|(field, _)| field.clone()).collect();
        let schema = &DESCRIPTION.document["components"]["schemas"][name];
        assert_same(&fields(answer), &fields(&schema["properties"]));
    }
}
