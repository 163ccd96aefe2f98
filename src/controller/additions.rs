//! The places where Kafka's decisions meet the features that Kafka lacks. Pure.
//!
//! Each function is one such place, and asks the features that have a say there. In a cluster that
//! uses none of them, no check fails. `create_topics` has exceptions of its own for restored topics.

use crate::machine::Machine;
use crate::requests::{ControllerRequest, RequestContext, Rights};
use crate::undo::{self, RequestStamp};
use crate::{captures, copies, create_topics, internal_topics, masks, mirrors, support, tables};
use vltava_config::keys::{self, Mark};
use vltava_config::{
    Config, DISKLESS_ENABLE, DISKLESS_IN_CLEAR, NOT_IN_CLEAR, is_true, master_key, safety,
};
use vltava_metadata::Image;
use vltava_metadata::configs::{ConfigMap, ResourceType};
use vltava_metadata::masks::{DETAILS, MASKED_TAGS};
use vltava_metadata::mirrors::{is_linked, is_mirrored, mirror_of, retired_key};
use vltava_metadata::own_entries::OwnEntry;
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::events::{Event, Kind};
use vltava_protocol::types::{CAPTURES_TOPIC, Millis, TopicId};
use vltava_protocol::undo::{ORDERS, Source, WINDOW};
use vltava_protocol::wire::messages::create_topics::CreatableTopic;
use vltava_raft::events::VersionedRecord;

pub(crate) use masks::check_acl_deletion;

pub(crate) const LOG_ENCRYPTION_KEY: &str = "log.encryption.key";

/// The settings of all brokers that a new cluster stores: how long `vltava undo` can take back a
/// deletion, unless the node's own configuration says so.
pub(crate) fn initial_settings(config: &Config) -> impl Iterator<Item = (&'static str, String)> {
    let window_ms = config.undo_initial_window_ms();
    let is_stored = window_ms > 0 && !config.originals().contains_key(WINDOW);
    is_stored.then(|| (WINDOW, window_ms.to_string())).into_iter()
}

impl Machine {
    /// The records of a controller that becomes active. An earlier release may have created a mirror
    /// link without giving the cluster its own range of producer ids.
    pub(crate) fn additions_at_activation(&mut self, committed: &Image) -> Option<VersionedRecord> {
        if is_linked(committed) { self.claim_producer_id_range() } else { None }
    }

    /// The records that follow those that were `decided` for a request: they store its destructive
    /// changes for `vltava undo`.
    pub(crate) fn additions_to_decision(
        &mut self,
        request: &ControllerRequest,
        decided: &[VersionedRecord],
        context: &RequestContext,
        now: Millis,
    ) -> Vec<VersionedRecord> {
        let mut records = self.record_acts(request, decided, context, now);
        records.extend(undo::settle_mirror_entries(self.image(), decided, &records));
        records
    }

    /// The settings of a new topic: those of the request, with the mask of a deleted topic of its
    /// name. A restored topic gets its former settings, and the source of its records is returned too.
    pub(crate) fn settings_of_new_topic(
        &self,
        topic: &CreatableTopic,
        stamp: Option<&RequestStamp>,
    ) -> Result<(ConfigMap, Option<Source>), ApiError> {
        // Refuse the topic while the clients are moving to another cluster, which would lack it.
        mirrors::switches::check_new_topic(self.image(), &topic.name)?;

        let mut settings = create_topics::overrides(topic)?;
        tables::check_new(self.image(), &self.config, &topic.name, &settings)?;
        masks::check_secret(&settings)?;
        let source = match stamp {
            Some(stamp) => self.resolve_restore_source(&topic.name, &mut settings, stamp)?,
            None => None,
        };
        masks::inherit(self.image(), &self.config, &topic.name, &mut settings)?;
        Ok((settings, source))
    }
}

/// The definition of the topic `name`, if a feature keeps its state there.
pub(crate) fn internal_topic(config: &Config, name: &str) -> Option<CreatableTopic> {
    if name == CAPTURES_TOPIC {
        return Some(captures::positions_topic(config));
    }
    let is_for_schemas =
        name == config.schema_registry_topic() && config.schema_registry_listener().is_some();
    is_for_schemas.then(|| internal_topics::schemas_topic(config))
}

/// Checks the settings that a request gives a new topic.
pub(crate) fn check_new_topic(
    image: &Image,
    config: &Config,
    topic: &str,
    settings: &ConfigMap,
) -> Result<(), ApiError> {
    masks::check_new(image, config, topic, settings)?;
    support::check_new(image, settings)?;

    // Brokers read internal topics themselves, and must not depend on an object store for that.
    let is_internal = topic.starts_with("__") || topic == config.schema_registry_topic();
    if is_internal && settings.get(DISKLESS_ENABLE).is_some_and(|text| is_true(text)) {
        return Err(invalid_config("An internal topic cannot have diskless.enable=true."));
    }
    Ok(())
}

/// Checks that a topic may get more partitions.
pub(crate) fn check_growth(image: &Image, topic: &str) -> Result<(), ApiError> {
    mirrors::check_growth(image, topic)?;
    tables::check_growth(image, topic)
}

