//! Checks the restoring of a topic by `vltava undo`, which creates a new topic from the deleted
//! records that brokers have kept on disk. These records must not become readable for anybody who
//! could not read them before. And a *namesake*, an existing topic with the name of the restored
//! one, must lose no records when it *gives way*: it is deleted, and then restored under another
//! name.

use super::RequestStamp;
use crate::machine::Machine;
use vltava_config::master_key;
use vltava_metadata::acls::PREFIXED;
use vltava_metadata::configs::ConfigMap;
use vltava_metadata::own_settings::ENCRYPTION_KEY;
use vltava_metadata::topics::{TopicImage, is_reserved};
use vltava_metadata::{Image, masks, support, tables, undo};
use vltava_protocol::acl::Acl;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::setting::UNDO_SOURCE;
use vltava_protocol::json::decode;
use vltava_protocol::types::{Millis, NodeId, OFFSETS_TOPIC, PartitionId, Uuid};
use vltava_protocol::undo::{Account, Change, DestructiveChange, Source, Topic};
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_security::vocabulary::{self, Operation, PermissionType};

/// ACLs that were removed so shortly before a topic count as removed with it. Tools remove them in either order.
const TOGETHER_MS: Millis = 10 * 60 * 1_000;
/// The settings of a restored topic that keep its records from being deleted again.
const UNLIMITED: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

fn refuse(text: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidRequest, text)
}

/// What is noted about a topic that is about to be deleted, for later warnings: its ACLs, and the
/// broker and directory that lead each partition of the offsets topic.
pub(super) fn account(image: &Image, topic: &str) -> Account {
    let mut coordinators: Vec<(NodeId, Uuid, Vec<PartitionId>)> = Vec::new();
    let offsets = image.topics.by_name(OFFSETS_TOPIC);
    for (number, partition) in offsets.into_iter().flat_map(|topic| topic.partitions.iter()) {
        let Some(leader) = partition.leader() else { continue };
        let dir = partition.directory(leader).unwrap_or_default();
        let existing =
            coordinators.iter_mut().find(|(id, known_dir, _)| (*id, *known_dir) == (leader, dir));
        match existing {
            Some((.., numbers)) => numbers.push(number),
            None => coordinators.push((leader, dir, vec![number])),
        }
    }
    Account { acls: topic_acls(image, topic), coordinators }
}

/// Whether the topic is to be restored from records that `vltava undo` has kept.
pub(crate) fn asks_for_restore(topic: &CreatableTopic) -> bool {
    topic.configs.iter().any(|config| config.name == UNDO_SOURCE)
}

