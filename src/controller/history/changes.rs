//! Describes the changes that users ask for, as events for the cluster's history, a log for
//! operators of who changed what. Each text lacks its subject ("deleted the topic"): the caller
//! adds the user. Pure.

use std::collections::BTreeMap;

use super::settings;
use vltava_metadata::Image;
use vltava_protocol::acl::Acl;
use vltava_protocol::events::{Event, Kind};
use vltava_protocol::text::counted;
use vltava_protocol::types::{NodeId, TopicId};
use vltava_protocol::wire::stored::metadata::{MetadataRecord, PartitionRecord};
use vltava_raft::events::VersionedRecord;
use vltava_security::vocabulary::in_words;

/// The events of `records`, which are not applied to `image` yet. New partitions are summed up in
/// one event for each topic.
pub(super) fn describe_records(image: &Image, records: &[VersionedRecord]) -> Vec<Event> {
    let mut new_partitions = BTreeMap::<TopicId, Vec<&PartitionRecord>>::new();
    for (record, _) in records {
        // A `PartitionRecord` does not always create a partition: a cluster mirror also writes one
        // to raise the leader epoch of an existing partition. So check that the image lacks it.
        if let MetadataRecord::Partition(partition) = record
            && image.topics.partition_by_id(partition.topic_id, partition.partition_id).is_none()
        {
            new_partitions.entry(partition.topic_id).or_default().push(partition);
        }
    }

    let mut events = Vec::new();
    for (record, _) in records {
        let MetadataRecord::Topic(topic) = record else {
            events.extend(describe_record(image, record));
            continue;
        };
        if let Some(partitions) = new_partitions.remove(&topic.topic_id)
            && let Some(first) = partitions.first()
        {
            let replicas = counted(first.replicas.len(), "replica");
            let text = format!(
                "created the topic, with {} of {replicas}",
                counted(partitions.len(), "partition")
            );
            events.push(Kind::Topic.event(text).with_topic(&topic.name));
        }
    }

    // The remaining new partitions belong to existing topics.
    for (id, added) in new_partitions {
        let Some(topic) = image.topics.by_id(id) else { continue };
        let before = topic.partitions.len();
        let text = format!("raised the partitions from {before} to {}", before + added.len());
        events.push(Kind::Topic.event(text).with_topic(&topic.name));
    }
    events
}

/// The event of one record; `None` for a record that the history does not show.
fn describe_record(image: &Image, record: &MetadataRecord) -> Option<Event> {
    use MetadataRecord as Record;
    Some(match record {
        Record::RemoveTopic(record) => {
            Kind::Topic.event("deleted the topic").with_topic(image.topics.name(record.topic_id)?)
        }
        Record::Config(record) => settings::describe_config(image, record)?,
        Record::ClientQuota(record) => settings::describe_quota(image, record)?,
        Record::AccessControlEntry(record) => {
            Kind::Access.event(format!("added the ACL {}", in_words(&Acl::from(record))))
        }
        Record::RemoveAccessControlEntry(record) => Kind::Access
            .event(format!("removed the ACL {}", in_words(image.acls.by_id().get(&record.id)?))),
        Record::UserScramCredential(record) => {
            let exists = image.scram.get(record.mechanism, &record.name).is_some();
            password_event(if exists { "changed" } else { "set" }, record.mechanism, &record.name)
        }
        Record::RemoveUserScramCredential(record) => {
            password_event("removed", record.mechanism, &record.name)
        }
        // The text leaves out the token's id, because the token's secret is derived from it.
        Record::DelegationToken(record) => {
            let verb = if image.delegation_tokens.contains_key(&record.token_id) {
                "moved the end of"
            } else {
                "created"
            };
            Kind::Access.event(format!("{verb} a delegation token of {}", record.owner))
        }
        Record::RemoveDelegationToken(record) => {
            let owner = &image.delegation_tokens.get(&record.token_id)?.owner;
            Kind::Access.event(format!("ended a delegation token of {owner}"))
        }
        Record::FeatureLevel(record) => {
            // A feature's old and new level are worded like a change of a setting.
            let levels = [image.features.level(&record.name), record.feature_level]
                .map(|level| Some(level.to_string()));
            let is_secret = false;
            let owner_words = "";
            let event = settings::describe_change(&record.name, owner_words, levels, is_secret)?;
            Event { kind: Kind::Cluster, ..event }
        }
        Record::UnregisterBroker(record) => unregistration_event("broker", record.broker_id),
        Record::UnregisterController(record) => {
            unregistration_event("controller", record.controller_id)
        }
        _ => return None,
    })
}

/// `mechanism` is Kafka's code: 1 for SCRAM-SHA-256, and 2 for SCRAM-SHA-512.
fn password_event(verb: &str, mechanism: i8, user: &str) -> Event {
    let bits = if mechanism == 1 { 256 } else { 512 };
    Kind::Access.event(format!("{verb} the SCRAM-SHA-{bits} password of the user {user}"))
}

fn unregistration_event(role: &str, id: NodeId) -> Event {
    Kind::Cluster.event(format!("unregistered {role} {id}")).with_node(id)
}
