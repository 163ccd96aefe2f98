//! Saves the records that a follower truncates ("cuts") in a folder beside its log, where Kafka
//! would just delete them, and decides whether the cut deserves an alarm.
//!
//! A leader that was elected from the in-sync or eligible replicas has all committed records. So if all elections since
//! this log's last record were of that kind, the cut takes nothing that `acks=all` has acknowledged. The high watermark
//! alone cannot tell: a follower learns it late, and a crash sets it back.

use vltava_log::Log;
use vltava_log::kept::Kind;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::error::Error;
use vltava_protocol::log_ends::Inherited;
use vltava_protocol::ordered_start::OrderedStart;
use vltava_protocol::types::{LeaderEpoch, Millis, NodeId, Offset};

/// The values for the `head` of [`Log::keep_outside`] that save all records before the tail, or none.
const ALL_OLDER_RECORDS: Offset = Offset::MAX;
const NO_OLDER_RECORDS: Offset = Offset::MIN;

/// What the metadata has told a replica about past elections, and where its log has come from.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct History {
    /// See [`vltava_metadata::topics::CleanSince`].
    clean_since: LeaderEpoch,
    /// Whether the replica has been in sync since that election.
    has_matched: bool,
    /// See [`PartitionRegistration::inherited`].
    pub(super) inherited: Option<Inherited>,
    /// See [`PartitionRegistration::ordered_start`].
    pub(super) ordered_start: Option<OrderedStart>,
    /// Whether the replica has all committed records, by the metadata.
    pub(crate) is_complete: bool,
    /// Whether this is the first replica of a partition without a leader.
    pub(super) is_first_of_leaderless: bool,
    /// Whether the log came without a high watermark, as a stray does, and has not been in sync since.
    pub(super) is_adopted: bool,
    /// Whether the records are a mirror's. Their epochs are the source's, and the leader keeps those that it cuts.
    pub(crate) is_mirrored: bool,
    /// Whether the replica has no log, because the kept records of its restored topic were gone.
    pub(super) lacks_restored_records: bool,
}

/// The reason why records are cut from a follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The leader lacks the records.
    Diverged,
    /// The leader is expected to send the records again.
    Refetch,
    /// The leader's log starts after the records. It has deleted them, unless it never had them.
    Passed,
    /// A command has deleted all offsets of the log, so no record of it is lost.
    Deleted,
    /// The log begins anew, and all its records stay in a folder of this kind. If an unclean
    /// election may have happened, they are set aside with an alarm instead.
    Whole(Kind),
    /// The log begins anew, and the leader sends again those of its records that compaction has left.
    Compacted,
    /// A crash has left a gap before these records.
    Orphaned,
}

impl History {
    /// Applies newer metadata.
    pub(crate) fn update(&mut self, me: NodeId, partition: &PartitionRegistration) {
        let is_in_sync = partition.leader().is_some() && partition.is_in_sync(me);
        let no_new_unclean_election = self.clean_since == partition.clean_since.0;
        self.has_matched = is_in_sync || (self.has_matched && no_new_unclean_election);
        self.is_adopted &= !is_in_sync;
        self.is_complete = partition.is_complete(me);
        self.is_first_of_leaderless =
            partition.leader().is_none() && partition.replicas.first() == Some(&me);
        self.clean_since = partition.clean_since.0;
        self.inherited = partition.inherited;
        self.ordered_start = partition.ordered_start;
    }

    /// Whether the replicas that stay in `partition` have all that this one has seen committed.
    pub(super) fn is_covered_by(self, partition: &PartitionRegistration) -> bool {
        let has_complete = !partition.isr.is_empty() || !partition.elr.is_empty();
        has_complete && self.clean_since == partition.clean_since.0
    }

    /// The inherited records, if the log's epochs can be compared with theirs. A mirror's are another cluster's.
    pub(super) fn comparable_inherited(self) -> Option<Inherited> {
        self.inherited.filter(|_| !self.is_mirrored)
    }

