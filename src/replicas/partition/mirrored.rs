//! What the replicas of a mirrored topic, a read-only copy of one in another cluster, do differently: their
//! settings, and what their leader does with the appends of this cluster.

use std::collections::HashSet;
use std::sync::Arc;

use super::append::Append;
use super::replica::Replica;
use super::settings::ReplicaSettings;
use vltava_log::Log;
use vltava_log::append::Appended;
use vltava_log::settings::TierSettings;
use vltava_log::view::PartitionView;
use vltava_metadata::{Image, mirrors, switches};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::extensions::setting::{TABLE, UNDO};
use vltava_protocol::types::{Offset, PartitionId, TopicId};
use vltava_protocol::wire::records::split;

/// The reason why a mirrored topic refuses a change of its log.
pub const MIRRORED: &str =
    "The topic is mirrored from another cluster, and is read-only until its mirror is stopped.";

/// What has changed about mirrors from one metadata image to the next.
pub(super) struct MirrorChanges {
    /// Whether the state of any mirror may have changed.
    pub(super) any: bool,
    /// The topics whose mirror is in another state. A snapshot of the metadata can hold a mirror's
    /// whole life, after which the topic takes writes as before, but has other mirrored records.
    topics: HashSet<TopicId>,
}

impl MirrorChanges {
    pub(super) fn between(before: &Image, image: &Image) -> Self {
        // Mirrors, undo and tables keep their state in special entries of the configuration.
        let keys = || image.configs.differing_copies(&before.configs);
        Self {
            any: keys().any(|key| !key.starts_with(UNDO) && !key.starts_with(TABLE)),
            topics: keys().filter_map(|key| mirrors::topic_in_key(key)).collect(),
        }
    }

    /// Whether `replica` needs new settings.
    pub(super) fn affect(&self, replica: &Replica, image: &Image) -> bool {
        let topic = &replica.name.topic;
        let is_outdated = self.any
            && (replica.settings().is_mirrored != mirrors::is_mirrored(image, topic)
                || replica.settings().is_fenced != switches::is_fenced(image, topic));
        is_outdated || self.topics.contains(&replica.id.topic_id)
    }
}

impl ReplicaSettings {
    /// Sets the state that `image` has of the topic's mirror, and of its switch.
    pub(super) fn configure_mirror(&mut self, image: &Image, topic: &str) {
        self.is_mirrored = mirrors::is_mirrored(image, topic);
        self.mirrored_ends = mirrors::mirrored_ends(image, topic).map(Arc::new);
        self.is_fenced = switches::is_fenced(image, topic);
        self.is_switched = self.mirrored_ends.is_some() && mirrors::is_switched(image, topic);
        // A mirror compares its last batch with its source's, so that batch stays on the disk.
        if let Some(tier) = self.log.tier.filter(|_| self.is_mirrored) {
            Arc::make_mut(&mut self.log).tier =
                Some(TierSettings { keeps_last_batch: true, ..tier });
        }
    }

    /// After the stop of a mirror: the offset at which the own records of `partition` begin. An
    /// unclean election may have lost mirrored records since the stop, so the log's epochs count too.
    pub(super) fn mirrored_end(
        &self,
        partition: PartitionId,
        view: &PartitionView,
    ) -> Option<Offset> {
        let stopped_at = self.mirrored_ends.as_ref()?.get(&partition)?;
        let own_start = view.start_of_epochs_after(stopped_at.epoch);
        Some(own_start.map_or(stopped_at.offset, |start| start.min(stopped_at.offset)))
    }
}

impl Append {
    /// Rejects an append to a mirrored partition, whose log runs from `log_start_offset` to `end`.
    /// A marker is reported as written: the source decides this log's transactions, and a
    /// coordinator would retry it for ever.
    pub(super) fn refuse_as_mirrored(self, end: Offset, log_start_offset: Offset) {
        let first = split(&self.records).next().and_then(Result::ok);
        if !first.is_some_and(|batch| batch.header().is_control()) {
            return self.refuse(ApiError::new(ErrorCode::PolicyViolation, MIRRORED));
        }

        let appended = Appended {
            base_offset: end - 1,
            last_offset: end - 1,
            append_time: -1,
            log_start_offset,
            duplicate: true,
        };
        // An error means that the caller is gone.
        let _ = self.reply.send(Ok(appended));
    }
}

impl Replica {
    /// Makes the leader of a stopped mirror forget the producers of its source.
    pub(super) fn forget_source_producers(&self, settings: &ReplicaSettings, log: &mut Log) {
        if let Some(end) = settings.mirrored_end(self.id.partition, log.view())
            && let (true, epoch) = log.view().leadership()
        {
            log.forget_producers_before(if settings.is_switched { 0 } else { end }, epoch);
        }
    }
}
