//! The records that a node keeps outside of its logs: their kinds, and the rules for removing them.
//!
//! `aside` and `rescue` make the folders, and the [manager](crate::manager) has the list.

use std::io;
use std::path::{Path, PathBuf};

use crate::aside::KEPT_MS;
use crate::files::Files;
use crate::names;
use crate::rescue::BATCH_BYTES_MAX;
use crate::salvage::intact_batches;
use crate::view::PartitionView;
use vltava_protocol::types::{Millis, TopicId, TopicPartition};
use vltava_protocol::undo::Whole;
use vltava_protocol::wire::records::BatchHeader;

/// The reason why records are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// They were cut, and may have been committed.
    Aside,
    /// They were cut after a clean change of leader, so only `acks=1` can have acknowledged them.
    Tail,
    /// A mirror has cut them with permission, and removes them itself.
    Mirror,
    /// They followed a damaged batch in the only replica. Only an operator removes them.
    Damaged,
    /// They are a whole log that no replica uses. Only an operator removes them.
    Stray,
    /// They were deleted, and [`crate::undo`] can bring them back.
    Undo,
}

impl Kind {
    const ALL: [Self; 6] =
        [Self::Aside, Self::Tail, Self::Mirror, Self::Damaged, Self::Stray, Self::Undo];

    /// The name in folders and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Aside => "aside",
            Self::Tail => "tail",
            Self::Mirror => "cut",
            Self::Damaged => "damaged",
            Self::Stray => "stray",
            Self::Undo => "undo",
        }
    }

    /// The kind and the time in the name of a folder in a partition's directory.
    pub fn of_folder(name: &str) -> Option<(Self, Millis)> {
        let (kind, time) = name.split_once('.')?;
        Some((Self::ALL.into_iter().find(|one| one.name() == kind)?, time.parse().ok()?))
    }

    /// A path in `dir` for a new folder.
    pub(crate) fn free_folder(self, files: &dyn Files, dir: &Path, now: Millis) -> PathBuf {
        let mut folders = (now..).map(|time| dir.join(format!("{}.{time}", self.name())));
        folders.find(|folder| files.list(folder).is_err()).expect("the range has no end")
    }
}

/// One folder with records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// The reason.
    pub kind: Kind,
    /// The index of its log directory.
    pub log_dir: usize,
    /// The folder.
    pub path: PathBuf,
    /// The partition. In a stray, a long name of a topic is shortened.
    pub partition: TopicPartition,
    /// The topic of a stray that is a whole log.
    pub topic_id: Option<TopicId>,
    /// The time of the cut; 0 for a stray.
    pub since: Millis,
    /// The size of its records.
    pub bytes: u64,
    /// The state of a deleted topic's log.
    pub whole: Option<Whole>,
}

/// The bounds for the folders of one log directory.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The time; none while nothing may expire.
    pub now: Option<Millis>,
    /// `log.aside.retention.ms`.
    pub retention_ms: Millis,
    /// `log.aside.reserved.bytes`.
    pub reserved_bytes: u64,
    /// Whether the disk is nearly full.
    pub is_short: bool,
    /// Whether the disk takes no records.
    pub is_full: bool,
    /// `undo.window.ms`.
    pub window_ms: Millis,
    /// The room that deleted records must give up.
    pub lacking_bytes: u64,
}

impl Bounds {
    /// The folders that must go now. Deleted records make room, the oldest first. Records that may have been committed
    /// give way only to a full disk, only beyond their reserve, and one folder at a time, when nothing else is left.
    pub fn exceeded<'a>(&self, all: &'a [Kept]) -> Vec<&'a Kept> {
        let is_older = |one: &Kept, limit_ms: Millis| {
            limit_ms >= 0 && self.now.is_some_and(|now| now.saturating_sub(one.since) > limit_ms)
        };
        let is_due = |one: &&Kept| match one.kind {
            Kind::Aside => is_older(one, self.retention_ms),
            Kind::Tail => {
                self.is_short
                    || self.is_full
                    || is_older(one, KEPT_MS)
                    || is_older(one, self.retention_ms)
            }
            Kind::Undo => {
                is_older(one, one.whole.as_ref().map_or(0, |it| it.delay_ms).max(self.window_ms))
            }
            Kind::Mirror | Kind::Damaged | Kind::Stray => false,
        };
        let (mut due, mut others): (Vec<_>, Vec<_>) = all.iter().partition(is_due);
        others.retain(|one| one.kind == Kind::Undo && one.bytes > 0);
        others.sort_by_key(|one| one.since);
        let mut freed: u64 = due.iter().map(|one| one.bytes).sum();
        for oldest in others {
            if freed < self.lacking_bytes {
                freed += oldest.bytes;
                due.push(oldest);
            }
        }
        let aside = || all.iter().filter(|one| one.kind == Kind::Aside);
        if due.is_empty()
            && self.is_full
            && aside().map(|one| one.bytes).sum::<u64>() > self.reserved_bytes
        {
            due.extend(aside().max_by_key(|one| one.bytes));
        }
        due
    }
}