impl Machine {
    /// If the `settings` of the new topic `name` ask for kept records, checks that these may be
    /// restored, and returns where they come from. `settings` are then replaced by those of the
    /// records' topic. Returns `None` for an ordinary new topic.
    pub(crate) fn resolve_restore_source(
        &self,
        name: &str,
        settings: &mut ConfigMap,
        stamp: &RequestStamp,
    ) -> Result<Option<Source>, ApiError> {
        let Some(text) = settings.get(UNDO_SOURCE) else { return Ok(None) };
        let mut source = match decode::<Source>(text) {
            // The partitions' leader epoch must leave room for later elections.
            Ok(source)
                if (1..i32::MAX / 2).contains(&source.epoch) && text.len() <= Source::BYTES_MAX =>
            {
                source
            }
            _ => return Err(refuse(format!("{UNDO_SOURCE} cannot be read."))),
        };

        // The records come from a deleted topic, or from the deleted start of a topic that still
        // exists. `former` describes that topic, and only a deleted topic has a stored `deletion`.
        let image = self.image();
        let is_from_existing_topic = source.since.is_some();
        let (former, deletion) = if is_from_existing_topic {
            let topic = image.topics.by_id(source.topic_id);
            (topic.map(|topic| undo::describe(image, topic)), None)
        } else {
            undo::deleted(image, source.topic_id).unzip()
        };
        let former = former
            .filter(|former| former.name == source.topic)
            .ok_or_else(|| refuse("The topic of the records is unknown.".to_owned()))?;

        // Refuse to restore the same records twice by accident. The sender says how often it has
        // seen them restored, and the controller may know of more. If the sender's broker lags, the
        // sender may even take the restored topic for a namesake, and ask to replace it.
        let has_same_records =
            |other: &Source| (other.topic_id, other.since) == (former.id, source.since);
        let namesake_source = image.topics.id(name).and_then(|id| undo::source(image, id));
        let is_own_namesake = source.namesake_as.is_some()
            && namesake_source.is_some_and(|namesake_source| has_same_records(&namesake_source));
        let was_restored_meanwhile = source.times_restored.is_some_and(|times_seen| {
            times_seen < undo::sources(image).filter(has_same_records).count()
        });
        if is_own_namesake || was_restored_meanwhile {
            let text = "Another command has restored these records meanwhile.";
            return Err(ApiError::new(ErrorCode::TopicAlreadyExists, text));
        }
        if let Some(why) = self.obstacle(&former, name) {
            return Err(refuse(why));
        }

        // The controller finds the namesake itself. `namesake_as` is the name under which it is to
        // return.
        source.namesake = None;
        if let Some((namesake, new_name)) = self.topic(name).zip(source.namesake_as.as_deref()) {
            self.check_giving_way(namesake, new_name)?;
            source.namesake = Some(namesake.id);
        }
        // The sender may ask to be stopped by warnings, to show them to the operator first.
        if source.asks_warnings
            && let Some(deletion) = deletion
        {
            let warnings = self.warnings(&deletion, &former, name, stamp);
            if !warnings.is_empty() {
                return Err(ApiError::new(ErrorCode::PolicyViolation, warnings.join("\n")));
            }
        }
        if source.namesake.is_none() {
            self.check_name(name)?;
        }

        *settings = former.settings;
        // The namesake's producers go on writing under this name, and rely on its encryption.
        let namesake = source.namesake.and_then(|id| image.topics.by_id(id));
        if let Some(namesake) = namesake
            && let Some(key) = undo::describe(image, namesake).settings.remove(ENCRYPTION_KEY)
            && master_key(&key).is_some()
        {
            settings.insert(ENCRYPTION_KEY.to_owned(), key);
        }
        // Keep `iceberg.mode` only under the old name. Under another name, the records would be
        // copied into a second Iceberg table.
        settings.retain(|key, _| key != tables::MODE || name == former.name);
        // Records from the start of a topic are old, so retention or compaction would delete them
        // again. `UNLIMITED` has the settings that prevent both.
        if is_from_existing_topic {
            settings.extend(UNLIMITED.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        Ok(Some(source))
    }

    /// Checks that the topic `namesake` can give way: all its records can return under the name
    /// `new`.
    fn check_giving_way(&self, namesake: &TopicImage, new: &str) -> Result<(), ApiError> {
        let mut brokers = namesake.partitions.iter().flat_map(|(_, partition)| &partition.replicas);
        let unable = brokers.find(|id| !support::UNDO.is_on_broker(self.image(), **id));
        let why = if self.config.undo_window_ms() == 0 {
            Some("undo.window.ms is 0.".to_owned())
        } else if let Some(id) = unable {
            Some(format!("Broker {id} runs Kafka or an earlier release."))
        } else {
            let taken = self.check_name(new).err().map(|error| error.text().to_owned());
            taken.or_else(|| self.obstacle(&undo::describe(self.image(), namesake), new))
        };
        let Some(why) = why else { return Ok(()) };
        let name = &namesake.name;
        Err(refuse(format!("A topic {name} exists, and its records cannot move to {new}. {why}")))
    }

    /// The reason why the records of `former` must not return under the name `new`.
    fn obstacle(&self, former: &Topic, new: &str) -> Option<String> {
        let old = former.name.as_str();
        if let Some(kind) = &former.obstacle {
            return Some(format!("{old} is {kind}, and such a topic cannot be restored."));
        }
        if old != new && masks::tags_in(&former.settings).next().is_some() {
            return Some(format!(
                "{old} has masked fields, which would be in clear under another name."
            ));
        }
        let reader = self.new_reader(&topic_acls(self.image(), old), new)?;
        Some(format!(
            "{reader} could read {new}, but not {old}: choose another name, or change the ACLs."
        ))
    }

    /// Returns warnings about what has changed since the `deletion` of the topic `former`, and
    /// matters if it is restored under the name `new`: its ACLs, the tags of its schemas, and the
    /// groups' offsets.
    fn warnings(
        &self,
        deletion: &DestructiveChange,
        former: &Topic,
        new: &str,
        stamp: &RequestStamp,
    ) -> Vec<String> {
        let image = self.image();
        let old = former.name.as_str();
        // The account is what the controller noted at the deletion: the topic's ACLs, and the disks
        // with the groups' offsets. It is missing if it was too long; the present ACLs then stand
        // in.
        let account = deletion.account.as_ref();
        let mut former_acls =
            account.map_or_else(|| topic_acls(image, old), |account| account.acls.clone());

        // ACLs that were removed with the topic, or since, protected it too. A removal up to
        // `TOGETHER_MS` before the deletion counts as part of it.
        for (_, act) in undo::acts(image, "acls") {
            if let Change::Acls(removed) = act.change
                && act.time >= deletion.time.saturating_sub(TOGETHER_MS)
            {
                former_acls.extend(removed.into_iter().filter(|acl| applies(acl, old)));
            }
        }

        let mut lines = Vec::from_iter(self.new_reader(&former_acls, new).map(|reader| {
            format!("{reader} could not read {old} before its deletion, and can read {new}: restore its ACLs first")
        }));
        // After the undo window the schemas may be gone, whose tags say which fields are to be
        // masked.
        let is_late = stamp.time.saturating_sub(deletion.time) > self.config.undo_window_ms();
        if is_late && masks::tags_in(&former.settings).next().is_some() {
            lines.push(format!("the window has ended, so the tags of {old} may have left the registry: check its schemas"));
        }

        // The groups' offsets for the topic are kept on the disks that coordinated them at the
        // deletion. `offsets_partitions` are the partitions of the offsets topic that such a disk
        // held.
        for (broker, dir, offsets_partitions) in
            account.iter().flat_map(|account| &account.coordinators)
        {
            let moved = offsets_partitions
                .iter()
                .filter(|&&number| !is_still_on_disk(image, number, *broker, dir))
                .count();
            if moved > 0 {
                lines.push(format!(
                    "groups may lack their offsets: broker {broker} kept them, and {moved} partitions of {OFFSETS_TOPIC} have left its disk since"
                ));
            }
        }
        lines
    }

    /// A principal that may read the topic `new`, but could not read a topic with the ACLs `old`.
    fn new_reader(&self, old: &[Acl], new: &str) -> Option<String> {
        let is_open = self.config.allow_everyone_if_no_acl_found();
        new_reader(old, &topic_acls(self.image(), new), is_open).map(str::to_owned)
    }
}

/// Whether partition `number` of the offsets topic still has a replica in directory `dir` of
/// `broker`. A reserved `dir` was unknown, and matches any directory.
fn is_still_on_disk(image: &Image, number: PartitionId, broker: NodeId, dir: &Uuid) -> bool {
    let Some(partition) = image.topics.partition(OFFSETS_TOPIC, number) else { return false };
    partition.is_replica(broker)
        && image.cluster.broker(broker).is_some()
        && (is_reserved(dir) || partition.directory(broker) == Some(*dir))
}

/// Whether the resource pattern of `acl` matches the topic.
fn applies(acl: &Acl, topic: &str) -> bool {
    acl.resource_type == vocabulary::ResourceType::Topic.code()
        && match acl.pattern_type {
            PREFIXED => topic.starts_with(&acl.resource_name),
            _ => [topic, "*"].contains(&acl.resource_name.as_str()),
        }
}

fn topic_acls(image: &Image, topic: &str) -> Vec<Acl> {
    image
        .acls
        .by_id()
        .values()
        .filter(|acl| applies(acl, topic))
        .map(|acl| Acl::clone(acl))
        .collect()
}

/// A principal that may read a topic with the ACLs `new`, but not a topic with the ACLs `old`.
/// `is_open` is `allow.everyone.if.no.acl.found`.
fn new_reader<'a>(old: &'a [Acl], new: &'a [Acl], is_open: bool) -> Option<&'a str> {
    if is_open && (old.is_empty() || new.is_empty()) {
        return (!old.is_empty()).then_some("Everybody");
    }

    let allow = PermissionType::Allow.code();
    if let Some(new_grant) = find_uncovered(new, allow, old) {
        return Some(&new_grant.principal);
    }

    // A lost denial matters only if somebody may read the new topic.
    let has_readers = new.iter().any(|acl| is_about_reading(acl) && acl.permission_type == allow);
    if !has_readers {
        return None;
    }
    let lost_denial = find_uncovered(old, PermissionType::Deny.code(), new)?;
    Some(&lost_denial.principal)
}

/// The first of `acls` that allows or denies reading, as `permission` says, and that no ACL in
/// `others` covers.
fn find_uncovered<'a>(acls: &'a [Acl], permission: i8, others: &[Acl]) -> Option<&'a Acl> {
    acls.iter()
        .filter(|acl| is_about_reading(acl) && acl.permission_type == permission)
        .find(|acl| !others.iter().any(|other| covers_reading(other, acl)))
}

