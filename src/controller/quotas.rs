//! AlterClientQuotas (KIP-546): sets and removes quotas. The API's handler has checked the caller's permission.
//!
//! An entity is a user, a client id, both, or an address. A part without a name is the default of its kind. Values are
//! stored as they come; `quota` finds the one that applies to a client.

use std::collections::{BTreeMap, HashSet};

use crate::requests::{Decision, code_and_message, take_records};
use vltava_metadata::Image;
use vltava_metadata::quotas::QuotaEntity;
use vltava_protocol::collect::CollectMap;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, EntityData, EntryData, EntryDataResponse,
};
use vltava_protocol::wire::stored::metadata::{
    ClientQuotaRecord, EntityData as RecordEntity, MetadataRecord,
};
use vltava_quotas::keys;
use vltava_raft::events::VersionedRecord;

/// The types of entities.
const TYPES: [&str; 3] = [keys::USER, keys::CLIENT_ID, keys::IP];

/// Sets and removes quotas; each entity succeeds or fails on its own.
pub(crate) fn alter(
    image: &Image,
    request: &AlterClientQuotasRequest,
) -> Decision<AlterClientQuotasResponse> {
    let mut records = Vec::new();
    let mut results: BTreeMap<QuotaEntity, Result<(), ApiError>> = BTreeMap::new();
    for entry in &request.entries {
        let entity = parse_entity(&entry.entity);
        let verdict = if results.contains_key(&entity) {
            Err(invalid(format!("Ignoring duplicate entity {}", format_entity(&entity))))
        } else {
            changes(entry, &entity).and_then(|ops| quota_records(image, &entity, &ops))
        };
        results.insert(entity, take_records(verdict, &mut records));
    }

    if request.validate_only {
        records.clear();
    }
    let entries = results.into_iter().map(|(entity, result)| entry_response(entity, &result));
    let response = AlterClientQuotasResponse { entries: entries.collect(), ..Default::default() };
    Decision::atomic(records, response)
}

fn invalid(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, why)
}

fn parse_entity(parts: &[EntityData]) -> QuotaEntity {
    parts.iter().map(|part| (part.entity_type.clone(), part.entity_name.clone())).collect_map()
}

/// Formats a quota entity as in Kafka's error messages.
fn format_entity(entity: &QuotaEntity) -> String {
    let parts =
        entity.iter().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("null")));
    format!("ClientQuotaEntity(entries={{{}}})", parts.collect::<Vec<_>>().join(", "))
}

/// The new value of each quota in `entry`, by key; `None` removes the quota.
fn changes<'a>(
    entry: &'a EntryData,
    entity: &QuotaEntity,
) -> Result<Vec<(&'a str, Option<f64>)>, ApiError> {
    let mut changes: Vec<(&str, Option<f64>)> = Vec::with_capacity(entry.ops.len());
    let mut keys = HashSet::new();
    for op in &entry.ops {
        if !keys.insert(op.key.as_str()) {
            // Kafka validates the entity again after recording it, and so reports it as a duplicate.
            return Err(invalid(format!("Ignoring duplicate entity {}", format_entity(entity))));
        }
        changes.push((&op.key, (!op.remove).then_some(op.value)));
    }
    Ok(changes)
}

/// Validates the entity and its new quotas, and returns a record for each quota that changes.
fn quota_records(
    image: &Image,
    entity: &QuotaEntity,
    changes: &[(&str, Option<f64>)],
) -> Result<Vec<VersionedRecord>, ApiError> {
    check_entity(entity)?;
    let is_address = entity.contains_key(keys::IP);
    let current = image.client_quotas.get(entity);
    let mut records = Vec::with_capacity(changes.len());
    for (key, value) in changes {
        let current_value = current.and_then(|quotas| quotas.get(*key)).copied();
        if let Some(value) = value {
            keys::check(is_address, key, *value)?;
        }
        // An unchanged value needs no record: tools set the same quotas again and again.
        if current_value != *value {
            records.push((MetadataRecord::ClientQuota(record(entity, key, *value)), 0));
        }
    }
    Ok(records)
}

/// Validates an entity with Kafka's checks, in Kafka's order. The entity maps each kind (user,
/// client id or IP address) to a name, or to `None` for the default of that kind.
fn check_entity(entity: &QuotaEntity) -> Result<(), ApiError> {
    if entity.is_empty() {
        return Err(invalid("Invalid empty client quota entity"));
    }
    for (kind, name) in entity {
        if !TYPES.contains(&kind.as_str()) {
            return Err(invalid(format!("Unhandled client quota entity type: {kind}")));
        }
        if name.as_deref() == Some("") {
            return Err(invalid(format!("Empty {kind} not supported")));
        }
    }

    let Some(ip) = entity.get(keys::IP) else { return Ok(()) };
    if entity.len() > 1 {
        return Err(invalid(
            "Invalid quota entity combination: a quota is for an address, or for users and clients",
        ));
    }
    match ip {
        Some(ip) if !keys::is_address(ip) => {
            Err(invalid(format!("{ip} is not a valid IP or resolvable host.")))
        }
        _ => Ok(()),
    }
}

