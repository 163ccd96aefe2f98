//! The part of a log that the writer shares with readers: offsets, segments, leader epochs, and the waiters.
//!
//! The log publishes here, and any thread may read without asking the log. Positions are published before offsets: a
//! reader that sees an offset finds the bytes below it.
//!
//! The order of the stores: segment sizes, the list of segments, the log's end, the high watermark. A reader that sees
//! a later one sees the earlier ones. When two must change at once (the cleaner replaces segments, a log is opened
//! again), the lock on `ends` is held over both, and [`PartitionView::read`] reads them under it.

mod batches;
mod cached;
mod holes;
mod reading;
mod slice;
mod truncations;

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};

use arc_swap::ArcSwap;
use parking_lot::{Mutex, RwLock};

pub use crate::verify::PIECE_BYTES;
pub use batches::{BatchWalk, PlacedBatch, slices_of};
pub use cached::ReadRange;
pub use reading::FetchData;
pub use slice::{RecordsSlice, decrypt};
pub(crate) use truncations::TruncationWatch;
use truncations::Truncations;

use crate::epochs::{EpochEntry, Epochs};
use crate::removals;
use crate::segment::Segment;
use crate::waiters::{Waiters, Watch};
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset, TopicPartition};
use vltava_protocol::wire::records::NO_TIMESTAMP;

/// A place where the log ends, or once ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct End {
    /// The offset of the next record.
    pub(crate) offset: Offset,
    /// The base offset of the segment.
    pub(crate) segment: Offset,
    /// The byte position in that segment.
    pub(crate) position: u64,
}

/// How many recent log end positions are remembered: consumers at the tail ask for the batches between two of them.
const ENDS_MAX: usize = 32;

/// The current log end and some recent ones. A batch begins at each, so no index is needed to find it.
#[derive(Debug, Default)]
struct Ends {
    now: End,
    /// The earlier log ends, oldest first. Empty while nothing is appended, because most partitions are idle.
    before: VecDeque<End>,
    /// Under the same lock, so that a reader learns of each truncation after the end that it sees.
    truncations: Truncations,
}

impl Ends {
    /// Makes `end` the current end. A truncation drops the earlier ones.
    fn advance(&mut self, end: End) {
        if end.offset < self.now.offset {
            self.before.clear();
            self.truncations.note(end.offset);
        } else if end != self.now {
            if self.before.len() == ENDS_MAX {
                self.before.pop_front();
            }
            self.before.push_back(self.now);
        }
        self.now = end;
    }

    /// The position of the first batch that ends at `offset` or later, if it is remembered. Of two ends with the same
    /// offset, the later one.
    fn find(&self, offset: Offset) -> Option<End> {
        if offset == self.now.offset {
            return Some(self.now);
        }
        self.before
            .iter()
            .rev()
            .copied()
            .take_while(|end| end.offset >= offset)
            .find(|end| end.offset == offset)
    }
}

/// The offsets that the checkpoint files keep for the next start: see [`PartitionView::offsets`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogOffsets {
    /// All records below this offset are synced.
    pub recovery_point: Offset,
    /// The log start offset, unless it is 0. Kafka leaves it out if it is the first segment's offset; but a power loss
    /// may bring deleted segments back.
    pub log_start_offset: Option<Offset>,
    pub high_watermark: Offset,
}

/// Packs the value of [`PartitionView::leadership`] into one integer.
fn pack(leader: bool, epoch: LeaderEpoch) -> i64 {
    i64::from(epoch) << 1 | i64::from(leader)
}