impl Kept {
    /// Whether the log has committed every intact batch of this folder. Batches with the same offsets and the same
    /// leader epoch are the same. Reads the whole folder.
    pub fn is_back_in(
        &self,
        files: &dyn Files,
        log: &PartitionView,
        is_compacted: bool,
    ) -> io::Result<bool> {
        let (segments, epochs, committed) = (log.segments(), log.epochs(), log.high_watermark());
        let has = |kept: &BatchHeader| {
            let (offset, epoch) = (kept.last_offset(), kept.partition_leader_epoch);
            let after = segments.partition_point(|one| one.base_offset() <= offset);
            let found =
                segments[..after].last().and_then(|it| it.locate(offset, it.size()).ok()?);
            let is_same = match found.filter(|found| found.header.base_offset <= offset) {
                Some(found) => found.header.partition_leader_epoch == epoch,
                None => is_compacted && epochs.epoch_for_offset(offset) == Some(epoch),
            };
            is_same && offset < committed
        };
        let mut has_all = true;
        for entry in files.list(&self.path)? {
            if has_all && entry.name.ends_with(names::LOG) {
                let file = files.open(&self.path.join(&entry.name))?;
                intact_batches(&*file, BATCH_BYTES_MAX, |batch| {
                    has_all = has_all && has(batch.header())
                })?;
            }
        }
        Ok(has_all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn committed_records_go_only_when_they_are_old_or_fill_the_disk() {
        let kept = |kind, bytes| Kept {
            kind,
            bytes,
            log_dir: 0,
            path: PathBuf::new(),
            partition: TopicPartition::new("t", 0),
            topic_id: None,
            since: 0,
            whole: None,
        };
        let all = [
            kept(Kind::Tail, 1),
            kept(Kind::Aside, 2),
            kept(Kind::Aside, 30),
            kept(Kind::Stray, 400),
        ];
        let gone =
            |bounds: Bounds, all| Vec::from_iter(bounds.exceeded(all).iter().map(|one| one.bytes));
        let usual = Bounds {
            now: Some(1),
            retention_ms: 7 * KEPT_MS,
            reserved_bytes: 10,
            is_short: false,
            is_full: false,
            window_ms: 5,
            lacking_bytes: 0,
        };
        assert!(
            gone(usual, &all).is_empty()
                && gone(Bounds { now: None, retention_ms: 0, ..usual }, &all).is_empty()
        );
        assert_eq!(gone(Bounds { now: Some(2 * KEPT_MS), ..usual }, &all), [1]);
        assert_eq!(gone(Bounds { now: Some(8 * KEPT_MS), ..usual }, &all), [1, 2, 30]);
        assert_eq!(gone(Bounds { now: Some(8 * KEPT_MS), retention_ms: -1, ..usual }, &all), [1]);
        assert!(gone(Bounds { is_short: true, ..usual }, &all[1..]).is_empty());
        let deleted = [(0, 7), (-2, 8), (-1, 9), (-3, 0)]
            .map(|(since, bytes)| Kept { since, ..kept(Kind::Undo, bytes) });
        assert_eq!(gone(Bounds { now: Some(4), ..usual }, &deleted), [8, 0]);
        assert_eq!(gone(Bounds { lacking_bytes: 9, ..usual }, &deleted), [8, 9]);
        let full = Bounds { is_full: true, ..usual };
        assert_eq!(
            [gone(full, &all), gone(full, &all[1..]), gone(full, &all[1..2])],
            [vec![1], vec![30], vec![]]
        );
    }
}
