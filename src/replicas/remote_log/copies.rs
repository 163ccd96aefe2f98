//! The remote segments of one partition, and the ways to find them. Pure.
//!
//! Remote segments may overlap, because the segments of two leaders end at different offsets. So offsets are compared,
//! never files.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::copy::{RemoteSegment, RemoteSegmentState};
use vltava_log::epochs::{EpochEntry, Epochs};
use vltava_objects::archive::SegmentKey;
use vltava_protocol::types::{LeaderEpoch, Offset, TopicIdPartition, Uuid};

/// The remote segments of one partition, except for those that are fully deleted.
#[derive(Clone, Debug)]
pub struct RemoteSegments {
    topic: Arc<str>,
    id: TopicIdPartition,
    /// Sorted by first offset. New segments are added at the back, and old ones removed at the front.
    segments: VecDeque<RemoteSegment>,
    /// The largest offset span of any remote segment. It bounds a search.
    span_max: Offset,
}

impl RemoteSegments {
    /// A partition without remote segments.
    pub fn new(topic: &str, id: TopicIdPartition) -> Self {
        Self { topic: topic.into(), id, segments: VecDeque::new(), span_max: 0 }
    }

    /// The name of the topic, and the partition.
    pub fn partition(&self) -> (&str, TopicIdPartition) {
        (&self.topic, self.id)
    }

