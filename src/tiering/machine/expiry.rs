//! The copies of a partition that its leader deletes, and the log start that goes before that.
//!
//! Retention walks along the copies that have the log's records, from the log start on, and ends at the first that
//! stays. Only those count for `retention.bytes`: no unfinished copy, none of another history, and no record twice.

use std::collections::BTreeSet;

use vltava_log::epochs::Epochs;
use vltava_objects::archive::Listed;
use vltava_protocol::types::{LeaderEpoch, Millis, Offset, Uuid};
use vltava_replicas::remote_log::{Copies, CopyState, SegmentCopy};
use vltava_runtime::faults;

/// How long a former leader gets to finish a copy whose records others have by now.
const UNFINISHED_MS: Millis = 10 * 60_000;

/// The state of a leader.
#[derive(Clone, Debug)]
pub(crate) struct Leader {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) epochs: Epochs,
    pub(crate) log_start: Offset,
    /// Copies have the committed records below this offset.
    pub(crate) copied: Offset,
    /// The bytes of the segments that no copy has.
    pub(crate) only_local_bytes: u64,
    /// `retention.ms` and `retention.bytes`; −1 for no limit.
    pub(crate) retention: (Millis, i64),
    /// The copies that it has begun, and will never finish.
    pub(crate) given_up: BTreeSet<Uuid>,
}

/// The work of a round.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    pub(crate) log_start: Offset,
    pub(crate) doomed: Vec<SegmentCopy>,
    /// The bytes of the whole log before the round.
    pub(crate) total_bytes: u64,
}

/// Decides about a partition's copies.
pub(crate) fn plan(copies: &Copies, leader: &Leader, now: Millis) -> Plan {
    let chain = copies.chain(leader.log_start, &leader.epochs);
    let links = chain.take_while(|(_, offsets)| offsets.end <= leader.copied).enumerate();
    let links: Vec<_> = links
        .map(|(at, (copy, offsets))| {
            // The first one counts whole, as a local segment does that the log starts in.
            let from = if at == 0 { copy.start_offset } else { offsets.start };
            (copy, offsets.end, share(copy, offsets.end - from))
        })
        .collect();
    let total_bytes = leader.only_local_bytes + links.iter().map(|link| link.2).sum::<u64>();
    let limit = u64::try_from(leader.retention.1).unwrap_or(u64::MAX);
    let (mut excess, mut log_start) = (total_bytes.saturating_sub(limit), leader.log_start);
    for (copy, end, bytes) in links {
        // A copy goes for its size only if the rest still has `retention.bytes`.
        if !is_too_old(copy, leader, now) && (excess == 0 || excess < bytes) {
            break;
        }
        (excess, log_start) = (excess.saturating_sub(bytes), end);
    }
    let doomed = copies.iter().filter(|copy| is_doomed(copy, copies, leader, log_start, now));
    Plan { log_start, doomed: doomed.cloned().collect(), total_bytes }
}

/// The bytes of so many of a copy's offsets, by estimate.
fn share(copy: &SegmentCopy, offsets: Offset) -> u64 {
    let all = i128::from(copy.end_offset - copy.start_offset) + 1;
    (i128::from(copy.size) * i128::from(offsets) / all) as u64
}

fn is_too_old(copy: &SegmentCopy, leader: &Leader, now: Millis) -> bool {
    let limit_ms = leader.retention.0;
    limit_ms >= 0 && now.saturating_sub(copy.max_timestamp) > limit_ms
}

fn is_doomed(
    copy: &SegmentCopy,
    all: &Copies,
    leader: &Leader,
    log_start: Offset,
    now: Millis,
) -> bool {
    if copy.last_epoch() > leader.epoch {
        // It is a successor's, of whom this leader has not heard yet.
        return false;
    }
    let last =
        if faults::is_planted("copy-expired-early") { copy.start_offset } else { copy.end_offset };
    if last < log_start {
        return true;
    }
    match copy.state {
        CopyState::Deleting | CopyState::Gone => true,
        // It may be finished before this leader's record arrives. So nobody may need it.
        CopyState::Started => {
            let is_old = now.saturating_sub(copy.changed_at) > UNFINISHED_MS;
            // Below the local start `copied` proves nothing: the topic may have lost the record that finished it.
            let offsets = copy.start_offset.max(log_start)..leader.copied;
            leader.given_up.contains(&copy.id)
                || is_old && all.copied_until(offsets, &leader.epochs) > copy.end_offset
        }
        // Another history stays for as long as its records would have, or until the log start is past its epochs and
        // its beginning. A leader that has lost its disk knows none of the epochs, and the copies are all that is left.
        CopyState::Finished if !copy.agrees_behind(log_start, &leader.epochs) => {
            let first = leader.epochs.earliest().filter(|first| first.start_offset <= log_start);
            let is_forgotten = first.is_some_and(|first| copy.last_epoch() < first.epoch);
            is_too_old(copy, leader, now) || is_forgotten && copy.start_offset < log_start
        }
        CopyState::Finished => false,
    }
}