/// Whether `wide` allows or denies reading wherever `acl` does.
fn covers_reading(wide: &Acl, acl: &Acl) -> bool {
    is_about_reading(wide)
        && wide.permission_type == acl.permission_type
        && [acl.principal.as_str(), "User:*"].contains(&wide.principal.as_str())
        && [acl.host.as_str(), "*"].contains(&wide.host.as_str())
}

fn is_about_reading(acl: &Acl) -> bool {
    [Operation::Read.code(), Operation::All.code()].contains(&acl.operation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_name_must_have_no_new_reader() {
        let acl = |pattern, name: &str, user: &str, permission| {
            Acl::new([2, pattern, 3, permission], [name, user, "*"].map(str::to_owned))
        };
        let shop = acl(3, "pay", "User:shop", 3);
        let all = acl(4, "pay", "User:*", 3);
        let wider = acl(4, "pay-", "User:eve", 3);
        let denial = acl(3, "pay", "User:eve", 2);
        let cases: [(&[&Acl], bool, Option<&str>); 8] = [
            (&[], true, None),
            (&[&shop], false, None),
            (&[&shop], true, Some("Everybody")),
            (&[&shop, &wider], false, Some("User:eve")),
            (&[&wider], true, None),
            (&[&all, &wider], false, None),
            (&[&all, &denial], false, Some("User:eve")),
            (&[&shop, &denial], false, None),
        ];
        for (acls, is_open, reader) in cases {
            let of = |topic| {
                Vec::from_iter(acls.iter().copied().filter(|it| applies(it, topic)).cloned())
            };
            assert_eq!(new_reader(&of("pay"), &of("pay-restored"), is_open), reader, "{acls:?}");
            assert_eq!(new_reader(&of("pay"), &of("pay"), is_open), None);
        }
    }
}