/// The entries that tell later topics of the deleted topic `id`.
pub(crate) fn remembered_of_deleted(image: &Image, id: TopicId) -> Vec<copies::Change> {
    let mut changes = Vec::new();
    // If the topic had the id of its source topic, note that, so that a new mirror gets another id.
    if mirror_of(image, id).is_some_and(|mirror| mirror.source_topic == id) {
        changes.push((retired_key(id), Some(true.to_string())));
    }
    if let Some(name) = image.topics.name(id) {
        changes.extend(masks::remember(image, name));
    }
    changes
}

/// Whether the setting `key` of `topic` may change even against a rule for topics. A mirror must
/// follow its source: with a shorter retention, for example, it would lose records.
pub(crate) fn is_exempt_from_rules(image: &Image, rights: &Rights, topic: &str, key: &str) -> bool {
    rights.may_sync_mirror
        && is_mirrored(image, topic)
        && keys::is_marked(keys::TOPIC, key, Mark::Mirrored)
}

/// Checks the `records` that change the settings of one resource, and adds those that follow from them.
pub(crate) fn check_change(
    image: &Image,
    config: &Config,
    rights: &Rights,
    records: Vec<VersionedRecord>,
) -> Result<Vec<VersionedRecord>, ApiError> {
    let records = masks::check_change(image, config, &rights.visible_tags, records)?;
    let records = tables::check_change(image, config, &rights.visible_tags, records)?;
    let records = support::check_change(image, records)?;
    mirrors::check_settings(image, records)
}

/// Checks the changes of settings of one request together. It must not both shorten a retention, and
/// the time in which `vltava undo` can bring the records back.
pub(crate) fn check_all_changes(
    image: &Image,
    config: &Config,
    records: &[VersionedRecord],
) -> Result<(), ApiError> {
    undo::check_window(image, config.undo_window_ms(), records)
}

/// Whether AlterConfigs keeps the setting `key` unless it names it. A client that does not know the
/// setting must neither uncover masked fields, nor remove a protection against deletions.
pub(crate) fn is_safeguard(key: &str) -> bool {
    [MASKED_TAGS, WINDOW, ORDERS, safety::PAUSED].contains(&key) || DETAILS.contains(&key)
}

/// Refuses a cluster-wide master key if it would apply to a topic whose data goes to an unencrypted bucket.
pub(crate) fn check_master_key(image: &Image, config: &Config, name: &str) -> Result<(), ApiError> {
    if master_key(name.trim()).is_none() || config.encrypts_copies() {
        return Ok(());
    }
    let topic_value = |topic: &str, key| image.configs.value(ResourceType::TOPIC, topic, key);
    for (key, why) in
        [("remote.storage.enable", NOT_IN_CLEAR), (DISKLESS_ENABLE, DISKLESS_IN_CLEAR)]
    {
        let exposed = image.topics.iter().find(|topic| {
            topic_value(&topic.name, key).is_some_and(is_true)
                && topic_value(&topic.name, "encryption.key").is_none()
        });
        if let Some(topic) = exposed {
            let topic = &topic.name;
            return Err(invalid_config(format!(
                "{LOG_ENCRYPTION_KEY} would apply to {topic}. {why}"
            )));
        }
    }
    Ok(())
}

/// Whether a controller of Kafka may have left `entry` behind, when it removed a setting or a topic.
pub(crate) fn may_be_outdated(image: &Image, entry: OwnEntry<'_>) -> bool {
    match entry {
        OwnEntry::TopicSetting { .. }
        | OwnEntry::GroupSetting { .. }
        | OwnEntry::FormerMasterKey => true,
        OwnEntry::Mirror(id) | OwnEntry::MirrorPartition(id) | OwnEntry::Fence(id) => {
            image.topics.by_id(id).is_none() && !vltava_metadata::undo::may_return(image, id)
        }
        OwnEntry::FormerMask
        | OwnEntry::Undo
        | OwnEntry::Table(_)
        | OwnEntry::Capture(_)
        | OwnEntry::LinkSetting { .. }
        | OwnEntry::LinkCopy
        | OwnEntry::RetiredId
        | OwnEntry::Secret
        | OwnEntry::Switch(_)
        | OwnEntry::Moved
        | OwnEntry::Unknown => false,
    }
}

/// The event of a change of one of Vltava's own entries in the metadata. `values` are the old and
/// the new value. Most entries have no event: they repeat a setting, or note the progress of some
/// work.
pub(crate) fn describe_own_entry(
    image: &Image,
    entry: OwnEntry<'_>,
    values: [Option<String>; 2],
) -> Option<Event> {
    let [old_value, new_value] = &values;
    match entry {
        OwnEntry::Capture(capture) => captures::history::describe(capture, values),
        OwnEntry::Table(table) => {
            let is_dropped = old_value.is_some() && new_value.is_none();
            is_dropped.then(|| Kind::Cluster.event(format!("dropped the table {table}")))
        }
        OwnEntry::Undo => undo::describe(&values),
        OwnEntry::LinkSetting { .. }
        | OwnEntry::Switch(_)
        | OwnEntry::Fence(_)
        | OwnEntry::Mirror(_) => mirrors::history::describe(image, entry, values),
        OwnEntry::TopicSetting { .. }
        | OwnEntry::GroupSetting { .. }
        | OwnEntry::FormerMasterKey
        | OwnEntry::FormerMask
        | OwnEntry::LinkCopy
        | OwnEntry::MirrorPartition(_)
        | OwnEntry::RetiredId
        | OwnEntry::Secret
        | OwnEntry::Moved
        | OwnEntry::Unknown => None,
    }
}

fn invalid_config(why: impl Into<String>) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, why.into())
}