/// The copies in the store that the metadata does not know, and that have not changed since `before`: the remains
/// that may go, and the others. Remains lack a part, and begin below `copied`, where the records have a known copy or
/// have expired. The others are never deleted: after a loss of the metadata they are all that is left.
pub(crate) fn orphans(
    listed: Vec<Listed>,
    copies: &Copies,
    before: Millis,
    copied: Offset,
) -> (Vec<Listed>, Vec<Listed>) {
    let known: BTreeSet<_> = copies.iter().map(|copy| copy.id).collect();
    let unknown =
        listed.into_iter().filter(|one| one.modified < before && !known.contains(&one.key.id));
    unknown.partition(|one| !one.is_complete && one.key.start_offset < copied)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use vltava_log::epochs::EpochEntry;
    use vltava_protocol::types::TopicIdPartition;

    const NOW: Millis = 100_000_000;

    /// A finished copy with 10 bytes for each offset, whose newest record has its last offset as its time.
    fn copy(name: u8, offsets: Range<Offset>, epoch: LeaderEpoch) -> SegmentCopy {
        let epochs = vec![EpochEntry { epoch, start_offset: offsets.start }];
        let mut copy =
            SegmentCopy::new(Uuid::from_bytes([name; 16]), offsets.clone(), epochs).expect("valid");
        (copy.state, copy.size) = (CopyState::Finished, 10 * (offsets.end - offsets.start) as u32);
        copy.max_timestamp = copy.end_offset;
        copy
    }

    fn in_state(mut copy: SegmentCopy, state: CopyState, changed_at: Millis) -> SegmentCopy {
        (copy.state, copy.changed_at) = (state, changed_at);
        copy
    }

    fn copies(all: impl IntoIterator<Item = SegmentCopy>) -> Copies {
        let mut copies = Copies::new("t", TopicIdPartition { topic_id: Uuid::ZERO, partition: 0 });
        all.into_iter().for_each(|copy| copies.insert(copy));
        copies
    }

    fn three() -> [SegmentCopy; 3] {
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

    fn decide(all: impl IntoIterator<Item = SegmentCopy>, leader: &Leader) -> (Offset, Vec<u8>) {
        let plan = plan(&copies(all), leader, NOW);
        (plan.log_start, plan.doomed.iter().map(|copy| copy.id.as_bytes()[0]).collect())
    }

    #[test]
    fn copies_expire_by_time_by_size_and_below_the_log_start() {
        assert_eq!(decide(three(), &leader((-1, -1))), (0, vec![]));
        assert_eq!(decide(three(), &leader((NOW - 19, -1))), (10, vec![1]));
        assert_eq!(decide(three(), &leader((-1, 151))), (10, vec![1]));
        assert_eq!(decide(three(), &leader((-1, 150))), (20, vec![1, 2]));
        assert_eq!(decide(three(), &Leader { log_start: 19, ..leader((-1, -1)) }), (19, vec![1]));
    }

    #[test]
    fn the_log_start_never_passes_records_that_are_not_committed_and_copied() {
        assert_eq!(decide(three(), &Leader { copied: 25, ..leader((0, -1)) }), (20, vec![1, 2]));
    }

    #[test]
    fn unfinished_and_overlapping_copies_add_no_bytes() {
        let more = [in_state(copy(4, 30..90, 3), CopyState::Started, NOW), copy(5, 5..25, 3)];
        let all = three().into_iter().chain(more);
        assert_eq!(plan(&copies(all.clone()), &leader((-1, -1)), NOW).total_bytes, 350);
        assert_eq!(decide(all.clone(), &leader((-1, 350))), (0, vec![]));
        assert_eq!(decide(all, &leader((-1, 100))), (25, vec![1, 5, 2]));
    }

    #[test]
    fn an_unfinished_copy_goes_when_nobody_can_need_it() {
        let started = |name, offsets, at| in_state(copy(name, offsets, 3), CopyState::Started, at);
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
    fn an_unfinished_copy_stays_if_no_other_has_its_records() {
        let [first, second, third] = three();
        let all = [first, in_state(second, CopyState::Started, 0), third];
        assert_eq!(decide(all, &leader((-1, -1))), (0, vec![]));
    }

    #[test]
    fn a_copy_of_another_history_blocks_nothing_and_moves_no_log_start() {
        let others = [copy(4, 5..500, 2), copy(5, 0..10, 4)];
        assert_eq!(
            decide(three().into_iter().chain(others), &leader((NOW - 19, -1))),
            (10, vec![1, 4])
        );
    }

    #[test]
    fn a_leader_that_begins_empty_leaves_the_copies_to_the_retention() {
        let empty = |retention| {
            let mut epochs = Epochs::default();
            epochs.assign(4, 0);
            Leader { epoch: 4, epochs, copied: 0, only_local_bytes: 0, ..leader(retention) }
        };
        assert_eq!(decide(three(), &empty((-1, -1))), (0, vec![]));
        assert_eq!(decide(three(), &empty((NOW - 19, -1))), (0, vec![1]));
    }

    #[test]
    fn copies_stay_while_the_epochs_do_not_reach_back_to_the_log_start() {
        let mut leader = leader((-1, -1));
        leader.epochs = Epochs::default();
        leader.epochs.assign(3, 20);
        assert_eq!(decide([copy(1, 0..20, 2), copy(3, 20..30, 3)], &leader), (0, vec![]));
    }

    #[test]
    fn only_old_unknown_remains_are_swept() {
        let known = copies([copy(1, 0..10, 3)]);
        let listed = |name, is_complete, modified| Listed {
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