    /// Has `log` remember that it has been in sync since the last unclean election, if so.
    pub(crate) fn store_match(self, log: &mut Log) {
        if self.has_matched && !self.is_adopted && !self.is_mirrored {
            log.note_match(self.clean_since);
        }
    }

    /// Decides how the records of a cut at `offset` are kept. Returns the kind of folder, and the
    /// first offset that goes into it. `Tail` is for records that `acks=all` cannot have
    /// acknowledged, or that exist elsewhere. `Aside` raises an alarm.
    fn choose_folder(self, log: &Log, offset: Offset, why: Cut) -> (Kind, Offset) {
        // Whether all elections were clean since the log last agreed with a leader.
        let is_clean = !self.is_adopted && log.has_matched_since(self.clean_since);
        let committed = log.view().high_watermark();
        // A snapshot of Kafka hides the elections before it. But after an unclean one, this replica
        // would not be eligible.
        let is_eligible = self.is_complete && !self.is_adopted;

        match why {
            Cut::Passed | Cut::Deleted if is_clean || self.has_matched || self.is_mirrored => {
                (Kind::Tail, log.log_end_offset())
            }
            // The leader may have had other records at these offsets, so they stay for a day.
            Cut::Deleted => (Kind::Tail, offset),
            Cut::Refetch if is_clean || self.has_matched => (Kind::Tail, offset.max(committed)),
            Cut::Whole(kind) if is_clean || self.has_matched => (kind, offset),
            Cut::Compacted => (Kind::Tail, offset),
            Cut::Diverged if (is_clean || is_eligible) && offset >= committed => {
                (Kind::Tail, offset)
            }
            _ if self.is_mirrored => (Kind::Tail, offset),
            _ => (Kind::Aside, offset),
        }
    }

    /// Saves the records from `offset` on in a folder beside the log, and then has `cut` remove
    /// them. `why` decides the kind of folder, and whether an alarm is logged.
    ///
    /// # Errors
    /// Those of `cut`, and those of saving the records, in which case nothing is cut. A full disk is
    /// an error only if `acks=all` may have acknowledged the records.
    pub(crate) fn keep_and_cut<T>(
        self,
        log: &mut Log,
        offset: Offset,
        why: Cut,
        now: Millis,
        cut: impl FnOnce(&mut Log) -> Result<T, Error>,
    ) -> Result<T, Error> {
        // A deliberate bug, which the simulator must find.
        if vltava_runtime::faults::is_planted("disaster-cut-keeps-nothing") {
            return cut(log);
        }

        // `save_from` lies after `offset` if the first records need not be saved.
        let (kind, save_from) = self.choose_folder(log, offset, why);
        let end = log.log_end_offset();
        let truncations = log.truncations();

        let empties_log = matches!(why, Cut::Whole(_) | Cut::Compacted);
        let saved = if empties_log {
            log.keep_outside(ALL_OLDER_RECORDS, save_from, kind, now)
        } else {
            log.keep_outside(NO_OLDER_RECORDS, save_from, kind, now)
        };
        let folder = match saved {
            // A `Tail` folder is for records that were never committed, or exist elsewhere. A full
            // disk must not keep the replica out of sync for their sake.
            Err(error) if kind == Kind::Tail && error.is_disk_full() => None,
            saved => saved?,
        };

        let result = cut(log);
        match folder {
            // Nothing was cut. Drop the folder, or each further attempt would leave another one.
            Some(folder) if !log.is_failed() && log.truncations() == truncations => {
                log.drop_folder(&folder)?
            }
            Some(folder) if kind == Kind::Aside => {
                tracing::error!(partition = %log.topic_partition(), offset, end, folder = %folder.display(),
                    "records that may have been acknowledged were cut, and are set aside: see docs/recovery.md");
            }
            _ => {}
        }
        result
    }
}
