//! Describes the records that users ask for. Each text lacks its subject, which is the user. Pure.

use std::collections::BTreeMap;

use super::settings;
use vltava_metadata::Image;
use vltava_protocol::acl::Acl;
use vltava_protocol::events::{Event, Kind};
use vltava_protocol::text::counted;
use vltava_protocol::types::TopicId;
use vltava_protocol::wire::stored::metadata::{MetadataRecord, PartitionRecord};
use vltava_raft::events::VersionedRecord;
use vltava_security::vocabulary::in_words;

/// The events of `records`, which are not in `image` yet.
pub(super) fn of(image: &Image, records: &[VersionedRecord]) -> Vec<Event> {
    let mut new_partitions = BTreeMap::<TopicId, Vec<&PartitionRecord>>::new();
    for (record, _) in records {
        // A mirror raises the leader epoch of a known partition with the same kind of record.
        if let MetadataRecord::Partition(partition) = record
            && image.topics.partition_by_id(partition.topic_id, partition.partition_id).is_none()
        {
            new_partitions.entry(partition.topic_id).or_default().push(partition);
        }
    }
    let mut events = Vec::from_iter(records.iter().filter_map(|(record, _)| {
        let MetadataRecord::Topic(topic) = record else { return of_record(image, record) };
        let partitions = new_partitions.remove(&topic.topic_id)?;
        let replicas = counted(partitions.first()?.replicas.len(), "replica");
        let text = format!(
            "created the topic, with {} of {replicas}",
            counted(partitions.len(), "partition")
        );
        Some(Kind::Topic.event(text).of_topic(&topic.name))
    }));
    events.extend(new_partitions.into_iter().filter_map(|(id, added)| {
        let topic = image.topics.by_id(id)?;
        let before = topic.partitions.len();
        let text = format!("raised the partitions from {before} to {}", before + added.len());
        Some(Kind::Topic.event(text).of_topic(&topic.name))
    }));
    events
}

fn of_record(image: &Image, record: &MetadataRecord) -> Option<Event> {
    use MetadataRecord as Record;
    let password = |verb: &str, mechanism: i8, user: &str| {
        let bits = if mechanism == 1 { 256 } else { 512 };
        Kind::Access.event(format!("{verb} the SCRAM-SHA-{bits} password of the user {user}"))
    };
    let unregistered =
        |role, id| Kind::Cluster.event(format!("unregistered {role} {id}")).of_node(id);
    Some(match record {
        Record::RemoveTopic(it) => {
            Kind::Topic.event("deleted the topic").of_topic(image.topics.name(it.topic_id)?)
        }
        Record::Config(it) => settings::of_config(image, it)?,
        Record::ClientQuota(it) => settings::of_quota(image, it)?,
        Record::AccessControlEntry(it) => {
            Kind::Access.event(format!("added the ACL {}", in_words(&Acl::from(it))))
        }
        Record::RemoveAccessControlEntry(it) => Kind::Access
            .event(format!("removed the ACL {}", in_words(image.acls.by_id().get(&it.id)?))),
        Record::UserScramCredential(it) => {
            let exists = image.scram.get(it.mechanism, &it.name).is_some();
            password(if exists { "changed" } else { "set" }, it.mechanism, &it.name)
        }
        Record::RemoveUserScramCredential(it) => password("removed", it.mechanism, &it.name),
        // A token's id is its user name, and its secret follows from that.
        Record::DelegationToken(it) => {
            let verb = if image.delegation_tokens.contains_key(&it.token_id) {
                "moved the end of"
            } else {
                "created"
            };
            Kind::Access.event(format!("{verb} a delegation token of {}", it.owner))
        }
        Record::RemoveDelegationToken(it) => {
            let owner = &image.delegation_tokens.get(&it.token_id)?.owner;
            Kind::Access.event(format!("ended a delegation token of {owner}"))
        }
        Record::FeatureLevel(it) => {
            let levels = [image.features.level(&it.name), it.feature_level]
                .map(|level| Some(level.to_string()));
            Event { kind: Kind::Cluster, ..settings::changed(&it.name, "", levels, false)? }
        }
        Record::UnregisterBroker(it) => unregistered("broker", it.broker_id),
        Record::UnregisterController(it) => unregistered("controller", it.controller_id),
        _ => return None,
    })
}
