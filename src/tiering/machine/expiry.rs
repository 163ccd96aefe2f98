//! Decides which remote segments of a partition its leader deletes, and where the log start moves before that.
//!
//! Retention walks along the remote segments that have the log's records, from the log start on, and ends at the first
//! that stays. Only those count for `retention.bytes`: no unfinished segment, none of a diverged history, and no record
//! twice.

use std::collections::BTreeSet;

use vltava_log::epochs::Epochs;
use vltava_objects::archive::Listed;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, Uuid};
use vltava_replicas::remote_log::{RemoteSegment, RemoteSegmentState, RemoteSegments};
use vltava_runtime::faults;

/// How long a former leader gets to finish an upload whose records are already in other remote segments.
const UNFINISHED_MS: Millis = 10 * 60_000;

/// The state of a partition's leader that decides which remote segments expire.
#[derive(Clone, Debug)]
pub(crate) struct Leader {
    /// The epoch in which this node leads.
    pub(crate) epoch: LeaderEpoch,
    /// The leader epochs of the log.
    pub(crate) epochs: Epochs,
    pub(crate) log_start: Offset,
    /// The committed records below this offset are uploaded.
    pub(crate) copied: Offset,
    /// The bytes of the local segments that are not uploaded yet.
    pub(crate) only_local_bytes: u64,
    /// `retention.ms` and `retention.bytes`; −1 for no limit.
    pub(crate) retention: (Millis, i64),
    /// The uploads that this leader has begun, and will never finish.
    pub(crate) given_up: BTreeSet<Uuid>,
}

/// The result of one retention round: the remote segments to delete, and the new log start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) log_start: Offset,
    /// The remote segments to delete.
    pub(crate) doomed: Vec<RemoteSegment>,
    /// The bytes of the whole log before the round.
    pub(crate) total_bytes: u64,
}

/// Decides which of a partition's remote segments expire, by `retention.ms` and `retention.bytes`,
/// and which others can go because they are unfinished or of a diverged history.
pub(crate) fn plan(copies: &RemoteSegments, leader: &Leader, now: Millis) -> Plan {
    // The segments that have the log's records, each with its end and the bytes that count.
    let chain: Vec<_> = copies
        .chain(leader.log_start, &leader.epochs)
        .take_while(|(_, offsets)| offsets.end <= leader.copied)
        .enumerate()
        .map(|(index, (copy, offsets))| {
            // The first segment counts in full, like a local segment in which the log starts.
            let from = if index == 0 { copy.start_offset } else { offsets.start };
            (copy, offsets.end, estimate_bytes(copy, offsets.end - from))
        })
        .collect();
    let total_bytes =
        leader.only_local_bytes + chain.iter().map(|(_, _, bytes)| bytes).sum::<u64>();

    // Delete from the oldest segment on. A negative `retention.bytes` is no limit, and leaves no
    // excess.
    let (_, retention_bytes) = leader.retention;
    let mut excess = total_bytes.saturating_sub(u64::try_from(retention_bytes).unwrap_or(u64::MAX));
    let mut log_start = leader.log_start;
    for (copy, end, bytes) in chain {
        // A segment is deleted by size only if the remaining log is still at least `retention.bytes` large.
        let is_beyond_size = excess > 0 && excess >= bytes;
        if !is_too_old(copy, leader, now) && !is_beyond_size {
            break;
        }
        excess = excess.saturating_sub(bytes);
        log_start = end;
    }

    let doomed = copies.iter().filter(|copy| is_doomed(copy, copies, leader, log_start, now));
    Plan { log_start, doomed: doomed.cloned().collect(), total_bytes }
}

/// The estimated bytes of `offsets` offsets of a remote segment.
fn estimate_bytes(copy: &RemoteSegment, offsets: Offset) -> u64 {
    let total_offsets = i128::from(copy.end_offset - copy.start_offset) + 1;
    (i128::from(copy.size) * i128::from(offsets) / total_offsets) as u64
}

/// Whether the newest record of a remote segment is beyond `retention.ms`.
fn is_too_old(copy: &RemoteSegment, leader: &Leader, now: Millis) -> bool {
    let (limit_ms, _) = leader.retention;
    limit_ms >= 0 && now.saturating_sub(copy.max_timestamp) > limit_ms
}