/// One partition as readers see it.
#[derive(Debug)]
pub struct PartitionView {
    topic_partition: TopicPartition,
    log_start_offset: AtomicI64,
    /// The offset in the name of the first segment.
    first_base_offset: AtomicI64,
    /// The same for the last segment. Periodic maintenance reads it for all logs, and the list of
    /// segments is seldom in a CPU cache.
    active_base_offset: AtomicI64,
    /// Whether records before the first segment may be in remote segments.
    is_tiered: AtomicBool,
    /// See [`PartitionView::highest_remote_offset`]; `i64::MIN` while it is unknown.
    highest_remote_offset: AtomicI64,
    high_watermark: AtomicI64,
    /// The first offset that is not stable; `i64::MAX` if all offsets are stable.
    first_unstable_offset: AtomicI64,
    log_end_offset: AtomicI64,
    recovery_point: AtomicI64,
    pub(crate) removals: removals::Shared,
    compacted_end: AtomicI64,
    /// The range of offsets without records at the end of the log, as of its opening or last truncation.
    final_gap: (AtomicI64, AtomicI64),
    /// The leader epoch, shifted left by one, and whether this node leads in the lowest bit: both change at once.
    leadership: AtomicI64,
    offline: AtomicBool,
    producers: AtomicUsize,
    /// See [`PartitionView::oldest_transaction`]; −1 for none.
    oldest_transaction: AtomicI64,
    ends: Mutex<Ends>,
    segments: ArcSwap<Vec<Arc<Segment>>>,
    epochs: RwLock<Epochs>,
    waiters: Arc<Waiters>,
}

impl PartitionView {
    /// A view of a log that is not open yet. It starts and ends at 0, and this node does not lead it.
    pub fn new(topic_partition: TopicPartition) -> Arc<Self> {
        let is_leader = false;
        Arc::new(Self {
            topic_partition,
            log_start_offset: AtomicI64::new(0),
            first_base_offset: AtomicI64::new(0),
            active_base_offset: AtomicI64::new(0),
            is_tiered: AtomicBool::new(false),
            highest_remote_offset: AtomicI64::new(Offset::MIN),

            high_watermark: AtomicI64::new(0),
            first_unstable_offset: AtomicI64::new(Offset::MAX),
            log_end_offset: AtomicI64::new(0),
            recovery_point: AtomicI64::new(0),
            removals: removals::Shared::default(),
            compacted_end: AtomicI64::new(0),
            final_gap: Default::default(),

            leadership: AtomicI64::new(pack(is_leader, NONE)),
            offline: AtomicBool::new(false),
            producers: AtomicUsize::new(0),
            oldest_transaction: AtomicI64::new(NO_TIMESTAMP),

            ends: Mutex::default(),
            segments: ArcSwap::default(),
            epochs: RwLock::default(),
            waiters: Arc::default(),
        })
    }

    /// The topic and partition that this view belongs to.
    pub const fn topic_partition(&self) -> &TopicPartition {
        &self.topic_partition
    }

    /// The first offset that may be read.
    pub fn log_start_offset(&self) -> Offset {
        self.log_start_offset.load(Ordering::SeqCst)
    }

    /// The first offset that may be read from the disk. Those from the log start up to here are only in remote
    /// segments.
    pub fn local_start_offset(&self) -> Offset {
        let first =
            if self.is_tiered() { self.first_base_offset.load(Ordering::SeqCst) } else { 0 };
        first.max(self.log_start_offset())
    }

    /// The end of the range that this process has compacted, or begun to. It has removed no record
    /// because of a newer one at this offset or later.
    pub(crate) fn compacted_end(&self) -> Offset {
        self.compacted_end.load(Ordering::SeqCst)
    }

    pub(crate) fn raise_compacted_end(&self, offset: Offset) {
        self.compacted_end.fetch_max(offset, Ordering::SeqCst);
    }

    /// Whether the log has `remote.storage.enable`.
    pub fn is_tiered(&self) -> bool {
        self.is_tiered.load(Ordering::SeqCst)
    }

    pub(crate) fn set_tiered(&self, is_tiered: bool) {
        self.is_tiered.store(is_tiered, Ordering::SeqCst);
    }

    /// The last offset in remote segments; −1 if there are none. None until the log was compared with the remote log
    /// metadata.
    pub fn highest_remote_offset(&self) -> Option<Offset> {
        let offset = self.highest_remote_offset.load(Ordering::SeqCst);
        (offset != Offset::MIN).then_some(offset)
    }

    pub(crate) fn set_highest_remote_offset(&self, offset: Option<Offset>) {
        self.highest_remote_offset.store(offset.unwrap_or(Offset::MIN), Ordering::SeqCst);
    }

    /// The offset after the last committed record.
    pub fn high_watermark(&self) -> Offset {
        self.high_watermark.load(Ordering::SeqCst)
    }

    /// The offset after the last record that is committed and in no open transaction.
    pub fn last_stable_offset(&self) -> Offset {
        // Read the high watermark first: a transaction is published as open before its first record is committed.
        let committed = self.high_watermark();
        self.first_unstable_offset.load(Ordering::SeqCst).min(committed)
    }

