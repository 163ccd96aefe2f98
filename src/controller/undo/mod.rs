//! Logs destructive acts, stores them for `vltava undo` in the same batch, and checks the return of a topic. Pure.

use std::collections::BTreeMap;

use crate::machine::Machine;
use crate::requests::RequestContext;
use vltava_metadata::acls::PREFIXED;
use vltava_metadata::configs::{ConfigMap, ResourceType};
use vltava_metadata::{Image, masks, own_settings, undo};
use vltava_protocol::acl::Acl;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::setting::{UNDO, UNDO_SOURCE};
use vltava_protocol::types::{Millis, TopicId};
use vltava_protocol::undo::{Act, Change, Limits, Source, Topic, decode, encode};
use vltava_protocol::wire::stored::metadata::{ConfigRecord, MetadataRecord};
use vltava_raft::events::VersionedRecord;
use vltava_security::vocabulary::{self, Operation};

/// Acts whose window has ended go only beyond this number, so a wrong clock rarely removes any.
const OLD_ACTS_MAX: usize = 1_000;
/// Beyond this number the oldest acts go even within their window.
const ACTS_MAX: usize = 20_000;
/// The longest value of a setting.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;
/// The settings of a restored topic that keep its records from being deleted again.
const UNLIMITED: [(&str, &str); 3] =
    [("cleanup.policy", "delete"), ("retention.bytes", "-1"), ("retention.ms", "-1")];

/// The time and the principal of a request.
pub(crate) struct Stamp {
    time: Millis,
    who: String,
}

impl Stamp {
    /// The record of an act; none if it is too long.
    fn record(&self, key: String, change: Change) -> Option<VersionedRecord> {
        let value = encode(&Act { time: self.time, who: self.who.clone(), change });
        (value.len() <= VALUE_BYTES_MAX).then(|| setting(key, Some(value)))
    }

    /// The record that tells brokers with which records a new topic begins.
    pub(crate) fn restored(
        &self,
        name: &str,
        id: TopicId,
        source: Source,
    ) -> Option<VersionedRecord> {
        self.record(undo::source_key(id), Change::Restored(name.to_owned(), source))
    }
}

fn setting(key: String, value: Option<String>) -> VersionedRecord {
    (MetadataRecord::Config(own_settings::record(key, value)), 0)
}

impl Machine {
    pub(crate) fn stamp(&self, context: &RequestContext, now: Millis) -> Stamp {
        Stamp { time: now.saturating_add(self.wall_ahead_ms), who: context.principal.to_string() }
    }

    /// Logs the destructive acts among the records of a decision, and returns the records that store them.
    pub(crate) fn record_acts(
        &self,
        records: &[VersionedRecord],
        context: &RequestContext,
        now: Millis,
    ) -> Vec<VersionedRecord> {
        let mut changes = changes(self.image(), records);
        if changes.is_empty() {
            return Vec::new();
        }
        let (stamp, window_ms) = (self.stamp(context, now), self.config.undo_window_ms());
        changes.iter().for_each(|change| log(&stamp.who, change));
        // A purge must know of a diskless topic even without a window: shared objects do not name their topics.
        let is_diskless = |it: &Topic| it.obstacle.as_deref() == Some("diskless");
        changes.retain(|change| {
            window_ms > 0 || matches!(change, Change::Topic(it) if is_diskless(it))
        });
        if changes.is_empty() {
            return Vec::new();
        }
        let mut acts = self.remove_old_acts(stamp.time.saturating_sub(window_ms));
        for (number, change) in changes.into_iter().enumerate() {
            let numbered = |kind| format!("{UNDO}{kind}:{}:{number}", self.next_offset);
            let key = match &change {
                Change::Topic(topic) => undo::topic_key(topic.id),
                Change::Limits(_) => numbered("limits"),
                _ => numbered("acls"),
            };
            acts.extend(stamp.record(key, change));
        }
        acts
    }

