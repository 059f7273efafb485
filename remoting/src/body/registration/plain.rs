//! Registrations in JSON: RocketMQ's `RegisterBrokerBody`, and the table of topics alone, which
//! brokers before 3.0.11 sent.

use serde_json::value::RawValue;
use serde_json::{Result, json};

use super::RegisterBody;
use crate::body::json::{
    self, Allowance, Object as _, Scalar as _, exactly, list, object, table, table_by,
};
use crate::body::{
    FILTER_SERVERS_MAX, MAPPING_VERSION, REGISTER_BODY_VERSION, TOPICS_MAX, TopicConfig,
};
use crate::raw_json::{for_each_field, for_each_member, text_of};

/// Reads a `RegisterBrokerBody`.
pub(super) fn registration(body: &RawValue, allowance: &Allowance) -> Result<RegisterBody> {
    let mut read = RegisterBody { filter_servers: Some(Vec::new()), ..RegisterBody::default() };
    for_each_member(body, |name: String, value| match &*name {
        "filterServerList" => filter_servers(value, allowance).map(|all| read.filter_servers = all),
        "topicConfigSerializeWrapper" if value.get() != "null" => {
            read_tables(&mut read, value, allowance)
        }
        _ => Ok(()),
    })?;
    Ok(read)
}

/// Reads a table of topics alone.
pub(super) fn tables_alone(body: &RawValue, allowance: &Allowance) -> Result<RegisterBody> {
    let mut read = RegisterBody::default();
    read_tables(&mut read, body, allowance)?;
    Ok(read)
}

/// Reads a list of filter servers. Null is not an empty list: it leaves the known ones as they are.
pub(super) fn filter_servers(
    servers: &RawValue,
    allowance: &Allowance,
) -> Result<Option<Vec<String>>> {
    if servers.get() == "null" {
        return Ok(None);
    }
    list(FILTER_SERVERS_MAX, exactly)(servers, allowance).map(Some)
}

/// Reads RocketMQ's `TopicConfigSerializeWrapper`, or of 5.x `TopicConfigAndMappingSerializeWrapper`.
fn read_tables(into: &mut RegisterBody, wrapper: &RawValue, allowance: &Allowance) -> Result<()> {
    for_each_field(wrapper, |name, value| {
        match name {
            "dataVersion" => into.data_version = object(value, allowance)?,
            "topicConfigTable" => into.topics = table_by(TOPICS_MAX, topic)(value, allowance)?,
            "topicQueueMappingInfoMap" => {
                into.mapping_infos = table(TOPICS_MAX, object)(value, allowance)?;
            }
            _ => {}
        }
        Ok(())
    })
}

/// Reads one topic. As in RocketMQ the name inside the topic counts, and the key only if there is none.
fn topic(key: String, topic: &RawValue, allowance: &Allowance) -> Result<(String, TopicConfig)> {
    let (mut name, mut config) = (key, TopicConfig::default());
    for_each_field(topic, |field, value| {
        if field != "topicName" {
            return config.read_field(field, value, allowance);
        }
        if text_of(value)?.is_some_and(|own_name| own_name != name) {
            name = String::read(value, allowance)?.unwrap_or_default();
        }
        Ok(())
    })?;
    Ok((name, config))
}

/// Writes what a broker of this version sends. Integer keys have no quotes, as fastjson writes them.
pub(super) fn encode(body: &RegisterBody, version: i32) -> Vec<u8> {
    let is_5 = version >= MAPPING_VERSION;
    let topics = body.topics.iter().map(|(name, config)| {
        let mut topic = json!(config);
        topic["topicFilterType"] = "SINGLE_TAG".into();
        topic["topicName"] = name.as_str().into();
        if is_5 {
            topic["attributes"] = json!({});
        }
        (name.as_str(), json::standard(&topic))
    });
    let tables = [
        Some(("dataVersion", body.data_version.to_json(version))),
        is_5.then(|| ("mappingDataVersion", body.data_version.to_json(version))),
        Some(("topicConfigTable", json::object_of(topics))),
        is_5.then(|| ("topicQueueMappingDetailMap", b"{}".to_vec())),
        is_5.then(|| ("topicQueueMappingInfoMap", json::legacy(&body.mapping_infos))),
    ];
    let tables = json::object_of(tables.into_iter().flatten());
    if version < REGISTER_BODY_VERSION {
        return tables;
    }
    let servers = json::standard(&body.filter_servers);
    json::object_of([("filterServerList", servers), ("topicConfigSerializeWrapper", tables)])
}