/// Whether `copy`, one of the partition's remote segments `copies`, is to be deleted once the log
/// starts at `log_start`.
///
/// A segment of a later leader always stays. Any other goes if it ends before `log_start`. For the
/// rest it depends on their state: an unfinished upload goes once nothing can need it, and a
/// finished segment only if it is of a diverged history.
fn is_doomed(
    copy: &RemoteSegment,
    copies: &RemoteSegments,
    leader: &Leader,
    log_start: Offset,
    now: Millis,
) -> bool {
    if copy.last_epoch() > leader.epoch {
        // The segment is from a later leader, of which this leader has not heard yet.
        return false;
    }
    // A deliberate bug, which the simulator must find: a segment goes when only its start has
    // expired.
    let last =
        if faults::is_planted("copy-expired-early") { copy.start_offset } else { copy.end_offset };
    if last < log_start {
        return true;
    }

    match copy.state {
        RemoteSegmentState::Deleting | RemoteSegmentState::Gone => true,
        RemoteSegmentState::Started => is_upload_needless(copy, copies, leader, log_start, now),
        RemoteSegmentState::Finished => {
            let has_diverged = !copy.agrees_behind(log_start, &leader.epochs);
            has_diverged && has_diverged_segment_expired(copy, leader, log_start, now)
        }
    }
}

/// Whether nothing can need the unfinished `upload`: this leader has given it up, or it is old and
/// other remote `segments` have all its records. Any other may finish before this leader's deletion
/// record arrives.
fn is_upload_needless(
    upload: &RemoteSegment,
    segments: &RemoteSegments,
    leader: &Leader,
    log_start: Offset,
    now: Millis,
) -> bool {
    if leader.given_up.contains(&upload.id) {
        return true;
    }

    // That the log counts as uploaded up to `leader.copied` does not prove that other segments have
    // these records: the metadata topic may have lost the record that finished this very upload. So
    // look for the other segments, and use that offset only as the end of the search.
    let is_old = now.saturating_sub(upload.changed_at) > UNFINISHED_MS;
    let searched = upload.start_offset.max(log_start)..leader.copied;
    is_old && segments.copied_until(searched, &leader.epochs) > upload.end_offset
}

/// Whether a finished `segment`, whose leader epochs are not those of this log, may be deleted.
///
/// It must not go at once: a leader that has lost its disk knows none of the epochs, and the remote
/// segments are then all that is left. So it stays until its records are too old, or until the log
/// start has passed both its last epoch and its first offset.
fn has_diverged_segment_expired(
    segment: &RemoteSegment,
    leader: &Leader,
    log_start: Offset,
    now: Millis,
) -> bool {
    let epoch_at_start = leader.epochs.earliest().filter(|first| first.start_offset <= log_start);
    let has_only_older_epochs =
        epoch_at_start.is_some_and(|first| segment.last_epoch() < first.epoch);
    is_too_old(segment, leader, now) || (has_only_older_epochs && segment.start_offset < log_start)
}