    fn remove_old_acts(&self, before: Millis) -> Vec<VersionedRecord> {
        if self.image().configs.copies().len() <= OLD_ACTS_MAX {
            return Vec::new();
        }
        let mut all: Vec<_> =
            undo::acts(self.image(), "").map(|(key, act)| (act.time, key)).collect();
        all.sort_unstable();
        let beyond = |max| all.len().saturating_sub(max);
        let old = all.partition_point(|(time, _)| *time < before).min(beyond(OLD_ACTS_MAX));
        let gone = all.iter().take(old.max(beyond(ACTS_MAX)));
        gone.map(|(_, key)| setting((*key).clone(), None)).collect()
    }

    /// If the settings of the new topic `name` ask for kept records, replaces them by those of the records' topic.
    pub(crate) fn take_source(
        &self,
        name: &str,
        settings: &mut ConfigMap,
    ) -> Result<Option<Source>, ApiError> {
        let Some(text) = settings.get(UNDO_SOURCE) else { return Ok(None) };
        let refuse = |text: String| ApiError::new(ErrorCode::InvalidRequest, text);
        let source = decode::<Source>(text).filter(|it| (1..i32::MAX / 2).contains(&it.epoch));
        let source = source.filter(|_| text.len() <= Source::BYTES_MAX);
        let source = source.ok_or_else(|| refuse(format!("{UNDO_SOURCE} cannot be read.")))?;
        let image = self.image();
        let former = match source.since {
            None => undo::deleted(image, source.topic_id).map(|(topic, _)| topic),
            Some(_) => image.topics.by_id(source.topic_id).map(|it| undo::describe(image, it)),
        };
        let former = former.filter(|former| former.name == source.topic);
        let former =
            former.ok_or_else(|| refuse("The topic of the records is unknown.".to_owned()))?;
        if let Some(why) = self.obstacle(&former, name) {
            return Err(refuse(why));
        }
        *settings = former.settings;
        if source.since.is_some() {
            settings.extend(UNLIMITED.map(|(key, value)| (key.to_owned(), value.to_owned())));
        }
        Ok(Some(source))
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
        let acls: Vec<_> = self.image().acls.by_id().values().map(|acl| &**acl).collect();
        let reader = new_reader(&acls, old, new, self.config.allow_everyone_if_no_acl_found())?;
        Some(format!(
            "{reader} could read {new}, but not {old}: choose another name, or change the ACLs."
        ))
    }
}

/// A principal that the ACLs may let read the topic `new`, but not the topic `old`.
fn new_reader<'a>(acls: &[&'a Acl], old: &str, new: &str, is_open: bool) -> Option<&'a str> {
    let about = |topic: &str| {
        let matches = |acl: &&Acl| match acl.pattern_type {
            PREFIXED => topic.starts_with(&acl.resource_name),
            _ => [topic, "*"].contains(&acl.resource_name.as_str()),
        };
        let of_topics = |acl: &&Acl| acl.resource_type == vocabulary::ResourceType::Topic.code();
        Vec::from_iter(acls.iter().copied().filter(of_topics).filter(matches))
    };
    let (old, new) = (about(old), about(new));
    if is_open && (old.is_empty() || new.is_empty()) {
        return (!old.is_empty()).then_some("Everybody");
    }
    let reads =
        |acl: &Acl| [Operation::Read.code(), Operation::All.code()].contains(&acl.operation);
    let covers = |wide: &Acl, acl: &Acl| {
        reads(wide)
            && wide.permission_type == acl.permission_type
            && [acl.principal.as_str(), "User:*"].contains(&wide.principal.as_str())
            && [acl.host.as_str(), "*"].contains(&wide.host.as_str())
    };
    let unmatched = |these: &[&'a Acl], permission: i8, others: &[&Acl]| {
        let mut these = these.iter().filter(|acl| reads(acl) && acl.permission_type == permission);
        these.find(|acl| !others.iter().any(|wide| covers(wide, acl))).copied()
    };
    let (allow, deny) = (3, 2);
    let has_readers = unmatched(&new, allow, &[]).is_some();
    let denied = || unmatched(&old, deny, &new).filter(|_| has_readers);
    unmatched(&new, allow, &old).or_else(denied).map(|acl| acl.principal.as_str())
}

