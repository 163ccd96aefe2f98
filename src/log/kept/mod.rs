//! The records that a node keeps outside of its logs, as segments that `dump-log` can read.
//!
//! ```text
//! orders-0/
//!   aside.1767225600000/             the kind, and the time of the cut
//!     00000000000000004711.log       batches as they were stored, so encrypted ones stay encrypted
//!     encryption-keys
//! ```
//!
//! | [`Kind`] | made by | synced | removed | if the replica leaves its disk |
//! |---|---|---|---|---|
//! | `Aside` | `cutting`, `rescue` | yes | when the log has them again; by age; for room | moves into a stray |
//! | `Tail` | `cutting` | no | after a day; for room | goes |
//! | `Mirror` | `cutting` | yes | after a day | moves into a stray |
//! | `Damaged` | `rescue` | yes | by an operator | moves into a stray |
//! | `Stray` | the rename of a log | yes | by an operator | stays |
//! | `Undo` | [`crate::undo`] | yes | after `undo.window.ms`; the oldest segments for room | stays behind |
//!
//! Neither Kafka nor Vltava looks into the subfolders of a partition's directory at the start, and they are deleted
//! with it. `folder` makes them, `bounds` has the rules for removing them, and `list` knows those of a node.

mod bounds;
mod cutting;
mod folder;
mod list;
mod rescue;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub use bounds::{Bounds, Share};
pub(crate) use folder::{UNFINISHED, remove_folder};
pub(crate) use list::KeptList;
pub(crate) use rescue::rescue;

use crate::abandoned::is_same_batch;
use crate::files::Files;
use crate::names;
use crate::salvage::intact_batches;
use crate::segment::Segment;
use crate::view::PartitionView;
use vltava_protocol::types::{Millis, Offset, TopicId, TopicPartition};
use vltava_protocol::undo::Whole;
use vltava_protocol::wire::records::BatchHeader;

/// How long the records of a mirror's cut, or of an ordinary one, are kept.
pub const KEPT_MS: Millis = 24 * 60 * 60 * 1_000;
/// A batch size above this in a header is treated as damage.
const BATCH_BYTES_MAX: usize = 256 << 20;

/// The reason why records are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// They were cut, and may have been committed.
    Aside,
    /// They were cut after a clean change of leader, so only `acks=1` can have acknowledged them.
    Tail,
    /// A mirror has cut them with permission.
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
    pub fn parse_folder(name: &str) -> Option<(Self, Millis)> {
        let (prefix, time) = name.split_once('.')?;
        let kind = Self::ALL.into_iter().find(|kind| kind.name() == prefix)?;
        Some((kind, time.parse().ok()?))
    }

    /// Returns an unused path in `dir` for a new folder of this kind, with the time `now` or later.
    pub(crate) fn free_folder(self, files: &dyn Files, dir: &Path, now: Millis) -> PathBuf {
        let mut folders = (now..).map(|time| dir.join(format!("{}.{time}", self.name())));
        folders.find(|folder| files.list(folder).is_err()).expect("the range has no end")
    }
}

/// One folder with records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kept {
    /// Why the records are kept.
    pub kind: Kind,
    /// The index of its log directory.
    pub log_dir: usize,
    /// The folder's path.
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
    /// Whether it has a note for undo that cannot be read.
    pub is_unreadable: bool,
}

impl Kept {
    /// Whether `log` has every intact batch of this folder again, and has committed it, so that the
    /// folder is no longer needed. That happens when a follower fetches the records that it has
    /// cut.
    ///
    /// `is_compacted` says whether the topic is compacted. Reads the whole folder.
    pub fn is_back_in(
        &self,
        files: &dyn Files,
        log: &PartitionView,
        is_compacted: bool,
    ) -> io::Result<bool> {
        let segments = log.segments();
        let epochs = log.epochs();
        let high_watermark = log.high_watermark();
        let log_has = |kept: &BatchHeader| {
            let offset = kept.last_offset();
            let is_same = match find_batch(&segments, offset) {
                Some(header) => is_same_batch(&header, kept, is_compacted),
                // Compaction may have removed the batch. It was there if the same leader wrote its
                // offset.
                None => {
                    is_compacted
                        && epochs.epoch_for_offset(offset) == Some(kept.partition_leader_epoch)
                }
            };
            // A batch before the log start does not count: its segment is about to be deleted.
            is_same && (log.log_start_offset()..high_watermark).contains(&offset)
        };

        let mut has_all = true;
        for entry in files.list(&self.path)? {
            if has_all && entry.name.ends_with(names::LOG) {
                let file = files.open(&self.path.join(&entry.name))?;
                intact_batches(&*file, BATCH_BYTES_MAX, |batch| {
                    has_all = has_all && log_has(batch.header());
                })?;
            }
        }
        Ok(has_all)
    }
}

/// The header of the batch that contains `offset`; none if there is none, or if it cannot be read.
fn find_batch(segments: &[Arc<Segment>], offset: Offset) -> Option<BatchHeader> {
    let after = segments.partition_point(|segment| segment.base_offset() <= offset);
    let segment = segments[..after].last()?;
    let header = segment.locate(offset, segment.size()).ok()??.header;
    (header.base_offset <= offset).then_some(header)
}