    /// The offset after the last record.
    pub fn log_end_offset(&self) -> Offset {
        self.log_end_offset.load(Ordering::SeqCst)
    }

    /// All records below this offset are synced.
    pub fn recovery_point(&self) -> Offset {
        self.recovery_point.load(Ordering::SeqCst)
    }

    pub(crate) fn set_recovery_point(&self, offset: Offset) {
        self.recovery_point.store(offset, Ordering::SeqCst);
    }

    /// Moves the recovery point forwards only, because syncs may end on any thread and in any
    /// order.
    pub(crate) fn raise_recovery_point(&self, offset: Offset) {
        self.recovery_point.fetch_max(offset, Ordering::SeqCst);
    }

    /// The place of `offset` in the files, if the log has lately ended there.
    pub(crate) fn recent_end(&self, offset: Offset) -> Option<End> {
        self.ends.lock().find(offset)
    }

    /// The position of a reader that has all records below `offset`: the end of the final gap if `offset` is in it,
    /// otherwise `offset`.
    pub fn behind_gap(&self, offset: Offset) -> Offset {
        let first = &self.final_gap.0;
        let end = self.final_gap.1.load(Ordering::SeqCst);
        if offset < end && offset >= first.load(Ordering::SeqCst) { end } else { offset }
    }

    /// The high watermark to report to a follower whose log ends at `end`. A follower that ends anywhere in a final gap
    /// counts as in sync. It must not learn of a higher watermark: it would think that it cannot be elected, and
    /// truncate the records that it does not know to be committed.
    pub fn high_watermark_for_follower(&self, end: Offset) -> Offset {
        let committed = self.high_watermark();
        if self.behind_gap(end) > end { committed.min(end) } else { committed }
    }

    /// Publishes the range of offsets without records at the end of the log, which may be empty.
    pub(crate) fn set_final_gap(&self, gap: Range<Offset>) {
        // Stored in this order, so that a reader never sees the new end with the old first offset.
        self.final_gap.0.store(Offset::MAX, Ordering::SeqCst);
        self.final_gap.1.store(gap.end, Ordering::SeqCst);
        self.final_gap
            .0
            .store(if gap.is_empty() { Offset::MAX } else { gap.start }, Ordering::SeqCst);
    }

    /// Whether there are closed segments that may not be synced.
    pub fn has_unsynced_segments(&self) -> bool {
        self.active_base_offset.load(Ordering::Acquire) > self.recovery_point()
    }

    /// The offsets for the checkpoint files.
    pub fn offsets(&self) -> LogOffsets {
        let recovery_point = self.recovery_point();
        let log_start_offset = self.log_start_offset();
        LogOffsets {
            recovery_point,
            log_start_offset: (log_start_offset > 0).then_some(log_start_offset),
            high_watermark: self.high_watermark(),
        }
    }

    /// The offset that `watch` names.
    pub fn offset(&self, watch: Watch) -> Offset {
        match watch {
            Watch::LogEnd => self.log_end_offset(),
            Watch::HighWatermark => self.high_watermark(),
            Watch::LastStable => self.last_stable_offset(),
        }
    }

    /// The leader epoch in the metadata; −1 before there is any.
    pub fn leader_epoch(&self) -> LeaderEpoch {
        self.leadership().1
    }

    /// Whether this node leads the partition, and in which epoch.
    pub fn leadership(&self) -> (bool, LeaderEpoch) {
        let packed = self.leadership.load(Ordering::SeqCst);
        // The cast is lossless: the epoch had 32 bits before it was packed.
        (packed & 1 == 1, (packed >> 1) as LeaderEpoch)
    }

    /// Whether this node leads the partition.
    pub fn is_leader(&self) -> bool {
        self.leadership().0
    }

    /// Whether the log directory has failed.
    pub fn is_offline(&self) -> bool {
        self.offline.load(Ordering::SeqCst)
    }

    /// How many producers are known.
    pub fn producers(&self) -> usize {
        self.producers.load(Ordering::Relaxed)
    }

    pub(crate) fn set_producers(&self, producers: usize) {
        self.producers.store(producers, Ordering::Relaxed);
    }

