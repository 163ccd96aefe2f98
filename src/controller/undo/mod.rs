//! Logs *acts*: destructive changes, such as deleting a topic or ACLs, or lowering a retention.
//! Stores them for `vltava undo`, in the same batch as the change itself. Pure.

mod mirror_entries;
mod returning;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use mirror_entries::settle_mirror_entries;
pub(crate) use returning::asks_for_restore;

use crate::machine::Machine;
use crate::requests::{ControllerRequest, RequestContext};
use vltava_metadata::configs::ResourceType;
use vltava_metadata::{Image, own_settings, undo};
use vltava_protocol::acl::Acl;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::events::{Event, Kind};
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::json::{decode, encode};
use vltava_protocol::types::{Millis, TopicId};
use vltava_protocol::undo::{
    Account, Change, DestructiveChange, Limits, Obstacle, Source, Topic, WINDOW, undoes,
};
use vltava_protocol::wire::stored::metadata::{ConfigRecord, MetadataRecord};
use vltava_raft::events::VersionedRecord;
use vltava_security::vocabulary;

/// Acts whose undo window has ended are removed only beyond this number, so a wrong clock rarely
/// removes any.
const OLD_ACTS_MAX: usize = 1_000;
/// Beyond this number the oldest acts are removed even within their window.
const ACTS_MAX: usize = 20_000;
/// The longest value of a setting.
const VALUE_BYTES_MAX: usize = i16::MAX as usize;

/// The time and the principal of a request.
pub(crate) struct RequestStamp {
    time: Millis,
    who: String,
    /// The id of the act that the request takes back.
    undoes: Option<String>,
}

impl RequestStamp {
    /// The record that stores an act under `key`. If the act is too long, its `account` is left
    /// out. `None` if it is too long even then.
    fn record(
        &self,
        key: String,
        change: Change,
        account: Option<Account>,
    ) -> Option<VersionedRecord> {
        let act = DestructiveChange {
            time: self.time,
            who: self.who.clone(),
            change,
            undoes: self.undoes.clone(),
            account,
        };
        let value = encode_if_fits(&act)
            .or_else(|| encode_if_fits(&DestructiveChange { account: None, ..act }));
        if value.is_none() {
            tracing::warn!(key, "an act is too long for the metadata, and cannot be undone");
        }
        Some(entry_record(key, Some(value?)))
    }

    /// The records that follow those of the restored topic `name`: its mirror entries, and the one
    /// that tells brokers with which of the kept records it begins.
    pub(crate) fn restored(
        &self,
        image: &Image,
        name: &str,
        id: TopicId,
        source: Source,
    ) -> Vec<VersionedRecord> {
        let mut records = mirror_entries::inherit_mirror_entries(image, &source, name, id);
        let change = Change::Restored(name.to_owned(), source);
        records.extend(self.record(undo::source_key(id), change, None));
        records
    }
}

/// The event for the cluster's history of an entry that changes from the first of `values` to the
/// second. Only a restored topic gets one: the other entries store deletions, which have their own.
pub(crate) fn describe(values: &[Option<String>; 2]) -> Option<Event> {
    let [None, Some(act)] = values else { return None };
    let Change::Restored(topic, _) = decode::<DestructiveChange>(act).ok()?.change else {
        return None;
    };
    Some(Kind::Data.event("gave the topic the records that undo had kept").with_topic(&topic))
}

fn encode_if_fits(act: &DestructiveChange) -> Option<String> {
    let value = encode(act);
    (value.len() <= VALUE_BYTES_MAX).then_some(value)
}

fn entry_record(key: String, value: Option<String>) -> VersionedRecord {
    (MetadataRecord::Config(own_settings::record(key, value)), 0)
}

impl Machine {
    pub(crate) fn stamp(&self, context: &RequestContext, now: Millis) -> RequestStamp {
        RequestStamp {
            time: now.saturating_add(self.wall_ahead_ms),
            who: context.principal.to_string(),
            undoes: None,
        }
    }

