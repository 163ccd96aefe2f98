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
    all: VecDeque<RemoteSegment>,
    /// The largest offset span of any remote segment. It bounds a search.
    span_max: Offset,
}

impl RemoteSegments {
    /// A partition without remote segments.
    pub fn new(topic: &str, id: TopicIdPartition) -> Self {
        Self { topic: topic.into(), id, all: VecDeque::new(), span_max: 0 }
    }

    /// The name of the topic, and the partition.
    pub fn partition(&self) -> (&str, TopicIdPartition) {
        (&self.topic, self.id)
    }

    /// All remote segments, by their first offsets.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &RemoteSegment> {
        self.all.iter()
    }

    /// The remote segment with this id.
    pub fn get(&self, id: Uuid) -> Option<&RemoteSegment> {
        self.all.get(self.position(id)?)
    }

    /// The index of the remote segment with this id. Searches from both ends, where nearly all changes are.
    fn position(&self, id: Uuid) -> Option<usize> {
        let len = self.all.len();
        (0..len.div_ceil(2)).flat_map(|at| [len - 1 - at, at]).find(|at| self.all[*at].id == id)
    }

    /// Adds a remote segment, unless it is known.
    pub fn insert(&mut self, copy: RemoteSegment) {
        let at = self.all.partition_point(|known| known.start_offset <= copy.start_offset);
        let before = self.all.range(..at).rev();
        let mut alike = before.take_while(|known| known.start_offset == copy.start_offset);
        if !alike.any(|known| known.id == copy.id) {
            self.span_max = self.span_max.max(copy.end_offset - copy.start_offset);
            self.all.insert(at, copy);
        }
    }

    /// Moves a remote segment to another state, if that transition is valid, and calls `change` with it.
    pub(super) fn update(
        &mut self,
        id: Uuid,
        state: RemoteSegmentState,
        change: impl FnOnce(&mut RemoteSegment),
    ) {
        let Some(at) = self.position(id).filter(|at| self.all[*at].state.may_become(state)) else {
            return;
        };
        if state == RemoteSegmentState::Gone {
            self.all.remove(at);
        } else {
            self.all[at].state = state;
            change(&mut self.all[at]);
        }
    }

    /// The name of a remote segment in the store.
    pub fn key(&self, copy: &RemoteSegment) -> SegmentKey {
        SegmentKey {
            topic: self.topic.to_string(),
            topic_id: self.id.topic_id,
            partition: self.id.partition,
            start_offset: copy.start_offset,
            id: copy.id,
            custom_metadata: copy.custom_metadata().cloned(),
        }
    }

    /// The finished remote segments that end at `offset` or later, by their first offsets.
    fn reaching(&self, offset: Offset) -> impl Iterator<Item = &RemoteSegment> {
        let lowest = offset.saturating_sub(self.span_max);
        let first = self.all.partition_point(|copy| copy.start_offset < lowest);
        let reaches = move |copy: &&RemoteSegment| {
            copy.state == RemoteSegmentState::Finished && copy.end_offset >= offset
        };
        self.all.range(first..).filter(reaches)
    }

    /// The finished remote segments with a record at `offset`, of whichever leader.
    fn around(&self, offset: Offset) -> impl Iterator<Item = &RemoteSegment> {
        self.reaching(offset).take_while(move |copy| copy.start_offset <= offset)
    }

    /// The finished remote segment that has `offset` in this leader epoch; of several, the one that has most of the
    /// epoch.
    pub(crate) fn find(&self, offset: Offset, epoch: LeaderEpoch) -> Option<&RemoteSegment> {
        let reach = |copy: &RemoteSegment| {
            let run = copy.runs().find(|(own, offsets)| *own == epoch && offsets.contains(&offset));
            run.map(|(_, offsets)| (offsets.end, copy.last_epoch()))
        };
        let found = self.around(offset).filter_map(|copy| Some((reach(copy)?, copy)));
        found.max_by_key(|(reach, _)| *reach).map(|(_, copy)| copy)
    }

    /// The finished remote segment after which a follower begins, if it wants the leader's records from `at` on. The
    /// record before has the leader epoch `epoch_before`. The epoch of `at` ends at `epoch_end` in the leader's log.
    ///
    /// After an unclean election a remote segment may continue with records that the leader lacks. A follower that
    /// begins after it is truncated, and must begin again. A segment that ends right before `at` has no such records,
    /// so it is preferred. Of the others, one in which that epoch ends elsewhere comes last.
    pub(crate) fn for_follower(
        &self,
        at: EpochEntry,
        epoch_before: LeaderEpoch,
        epoch_end: Option<Offset>,
    ) -> Option<&RemoteSegment> {
        let last = at.start_offset - 1;
        let ends_there = |copy: &&RemoteSegment| {
            copy.end_offset == last
                && copy.runs().last().is_some_and(|(epoch, _)| epoch == epoch_before)
        };
        let may_agree = |copy: &&RemoteSegment| {
            epoch_before == at.epoch || copy.epochs().any(|entry| entry == at)
        };
        let fits = |copy: &&RemoteSegment| {
            let run = copy.runs().find(|(epoch, _)| *epoch == at.epoch);
            run.zip(epoch_end).is_some_and(|((_, offsets), end)| {
                let is_last_run = offsets.end > copy.end_offset;
                offsets.contains(&at.start_offset)
                    && (offsets.end == end || (is_last_run && offsets.end < end))
            })
        };
        let furthest = self
            .find(last, epoch_before)
            .filter(may_agree)
            .or_else(|| self.find(at.start_offset, at.epoch));
        self.around(last)
            .find(ends_there)
            .or_else(|| furthest.filter(fits))
            .or_else(|| self.around(at.start_offset).find(fits))
            .or(furthest)
    }

    /// The finished remote segment with the record at `offset` of a log with these epochs. Of several, one without
    /// diverging records after that offset is preferred, and then the one that reaches furthest.
    pub(crate) fn at(&self, offset: Offset, epochs: &Epochs) -> Option<&RemoteSegment> {
        let found = self.around(offset).map(|copy| (copy.agrees_until(offset, epochs), copy));
        let agreeing = found.filter(|(until, _)| *until > offset);
        agreeing
            .max_by_key(|(until, copy)| (*until > copy.end_offset, *until))
            .map(|(_, copy)| copy)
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
            let copy = self.at(start, epochs)?;
            next = copy.agrees_until(start, epochs);
            Some((copy, start..next))
        })
    }

    /// The first offset at or after `from` that a remote segment covers.
    fn first_copied(&self, from: Offset, epochs: &Epochs) -> Option<Offset> {
        let mut first: Option<Offset> = None;
        for copy in self.reaching(from) {
            if first.is_some_and(|first| first <= copy.start_offset) {
                break;
            }
            let own =
                copy.agreeing(epochs).find(|run| run.end > from).map(|run| run.start.max(from));
            first = first.into_iter().chain(own).min();
        }
        first
    }

    /// The offset up to which remote segments have every record of a log from `offsets.start` on. The log ends at
    /// `offsets.end`. A remote segment that goes on with records that the log lacks does not count: its aborted
    /// transactions and its producers are those of another history.
    pub fn copied_until(&self, offsets: Range<Offset>, epochs: &Epochs) -> Offset {
        let mut until = offsets.start;
        loop {
            let is_whole = |copy: &&RemoteSegment| {
                copy.end_offset < offsets.end && copy.agrees_until(until, epochs) > copy.end_offset
            };
            match self.around(until).filter(is_whole).map(|copy| copy.end_offset).max() {
                Some(end) => until = end + 1,
                None => return until,
            }
        }
    }

    /// Whether a remote segment begins later within `offsets`. Leaders upload in order, so the hole after
    /// `offsets.start` will then never be filled.
    pub fn skips(&self, offsets: Range<Offset>, epochs: &Epochs) -> bool {
        self.chain(offsets.start, epochs)
            .take_while(|(copy, _)| copy.end_offset < offsets.end)
            .any(|(copy, _)| copy.start_offset > offsets.start)
    }

    /// The remote segment that most likely has the record before `offset` of a log that has lost its older epochs. The
    /// record at `offset` has the leader epoch `epoch`.
    pub fn before(&self, offset: Offset, epoch: LeaderEpoch) -> Option<&RemoteSegment> {
        let likelihood = |copy: &RemoteSegment| {
            let (own, _) = copy.runs().find(|(_, offsets)| offsets.contains(&(offset - 1)))?;
            let goes_on =
                copy.runs().any(|(next, offsets)| next == epoch && offsets.contains(&offset));
            (own <= epoch).then_some((own == epoch || goes_on, copy.end_offset + 1 == offset, own))
        };
        let found = self.around(offset - 1).filter_map(|copy| Some((likelihood(copy)?, copy)));
        found.max_by_key(|(likelihood, _)| *likelihood).map(|(_, copy)| copy)
    }

    /// The epochs of the records before `first`, back to `log_start` or to the first offset that no remote segment has.
    pub fn epochs_before(&self, mut first: EpochEntry, log_start: Offset) -> Epochs {
        let mut newest_first = Vec::new();
        while first.start_offset > log_start
            && let Some(copy) = self.before(first.start_offset, first.epoch)
        {
            let end = first.start_offset;
            let runs = copy.runs().filter(|(_, offsets)| offsets.start < end);
            let older: Vec<_> = runs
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