    /// The time of the last batch of the producer whose transaction has been open for longest.
    pub fn oldest_transaction(&self) -> Option<Millis> {
        let time = self.oldest_transaction.load(Ordering::Relaxed);
        (time > 0).then_some(time)
    }

    pub(crate) fn set_oldest_transaction(&self, time: Option<Millis>) {
        self.oldest_transaction.store(time.unwrap_or(NO_TIMESTAMP), Ordering::Relaxed);
    }

    /// The waiters for a change of the offsets.
    pub const fn waiters(&self) -> &Arc<Waiters> {
        &self.waiters
    }

    /// The segments, oldest first.
    pub fn segments(&self) -> Arc<Vec<Arc<Segment>>> {
        self.segments.load_full()
    }

    /// Bytes of records on the disk.
    pub fn size(&self) -> u64 {
        self.segments.load().iter().map(|segment| segment.size()).sum()
    }

    /// Sets the leadership, and wakes all waiters if it has changed. Only the partition's owner calls this.
    pub fn set_leader(&self, leader: bool, epoch: LeaderEpoch) {
        let packed = pack(leader, epoch);
        if self.leadership.swap(packed, Ordering::SeqCst) != packed {
            self.waiters.wake_all();
        }
    }

    /// Sets whether the log directory has failed, and wakes all waiters if it has. Only the partition's owner calls
    /// this.
    pub fn set_offline(&self, offline: bool) {
        self.offline.store(offline, Ordering::SeqCst);
        if offline {
            self.waiters.wake_all();
        }
    }

    /// Moves the high watermark, and wakes its waiters. Only the log calls this (`Log::set_high_watermark`), because
    /// the last stable offset depends on its transactions.
    pub(crate) fn set_high_watermark(&self, offset: Offset) {
        let stable = self.last_stable_offset();
        self.high_watermark.store(offset, Ordering::SeqCst);
        self.waiters.moved(Watch::HighWatermark, offset);
        self.stable_moved(stable);
    }

    pub(crate) fn set_first_unstable_offset(&self, offset: Option<Offset>) {
        let stable = self.last_stable_offset();
        self.first_unstable_offset.store(offset.unwrap_or(Offset::MAX), Ordering::SeqCst);
        self.stable_moved(stable);
    }