    /// All remote segments, by their first offsets.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &RemoteSegment> {
        self.segments.iter()
    }

    pub fn get(&self, id: Uuid) -> Option<&RemoteSegment> {
        self.segments.get(self.position(id)?)
    }

    /// The index of the remote segment with this id. Searches from both ends, where nearly all changes are.
    fn position(&self, id: Uuid) -> Option<usize> {
        let len = self.segments.len();
        (0..len.div_ceil(2))
            .flat_map(|depth| [len - 1 - depth, depth])
            .find(|&index| self.segments[index].id == id)
    }

    /// Adds a remote segment, unless it is known.
    pub fn insert(&mut self, segment: RemoteSegment) {
        let index =
            self.segments.partition_point(|other| other.start_offset <= segment.start_offset);
        let is_known = self
            .segments
            .range(..index)
            .rev()
            .take_while(|other| other.start_offset == segment.start_offset)
            .any(|other| other.id == segment.id);
        if !is_known {
            self.span_max = self.span_max.max(segment.end_offset - segment.start_offset);
            self.segments.insert(index, segment);
        }
    }

    /// Moves a remote segment to another state, if that transition is valid, and calls `change` with it.
    pub(super) fn update(
        &mut self,
        id: Uuid,
        state: RemoteSegmentState,
        change: impl FnOnce(&mut RemoteSegment),
    ) {
        let Some(index) = self.position(id) else { return };
        if !self.segments[index].state.may_become(state) {
            return;
        }
        if state == RemoteSegmentState::Gone {
            self.segments.remove(index);
        } else {
            self.segments[index].state = state;
            change(&mut self.segments[index]);
        }
    }

    /// The name of a remote segment in the store.
    pub fn key(&self, segment: &RemoteSegment) -> SegmentKey {
        SegmentKey {
            topic: self.topic.to_string(),
            topic_id: self.id.topic_id,
            partition: self.id.partition,
            start_offset: segment.start_offset,
            id: segment.id,
            custom_metadata: segment.custom_metadata().cloned(),
        }
    }

    /// The finished remote segments that end at `offset` or later, by their first offsets.
    fn reaching(&self, offset: Offset) -> impl Iterator<Item = &RemoteSegment> {
        let lowest = offset.saturating_sub(self.span_max);
        let first = self.segments.partition_point(|segment| segment.start_offset < lowest);
        self.segments.range(first..).filter(move |segment| {
            segment.state == RemoteSegmentState::Finished && segment.end_offset >= offset
        })
    }

    /// The finished remote segments with a record at `offset`, of whichever leader.
    fn around(&self, offset: Offset) -> impl Iterator<Item = &RemoteSegment> {
        self.reaching(offset).take_while(move |segment| segment.start_offset <= offset)
    }

    /// The finished remote segment that has `offset` in this leader epoch; of several, the one that has most of the
    /// epoch.
    pub(crate) fn find(&self, offset: Offset, epoch: LeaderEpoch) -> Option<&RemoteSegment> {
        self.around(offset)
            .filter_map(|segment| {
                let (_, offsets) = segment.runs().find(|(run_epoch, offsets)| {
                    *run_epoch == epoch && offsets.contains(&offset)
                })?;
                Some((segment, offsets.end))
            })
            .max_by_key(|(segment, epoch_end)| (*epoch_end, segment.last_epoch()))
            .map(|(segment, _)| segment)
    }

    /// Chooses a finished remote segment for a follower that skips the records in remote storage.
    /// The follower's log will begin after that segment.
    ///
    /// `wanted` is the first offset that the follower wants from the leader, with its leader epoch.
    /// The record before it has the epoch `epoch_before`. The wanted epoch ends at `epoch_end` in
    /// the leader's log, if the leader has told that.
    ///
    /// After an unclean election a remote segment may continue with records that the leader lacks.
    /// A follower that begins after it is truncated, and must begin again. So the order of
    /// preference is:
    ///
    /// 1. A segment that ends right before the wanted offset, and so has no such records.
    /// 2. A segment in which the wanted epoch ends as it does in the leader's log.
    /// 3. Any segment that has the record before the wanted one, or else the wanted one.
    pub(crate) fn for_follower(
        &self,
        wanted: EpochEntry,
        epoch_before: LeaderEpoch,
        epoch_end: Option<Offset>,
    ) -> Option<&RemoteSegment> {
        let offset_before = wanted.start_offset - 1;
        let ending_right_before = self.around(offset_before).find(|segment| {
            segment.end_offset == offset_before
                && segment.runs().last().is_some_and(|(epoch, _)| epoch == epoch_before)
        });
        if ending_right_before.is_some() {
            return ending_right_before;
        }

        // If the wanted offset begins a new epoch, the segment must show that epoch there too.
        let fallback = self
            .find(offset_before, epoch_before)
            .filter(|segment| {
                epoch_before == wanted.epoch || segment.epochs().any(|entry| entry == wanted)
            })
            .or_else(|| self.find(wanted.start_offset, wanted.epoch));
        let Some(epoch_end) = epoch_end else { return fallback };

        // Among the segments that agree with the leader, the fallback is preferred.
        let mut candidates = fallback.into_iter().chain(self.around(wanted.start_offset));
        candidates.find(|segment| ends_epoch_like_leader(segment, wanted, epoch_end)).or(fallback)
    }

    /// The finished remote segment with the record at `offset` of a log with these epochs. Of several, one without
    /// diverging records after that offset is preferred, and then the one that reaches furthest.
    pub fn at(&self, offset: Offset, epochs: &Epochs) -> Option<&RemoteSegment> {
        self.around(offset)
            .map(|segment| (segment.agrees_until(offset, epochs), segment))
            .filter(|(until, _)| *until > offset)
            .max_by_key(|(until, segment)| (*until > segment.end_offset, *until))
            .map(|(_, segment)| segment)
    }

    /// The remote segments that hold a log's records from `from` on, in order, each with the offset range that it
    /// covers. Offsets that no remote segment has are left out.
    pub fn chain<'a>(
        &'a self,
        from: Offset,
        epochs: &'a Epochs,
    ) -> impl Iterator<Item = (&'a RemoteSegment, Range<Offset>)> {
        let mut next = from;
        std::iter::from_fn(move || {
            let start = self.first_copied(next, epochs)?;
            let segment = self.at(start, epochs)?;
            next = segment.agrees_until(start, epochs);
            Some((segment, start..next))
        })
    }

    /// The first offset at or after `from` that a remote segment covers.
    fn first_copied(&self, from: Offset, epochs: &Epochs) -> Option<Offset> {
        let mut first: Option<Offset> = None;
        for segment in self.reaching(from) {
            if first.is_some_and(|first| first <= segment.start_offset) {
                break;
            }
            let covered_from =
                segment.agreeing(epochs).find(|run| run.end > from).map(|run| run.start.max(from));
            first = first.into_iter().chain(covered_from).min();
        }
        first
    }

    /// The offset up to which remote segments have every record of a log from `offsets.start` on. The log ends at
    /// `offsets.end`. A remote segment that goes on with records that the log lacks does not count: its aborted
    /// transactions and its producers are those of another history.
    pub fn copied_until(&self, offsets: Range<Offset>, epochs: &Epochs) -> Offset {
        let mut until = offsets.start;
        loop {
            let furthest_end = self
                .around(until)
                .filter(|segment| segment.end_offset < offsets.end)
                .filter(|segment| segment.agrees_until(until, epochs) > segment.end_offset)
                .map(|segment| segment.end_offset)
                .max();
            match furthest_end {
                Some(end) => until = end + 1,
                None => return until,
            }
        }
    }

    /// Whether a remote segment begins later within `offsets`. Leaders upload in order, so the hole after
    /// `offsets.start` will then never be filled.
    pub fn skips(&self, offsets: Range<Offset>, epochs: &Epochs) -> bool {
        self.chain(offsets.start, epochs)
            .take_while(|(segment, _)| segment.end_offset < offsets.end)
            .any(|(segment, _)| segment.start_offset > offsets.start)
    }

    /// The remote segment that most likely has the record before `offset` of a log that has lost its older epochs. The
    /// record at `offset` has the leader epoch `epoch`.
    pub fn before(&self, offset: Offset, epoch: LeaderEpoch) -> Option<&RemoteSegment> {
        // Prefer a segment that has `epoch` there or goes on with it, then one that ends at
        // `offset`, then the one with the latest epoch.
        let likelihood = |segment: &RemoteSegment| {
            let (epoch_before, _) =
                segment.runs().find(|(_, offsets)| offsets.contains(&(offset - 1)))?;
            if epoch_before > epoch {
                return None;
            }
            let goes_on =
                segment.runs().any(|(next, offsets)| next == epoch && offsets.contains(&offset));
            Some((epoch_before == epoch || goes_on, segment.end_offset + 1 == offset, epoch_before))
        };
        let candidates =
            self.around(offset - 1).filter_map(|segment| Some((likelihood(segment)?, segment)));
        candidates.max_by_key(|(likelihood, _)| *likelihood).map(|(_, segment)| segment)
    }

    /// The epochs of the records before `first`, back to `log_start` or to the first offset that no remote segment has.
    pub fn epochs_before(&self, mut first: EpochEntry, log_start: Offset) -> Epochs {
        let mut newest_first = Vec::new();
        while first.start_offset > log_start
            && let Some(segment) = self.before(first.start_offset, first.epoch)
        {
            let end = first.start_offset;
            let older: Vec<_> = segment
                .runs()
                .filter(|(_, offsets)| offsets.start < end)
                .map(|(epoch, offsets)| EpochEntry { epoch, start_offset: offsets.start })
                .collect();
            let Some(oldest) = older.first().copied() else { break };
            first = oldest;
            newest_first.extend(older.into_iter().rev());
        }

        let mut epochs = Epochs::default();
        for entry in newest_first.into_iter().rev() {
            epochs.assign(entry.epoch, entry.start_offset);
        }
        epochs
    }
}

/// Whether `segment` has the `wanted` offset in the wanted epoch, and may agree with a leader in whose
/// log that epoch ends at `epoch_end`.
fn ends_epoch_like_leader(segment: &RemoteSegment, wanted: EpochEntry, epoch_end: Offset) -> bool {
    let Some((_, offsets)) = segment.runs().find(|(epoch, _)| *epoch == wanted.epoch) else {
        return false;
    };
    // The segment's last epoch may go on in the next segment. Its `end_offset` is inclusive.
    let is_last_epoch = offsets.end > segment.end_offset;
    offsets.contains(&wanted.start_offset)
        && (offsets.end == epoch_end || (is_last_epoch && offsets.end < epoch_end))
}