/// Splits the stored segments that the metadata lacks, unchanged since `before`, into deletable leftovers and others. A
/// leftover lacks one of its files and begins below `copied`, so its records are in a known segment or have expired.
/// The others are never deleted: after a loss of the metadata they are the only source of their records.
pub(crate) fn orphans(
    listed: Vec<Listed>,
    copies: &RemoteSegments,
    before: Millis,
    copied: Offset,
) -> (Vec<Listed>, Vec<Listed>) {
    let known: BTreeSet<_> = copies.iter().map(|copy| copy.id).collect();
    let unknown = listed
        .into_iter()
        .filter(|stored| stored.modified < before && !known.contains(&stored.key.id));
    unknown.partition(|stored| !stored.is_complete && stored.key.start_offset < copied)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use vltava_log::epochs::EpochEntry;
    use vltava_protocol::types::TopicIdPartition;

    const NOW: Millis = 100_000_000;

    /// A finished remote segment with 10 bytes for each offset, whose newest record has its last offset as its time.
    fn copy(name: u8, offsets: Range<Offset>, epoch: LeaderEpoch) -> RemoteSegment {
        let epochs = vec![EpochEntry { epoch, start_offset: offsets.start }];
        let mut copy = RemoteSegment::new(Uuid::from_bytes([name; 16]), offsets.clone(), epochs)
            .expect("valid");
        copy.state = RemoteSegmentState::Finished;
        copy.size = 10 * (offsets.end - offsets.start) as u32;
        copy.max_timestamp = copy.end_offset;
        copy
    }

    fn in_state(
        mut copy: RemoteSegment,
        state: RemoteSegmentState,
        changed_at: Millis,
    ) -> RemoteSegment {
        copy.state = state;
        copy.changed_at = changed_at;
        copy
    }

    fn copies(all: impl IntoIterator<Item = RemoteSegment>) -> RemoteSegments {
        let mut copies =
            RemoteSegments::new("t", TopicIdPartition { topic_id: Uuid::ZERO, partition: 0 });
        all.into_iter().for_each(|copy| copies.insert(copy));
        copies
    }

    fn three() -> [RemoteSegment; 3] {
        [copy(1, 0..10, 3), copy(2, 10..20, 3), copy(3, 20..30, 3)]
    }

    fn leader(retention: (Millis, i64)) -> Leader {
        let mut epochs = Epochs::default();
        epochs.assign(3, 0);
        let given_up = BTreeSet::new();
        Leader {
            epoch: 3,
            epochs,
            log_start: 0,
            copied: 30,
            only_local_bytes: 50,
            retention,
            given_up,
        }
    }

    fn decide(all: impl IntoIterator<Item = RemoteSegment>, leader: &Leader) -> (Offset, Vec<u8>) {
        let plan = plan(&copies(all), leader, NOW);
        (plan.log_start, plan.doomed.iter().map(|copy| copy.id.as_bytes()[0]).collect())
    }

    #[test]
    fn segments_expire_by_time_by_size_and_below_the_log_start() {
        assert_eq!(decide(three(), &leader((-1, -1))), (0, vec![]));
        assert_eq!(decide(three(), &leader((NOW - 19, -1))), (10, vec![1]));
        assert_eq!(decide(three(), &leader((-1, 151))), (10, vec![1]));
        assert_eq!(decide(three(), &leader((-1, 150))), (20, vec![1, 2]));
        assert_eq!(decide(three(), &Leader { log_start: 19, ..leader((-1, -1)) }), (19, vec![1]));
    }

    #[test]
    fn the_log_start_never_passes_records_that_are_not_committed_and_uploaded() {
        assert_eq!(decide(three(), &Leader { copied: 25, ..leader((0, -1)) }), (20, vec![1, 2]));
    }

    #[test]
    fn unfinished_and_overlapping_segments_add_no_bytes() {
        let more =
            [in_state(copy(4, 30..90, 3), RemoteSegmentState::Started, NOW), copy(5, 5..25, 3)];
        let all = three().into_iter().chain(more);
        assert_eq!(plan(&copies(all.clone()), &leader((-1, -1)), NOW).total_bytes, 350);
        assert_eq!(decide(all.clone(), &leader((-1, 350))), (0, vec![]));
        assert_eq!(decide(all, &leader((-1, 100))), (25, vec![1, 5, 2]));
    }

    #[test]
    fn an_unfinished_segment_is_deleted_when_nobody_can_need_it() {
        let started =
            |name, offsets, at| in_state(copy(name, offsets, 3), RemoteSegmentState::Started, at);
        let more = [
            started(4, 20..30, 0),
            started(5, 20..30, NOW),
            started(6, 30..40, 0),
            started(7, 30..40, NOW),
        ];
        let leader = Leader { given_up: [Uuid::from_bytes([7; 16])].into(), ..leader((-1, -1)) };
        assert_eq!(decide(three().into_iter().chain(more), &leader), (0, vec![4, 7]));
    }

    #[test]
    fn an_unfinished_segment_stays_if_no_other_has_its_records() {
        let [first, second, third] = three();
        let all = [first, in_state(second, RemoteSegmentState::Started, 0), third];
        assert_eq!(decide(all, &leader((-1, -1))), (0, vec![]));
    }

    #[test]
    fn a_segment_of_a_diverged_history_blocks_nothing_and_moves_no_log_start() {
        let others = [copy(4, 5..500, 2), copy(5, 0..10, 4)];
        assert_eq!(
            decide(three().into_iter().chain(others), &leader((NOW - 19, -1))),
            (10, vec![1, 4])
        );
    }

    #[test]
    fn a_leader_that_begins_empty_leaves_the_remote_segments_to_the_retention() {
        let empty = |retention| {
            let mut epochs = Epochs::default();
            epochs.assign(4, 0);
            Leader { epoch: 4, epochs, copied: 0, only_local_bytes: 0, ..leader(retention) }
        };
        assert_eq!(decide(three(), &empty((-1, -1))), (0, vec![]));
        assert_eq!(decide(three(), &empty((NOW - 19, -1))), (0, vec![1]));
    }

    #[test]
    fn segments_stay_while_the_epochs_do_not_reach_back_to_the_log_start() {
        let mut leader = leader((-1, -1));
        leader.epochs = Epochs::default();
        leader.epochs.assign(3, 20);
        assert_eq!(decide([copy(1, 0..20, 2), copy(3, 20..30, 3)], &leader), (0, vec![]));
    }

    #[test]
    fn only_old_unknown_remains_are_swept() {
        let known = copies([copy(1, 0..10, 3)]);
        let listed = |name, is_complete, modified| Listed {
            has_log_start: false,
            key: known.key(&copy(name, 0..10, 3)),
            is_complete,
            modified,
            stored_bytes: 1,
        };
        let all =
            vec![listed(1, false, 0), listed(2, false, 0), listed(3, false, 9), listed(4, true, 0)];
        assert_eq!(orphans(all.clone(), &known, 5, 0).0, []);
        let (remains, whole) = orphans(all, &known, 5, 10);
        let names =
            |all: Vec<Listed>| all.iter().map(|one| one.key.id.as_bytes()[0]).collect::<Vec<_>>();
        assert_eq!((names(remains), names(whole)), (vec![2], vec![4]));
    }
}