    /// Runs `change`, which moves offsets, and wakes the waiters afterwards.
    pub(crate) fn waking_last(&self, change: impl FnOnce()) {
        /// Wakes the waiters even if the change panics.
        struct WakeOnDrop<'a>(&'a PartitionView);
        impl Drop for WakeOnDrop<'_> {
            fn drop(&mut self) {
                let view = self.0;
                let waiters = &view.waiters;
                waiters.release();
                waiters.moved(Watch::LogEnd, view.log_end_offset());
                waiters.moved(Watch::HighWatermark, view.high_watermark());
                waiters.moved(Watch::LastStable, view.last_stable_offset());
            }
        }

        self.waiters.hold();
        let _wake = WakeOnDrop(self);
        change();
    }

    /// Wakes the waiters for the last stable offset, if it has grown beyond `before`.
    fn stable_moved(&self, before: Offset) {
        let now = self.last_stable_offset();
        if now > before {
            self.waiters.moved(Watch::LastStable, now);
        }
    }

    pub(crate) fn set_log_start_offset(&self, offset: Offset) {
        if self.log_start_offset.swap(offset, Ordering::SeqCst) != offset {
            self.waiters.changed();
        }
    }

    pub(crate) fn set_end(&self, end: End) {
        self.ends.lock().advance(end);
        self.log_end_offset.store(end.offset, Ordering::SeqCst);
        self.waiters.moved(Watch::LogEnd, end.offset);
    }

    /// Publishes the files of a log that was just opened. Positions in the old files are forgotten.
    pub(crate) fn begin(&self, segments: Vec<Arc<Segment>>, end: End) {
        let mut ends = self.ends.lock();
        ends.now = end;
        ends.before = VecDeque::new();
        // The recovery may have truncated the log.
        ends.truncations.note(end.offset);
        self.set_final_gap(0..0);
        // Assume that any tombstone may be gone, until the stored offset is read.
        self.raise_complete_from(end.offset);
        self.set_segments(segments);
        self.log_end_offset.store(end.offset, Ordering::SeqCst);
        drop(ends);
        self.waiters.moved(Watch::LogEnd, end.offset);
    }

    pub(crate) fn set_segments(&self, segments: Vec<Arc<Segment>>) {
        let first = segments.first().map_or(0, |first| first.base_offset());
        self.first_base_offset.store(first, Ordering::SeqCst);
        let active = segments.last().map_or(0, |active| active.base_offset());
        self.active_base_offset.store(active, Ordering::Release);
        self.segments.store(Arc::new(segments));
    }

    /// Publishes a list in which the cleaner has replaced segments. Positions in the old segments are forgotten at the
    /// same time.
    pub(crate) fn replace_segments(&self, segments: Vec<Arc<Segment>>) {
        let mut ends = self.ends.lock();
        ends.before.clear();
        self.set_segments(segments);
    }

    pub(crate) fn change_epochs<R>(&self, change: impl FnOnce(&mut Epochs) -> R) -> R {
        change(&mut self.epochs.write())
    }

    /// The leader epochs of the log's records.
    pub fn epochs(&self) -> Epochs {
        self.epochs.read().clone()
    }

    /// The offset at which the first leader epoch above `epoch` begins.
    pub fn start_of_epochs_after(&self, epoch: LeaderEpoch) -> Option<Offset> {
        let epochs = self.epochs.read();
        let entries = epochs.entries();
        let later = entries.get(entries.partition_point(|entry| entry.epoch <= epoch))?;
        Some(later.start_offset)
    }

    /// The newest leader epoch: that of a leader that has not written yet, or that of the last records.
    pub fn latest_epoch(&self) -> Option<EpochEntry> {
        self.unwritten_epoch().or_else(|| self.epochs.read().latest())
    }

    /// The epoch of a leader that has not written yet. It begins at the log's end, and no file has it.
    fn unwritten_epoch(&self) -> Option<EpochEntry> {
        let (leads, epoch) = self.leadership();
        let is_new = leads && self.epochs.read().latest().is_none_or(|latest| latest.epoch < epoch);
        is_new.then(|| EpochEntry { epoch, start_offset: self.log_end_offset() })
    }

    /// The epoch of the leader that wrote the record at `offset`.
    pub fn epoch_for_offset(&self, offset: Offset) -> Option<LeaderEpoch> {
        match self.unwritten_epoch() {
            Some(unwritten) if offset >= unwritten.start_offset => Some(unwritten.epoch),
            _ => self.epochs.read().epoch_for_offset(offset),
        }
    }

    /// Answers OffsetForLeaderEpoch: returns the largest known epoch that is not above `epoch`, and
    /// the offset after its last record. Returns `None` if the log cannot tell.
    ///
    /// An epoch is stored with its first batch. A leader that has not written yet has an
    /// *unwritten* epoch, which begins at the log end, and counts here too.
    ///
    /// The cases, in the order in which they are tried:
    ///
    /// 1. `epoch` is the unwritten epoch.
    /// 2. The last stored epoch has no records, and the unwritten one takes its place.
    /// 3. The stored epochs have the answer.
    /// 4. `epoch` lies between the last stored epoch and the unwritten one.
    pub fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let unwritten = self.unwritten_epoch();
        if let Some(unwritten) = unwritten
            && unwritten.epoch == epoch
        {
            return Some((epoch, unwritten.start_offset));
        }

        let epochs = self.epochs.read();
        let latest_start = epochs.latest().map(|latest| latest.start_offset);
        if let Some(unwritten) = unwritten
            && Some(unwritten.start_offset) == latest_start
        {
            // The last epoch has no records, because its only batch was rejected or a duplicate. No remote segment has
            // that epoch, so the answer is the same as after the first write.
            let mut with_unwritten = epochs.clone();
            with_unwritten.assign(unwritten.epoch, unwritten.start_offset);
            return with_unwritten.end_offset_for(epoch, self.log_end_offset());
        }
        if let Some(end) = epochs.end_offset_for(epoch, self.log_end_offset()) {
            return Some(end);
        }

        // The leader of `epoch` wrote nothing either: its epoch ended where the current leader's
        // begins.
        let unwritten = unwritten.filter(|unwritten| (0..unwritten.epoch).contains(&epoch))?;
        let latest_epoch = epochs.latest().map_or(epoch, |latest| latest.epoch);
        Some((latest_epoch, unwritten.start_offset))
    }
}