/// The destructive changes that `records` make to `image`.
fn changes(image: &Image, records: &[VersionedRecord]) -> Vec<Change> {
    let (mut changes, mut limits) = (Vec::new(), BTreeMap::<_, BTreeMap<_, _>>::new());
    let (mut acls, mut bytes) = (Vec::new(), 0);
    for (record, _) in records {
        match record {
            MetadataRecord::RemoveTopic(removal) => {
                let topic = image.topics.by_id(removal.topic_id);
                changes.extend(topic.map(|topic| Change::Topic(undo::describe(image, topic))));
            }
            MetadataRecord::RemoveAccessControlEntry(removal) => {
                let Some(acl) = image.acls.by_id().get(&removal.id) else { continue };
                bytes += encode(&**acl).len();
                acls.push(Acl::clone(acl));
                if bytes > VALUE_BYTES_MAX / 2 {
                    changes.push(Change::Acls(std::mem::take(&mut acls)));
                    bytes = 0;
                }
            }
            MetadataRecord::Config(config) => {
                let Some(before) = tightened(image, config) else { continue };
                let values =
                    limits.entry((config.resource_type, &config.resource_name)).or_default();
                values.insert(config.name.clone(), (before, config.value.clone()));
            }
            _ => {}
        }
    }
    changes.extend((!acls.is_empty()).then_some(Change::Acls(acls)));
    changes.extend(limits.into_iter().map(|((resource_type, resource), values)| {
        Change::Limits(Limits { resource_type, resource: resource.clone(), values })
    }));
    changes
}

/// The earlier value of a setting, if the new one may delete more. Only the brokers know their defaults, so a change
/// to or from a default counts.
fn tightened(image: &Image, config: &ConfigRecord) -> Option<Option<String>> {
    let (kind, resource) = (ResourceType(config.resource_type), &config.resource_name);
    let key = match kind {
        ResourceType::TOPIC => image.topics.id(resource).map(|_| config.name.as_str())?,
        ResourceType::BROKER => config.name.strip_prefix("log.")?,
        _ => return None,
    };
    let (before, after) =
        (image.configs.value(kind, resource, &config.name), config.value.as_deref());
    let limit = |text: &str| u64::try_from(text.trim().parse().unwrap_or(0i64)).unwrap_or(u64::MAX);
    let is_harmless = match key {
        "retention.ms" | "retention.bytes" => {
            after.map_or(0, limit) >= before.map_or(u64::MAX, limit)
        }
        "cleanup.policy" => before.zip(after).is_some_and(|(before, after)| {
            after.split(',').all(|policy| before.contains(policy.trim()))
        }),
        _ => true,
    };
    (!is_harmless && before != after).then(|| before.map(str::to_owned))
}

fn log(who: &str, change: &Change) {
    match change {
        Change::Topic(Topic { name, id, partitions, .. }) => {
            tracing::info!(who, topic = name, %id, partitions, "deleting a topic");
        }
        Change::Limits(Limits { resource_type, resource, values }) => {
            let kind = ResourceType(*resource_type).name();
            for (setting, (before, after)) in values {
                let [before, after] =
                    [before, after].map(|it| it.as_deref().unwrap_or("the default"));
                tracing::info!(
                    who,
                    kind,
                    resource,
                    setting,
                    before,
                    after,
                    "changing a limit that deletes records"
                );
            }
        }
        Change::Acls(acls) => {
            for acl in acls {
                tracing::info!(who, acl = vocabulary::in_words(acl), "removing an ACL");
            }
        }
        Change::Restored(..) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_name_must_have_no_new_reader() {
        let acl = |pattern, name: &str, user: &str, permission| {
            Acl::new([2, pattern, 3, permission], [name, user, "*"].map(str::to_owned))
        };
        let (shop, all) = (acl(3, "pay", "User:shop", 3), acl(4, "pay", "User:*", 3));
        let (wider, denial) = (acl(4, "pay-", "User:eve", 3), acl(3, "pay", "User:eve", 2));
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
            assert_eq!(new_reader(acls, "pay", "pay-restored", is_open), reader, "{acls:?}");
            assert_eq!(new_reader(acls, "pay", "pay", is_open), None);
        }
    }
}