    /// Logs the destructive changes among the `records` of a decision, and returns the records that
    /// store them as acts, so that they can be undone.
    pub(crate) fn record_acts(
        &self,
        request: &ControllerRequest,
        records: &[VersionedRecord],
        context: &RequestContext,
        now: Millis,
    ) -> Vec<VersionedRecord> {
        let mut changes = destructive_changes(self.image(), records);
        if changes.is_empty() {
            return Vec::new();
        }

        // `vltava undo` marks its own requests with the act that they take back.
        let undoes = match request {
            ControllerRequest::IncrementalAlterConfigs(request) => undoes(&request.unknown_tags),
            _ => None,
        };
        let stamp = RequestStamp { undoes, ..self.stamp(context, now) };
        let window_ms = self.config.undo_window_ms();
        for change in &changes {
            log_change(&stamp.who, change);
        }

        // The undo window is how long an act can be undone. Without one, acts are only logged. But
        // the deletion of a diskless topic is always stored: its records lie in objects shared with
        // other topics, which do not name their topics, so a later purge could not find them
        // otherwise.
        changes.retain(|change| {
            window_ms > 0
                || matches!(change, Change::Topic(topic) if topic.obstacle == Some(Obstacle::Diskless))
        });
        if changes.is_empty() {
            return Vec::new();
        }

        let mut act_records = self.remove_old_acts(stamp.time.saturating_sub(window_ms));
        for (number, change) in changes.into_iter().enumerate() {
            // A deleted topic is stored under its id. Other acts get a key from the offset of this
            // decision and their position in it. A topic's `account` notes its ACLs and the disks
            // with its groups' offsets, so that a restore can warn of what has changed since.
            let numbered_key = |kind| format!("{UNDO}{kind}:{}:{number}", self.next_offset);
            let (key, account) = match &change {
                Change::Topic(topic) => {
                    (undo::topic_key(topic.id), Some(returning::account(self.image(), &topic.name)))
                }
                Change::Limits(_) => (numbered_key("limits"), None),
                _ => (numbered_key("acls"), None),
            };
            act_records.extend(stamp.record(key, change, account));
        }
        act_records
    }

    /// The records that remove the oldest acts: those from before `window_start` while there are
    /// more than [`OLD_ACTS_MAX`], and any acts while there are more than [`ACTS_MAX`].
    fn remove_old_acts(&self, window_start: Millis) -> Vec<VersionedRecord> {
        // `copies` has all of Vltava's own entries in the metadata, acts included, so its size is a
        // cheap upper bound.
        if self.image().configs.copies().len() <= OLD_ACTS_MAX {
            return Vec::new();
        }

        // A *displaced* topic was deleted to free its name for a restored topic, and has yet to
        // return under another name. Its acts are needed for that, so they count as within the
        // window.
        let displaced = undo::displaced(self.image());
        let effective_time = |act: DestructiveChange| match act.change {
            Change::Topic(Topic { id, .. })
            | Change::Restored(_, Source { namesake: Some(id), .. })
                if displaced.contains(&id) =>
            {
                act.time.max(window_start)
            }
            _ => act.time,
        };

        let mut acts: Vec<_> =
            undo::acts(self.image(), "").map(|(key, act)| (effective_time(act), key)).collect();
        acts.sort_unstable();

        let expired_count = acts.partition_point(|(time, _)| *time < window_start);
        let expired_to_remove = expired_count.min(acts.len().saturating_sub(OLD_ACTS_MAX));
        let count_over_limit = acts.len().saturating_sub(ACTS_MAX);
        if count_over_limit > expired_to_remove {
            tracing::warn!(
                acts = count_over_limit - expired_to_remove,
                "the metadata stores too many destructive changes: the oldest are dropped, \
                 and can no longer be undone"
            );
        }
        acts.iter()
            .take(expired_to_remove.max(count_over_limit))
            .map(|(_, key)| entry_record((*key).clone(), None))
            .collect()
    }
}

/// Refuses a request that shortens the undo window and also tightens a retention. If the latter
/// were a mistake, the same request would have taken away the time to undo it.
pub(crate) fn check_window(
    image: &Image,
    window_ms: Millis,
    records: &[VersionedRecord],
) -> Result<(), ApiError> {
    let is_shortened = records.iter().any(|(record, _)| shortens_window(image, window_ms, record));
    if is_shortened && !destructive_changes(image, records).is_empty() {
        let text = format!(
            "This request shortens {WINDOW}, and changes a setting that deletes records. Send two requests."
        );
        return Err(ApiError::new(ErrorCode::InvalidRequest, text));
    }
    Ok(())
}

/// Whether `record` changes the undo window to less than `window_ms`. Removing it counts as 0.
fn shortens_window(image: &Image, window_ms: Millis, record: &MetadataRecord) -> bool {
    let MetadataRecord::Config(config) = record else { return false };
    if config.name != WINDOW {
        return false;
    }

    let before =
        image.configs.value(ResourceType(config.resource_type), &config.resource_name, WINDOW);
    let after = config.value.as_deref();
    before != after && after.and_then(|text| text.trim().parse().ok()).unwrap_or(0) < window_ms
}