fn record(entity: &QuotaEntity, key: &str, value: Option<f64>) -> ClientQuotaRecord {
    let part = |(kind, name): (&String, &Option<String>)| RecordEntity {
        entity_type: kind.clone(),
        entity_name: name.clone(),
        ..Default::default()
    };
    ClientQuotaRecord {
        entity: entity.iter().map(part).collect(),
        key: key.to_owned(),
        value: value.unwrap_or_default(),
        remove: value.is_none(),
        ..Default::default()
    }
}

fn entry_response(entity: QuotaEntity, result: &Result<(), ApiError>) -> EntryDataResponse {
    let (error_code, error_message) = code_and_message(result);
    let part =
        |(entity_type, entity_name)| EntityData { entity_type, entity_name, ..Default::default() };
    EntryDataResponse {
        error_code,
        error_message,
        entity: entity.into_iter().map(part).collect(),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_metadata::Delta;
    use vltava_protocol::wire::messages::alter_client_quotas::OpData;

    /// Parses `type=name … : key=value key=- …`, with `*` for a default.
    fn entry(text: &str) -> EntryData {
        let (entity, ops) = text.split_once(':').expect("an entity and what to do");
        let part = |text: &str| {
            let (kind, name) = text.split_once('=').expect("type=name");
            EntityData {
                entity_type: kind.to_owned(),
                entity_name: (name != "*").then(|| name.to_owned()),
                ..Default::default()
            }
        };
        let op = |text: &str| {
            let (key, value) = text.split_once('=').expect("key=value");
            OpData {
                key: key.to_owned(),
                value: value.parse().unwrap_or_default(),
                remove: value == "-",
                ..Default::default()
            }
        };
        EntryData {
            entity: entity.split_whitespace().map(part).collect(),
            ops: ops.split_whitespace().map(op).collect(),
            ..Default::default()
        }
    }

    #[test]
    fn quotas_change_as_kafka_changes_them() {
        let mut delta = Delta::new(&Image::default());
        for (texts, records, says) in [
            (vec!["user=u : producer_byte_rate=5 request_percentage=0.5"], 2, "ok"),
            (vec!["user=u : producer_byte_rate=5 consumer_byte_rate=-"], 0, "ok"),
            (vec!["user=* client-id=* : producer_byte_rate=7"], 1, "ok"),
            (vec!["user=u : request_percentage=- producer_byte_rate=6"], 2, "ok"),
            (vec!["ip=10.0.0.1 : connection_creation_rate=6"], 1, "ok"),
            (vec!["ip=* : connection_creation_rate=6"], 1, "ok"),
            (vec![" : producer_byte_rate=5"], 0, "Invalid empty client quota entity"),
            (
                vec!["colour=u : producer_byte_rate=5"],
                0,
                "Unhandled client quota entity type: colour",
            ),
            (vec!["user= : producer_byte_rate=5"], 0, "Empty user not supported"),
            (
                vec!["user=u : producer_byte_rate=0"],
                0,
                "Quota producer_byte_rate must be greater than 0",
            ),
            (
                vec!["user=u : connection_creation_rate=1"],
                0,
                "Invalid configuration key connection_creation_rate",
            ),
            (
                vec!["ip=a_b : connection_creation_rate=1"],
                0,
                "a_b is not a valid IP or resolvable host.",
            ),
            (
                vec!["ip=10.0.0.1 user=u : connection_creation_rate=1"],
                0,
                "Invalid quota entity combination: a quota is for an address, or for users and clients",
            ),
            (
                vec!["user=u : producer_byte_rate=5 producer_byte_rate=6"],
                0,
                "Ignoring duplicate entity ClientQuotaEntity(entries={user=u})",
            ),
            (
                vec!["user=x : producer_byte_rate=5", "user=x : consumer_byte_rate=6"],
                1,
                "Ignoring duplicate entity ClientQuotaEntity(entries={user=x})",
            ),
        ] {
            let entries = texts.iter().map(|text| entry(text)).collect();
            let request = AlterClientQuotasRequest { entries, ..Default::default() };
            let decision = alter(delta.image(), &request);
            assert_eq!(decision.records.len(), records, "{texts:?}");
            let told = decision.reply.entries.first().expect("an answer");
            assert_eq!(told.error_message.as_deref().unwrap_or("ok"), says, "{texts:?}");
            for (record, _) in &decision.records {
                delta.replay(record).expect("a record that fits");
            }
        }
        let entity = QuotaEntity::from([("user".to_owned(), Some("u".to_owned()))]);
        let left = delta.image().client_quotas.get(&entity).expect("quotas");
        assert_eq!(
            left.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>(),
            ["producer_byte_rate=6"]
        );
    }

    #[test]
    fn validate_only_writes_no_records() {
        let entries = vec![entry("user=u : producer_byte_rate=5")];
        let request =
            AlterClientQuotasRequest { entries, validate_only: true, ..Default::default() };
        let decision = alter(&Image::default(), &request);
        assert!(decision.records.is_empty() && decision.reply.entries[0].error_code == 0);
    }
}