/// The destructive changes that `records` make to `image`: one for each deleted topic, one for each
/// resource with tightened limits, and the removed ACLs in groups that fit into a setting's value.
fn destructive_changes(image: &Image, records: &[VersionedRecord]) -> Vec<Change> {
    let mut changes = Vec::new();
    let mut limits = BTreeMap::<_, BTreeMap<_, _>>::new();
    let mut acls = Vec::new();
    let mut acl_bytes = 0;
    let mut created_topics = BTreeSet::new();
    for (record, _) in records {
        match record {
            // A new topic may take the name of a topic that the same records delete. Its settings
            // tighten nothing.
            MetadataRecord::Topic(topic) => {
                created_topics.insert(&topic.name);
            }
            MetadataRecord::Config(config) if created_topics.contains(&config.resource_name) => {}
            MetadataRecord::RemoveTopic(removal) => {
                let topic = image.topics.by_id(removal.topic_id);
                changes.extend(topic.map(|topic| Change::Topic(undo::describe(image, topic))));
            }
            MetadataRecord::RemoveAccessControlEntry(removal) => {
                let Some(acl) = image.acls.by_id().get(&removal.id) else { continue };
                acl_bytes += encode(&**acl).len();
                acls.push(Acl::clone(acl));
                // An act is stored as the value of a setting. End the group well before that limit.
                if acl_bytes > VALUE_BYTES_MAX / 2 {
                    changes.push(Change::Acls(std::mem::take(&mut acls)));
                    acl_bytes = 0;
                }
            }
            MetadataRecord::Config(config) => {
                // Only a change that may delete more records counts, such as a shorter retention.
                let Some(before) = tightened(image, config) else { continue };
                // Collect the old and the new value of each tightened setting, by resource.
                let values =
                    limits.entry((config.resource_type, &config.resource_name)).or_default();
                values.insert(config.name.clone(), (before, config.value.clone()));
            }
            _ => {}
        }
    }

    if !acls.is_empty() {
        changes.push(Change::Acls(acls));
    }
    changes.extend(limits.into_iter().map(|((resource_type, resource), values)| {
        Change::Limits(Limits { resource_type, resource: resource.clone(), values })
    }));
    changes
}

/// If the setting's new value may delete more records, returns its earlier value, which is
/// `Some(None)` for the default. Only the brokers know their defaults, so a change to or from a
/// default counts as tightening.
fn tightened(image: &Image, config: &ConfigRecord) -> Option<Option<String>> {
    let kind = ResourceType(config.resource_type);
    let resource = &config.resource_name;
    let key = match kind {
        ResourceType::TOPIC if image.topics.id(resource).is_some() => config.name.as_str(),
        ResourceType::BROKER => config.name.strip_prefix("log.")?,
        _ => return None,
    };

    let before = image.configs.value(kind, resource, &config.name);
    let after = config.value.as_deref();

    let is_harmless = match key {
        "retention.ms" | "retention.bytes" => {
            after.map_or(0, parse_limit) >= before.map_or(u64::MAX, parse_limit)
        }
        // Harmless if it adds no policy.
        "cleanup.policy" => before.zip(after).is_some_and(|(before, after)| {
            after.split(',').all(|policy| before.contains(policy.trim()))
        }),
        _ => true,
    };
    (!is_harmless && before != after).then(|| before.map(str::to_owned))
}

/// Parses a retention limit. A negative one means unlimited.
fn parse_limit(text: &str) -> u64 {
    u64::try_from(text.trim().parse().unwrap_or(0i64)).unwrap_or(u64::MAX)
}

/// Logs a destructive change, with the principal `who` that has asked for it.
fn log_change(who: &str, change: &Change) {
    match change {
        Change::Topic(Topic { name, id, partitions, .. }) => {
            tracing::info!(who, topic = name, %id, partitions, "deleting a topic");
        }
        Change::Limits(Limits { resource_type, resource, values }) => {
            let kind = ResourceType(*resource_type).name();
            for (setting, (before, after)) in values {
                let [before, after] =
                    [before, after].map(|value| value.as_deref().unwrap_or("the default"));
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
        // Restoring a topic destroys nothing.
        Change::Restored(..) => {}
    }
}
