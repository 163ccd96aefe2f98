//! The decisions about a mirrored log: where it is truncated, which part of it is mirrored, and the markers of a stop.
//! Pure.
//!
//! A mirrored log copies one of another cluster, the *source*. When mirroring *stops*, abort markers
//! end the source's transactions, and the log takes this cluster's own records, in higher epochs.

use bytes::Bytes;

use vltava_log::epochs::Epochs;
use vltava_log::producers::ProducerEntry;
use vltava_protocol::mirrors::state::{Point, Stored};
use vltava_protocol::types::{LeaderEpoch, Millis, NONE, Offset};

/// The end of the records with epochs up to `epoch`, in a log that ends at `end`.
fn end_of_epoch(epochs: &Epochs, end: Offset, epoch: LeaderEpoch) -> Offset {
    let later = epochs.entries().iter().find(|entry| entry.epoch > epoch);
    later.map_or(end, |entry| entry.start_offset.min(end))
}

/// The offset at which a log is truncated so that it has only the part `keep` of another log. Both offset and epoch
/// count: this log may have continued in the same epoch, or in later ones, whose numbers the other cluster may have
/// used too.
pub(super) fn cut_point(epochs: &Epochs, end: Offset, keep: Point) -> Offset {
    // A deliberate bug, which the simulator must find: only the epoch counts.
    if vltava_runtime::faults::is_planted("mirror-keeps-tail") {
        return end_of_epoch(epochs, end, keep.epoch);
    }
    end_of_epoch(epochs, end, keep.epoch).min(keep.offset)
}

/// The end of the records with epochs below `own_epoch`.
pub(super) fn mirrored_end(epochs: &Epochs, end: Offset, own_epoch: LeaderEpoch) -> Point {
    let offset = end_of_epoch(epochs, end, own_epoch.saturating_sub(1));
    // The fallback epoch, for a log in which retention has deleted all records of the last mirrored epoch.
    let emptied = epochs.earliest().map(|entry| entry.epoch).filter(|epoch| *epoch < own_epoch);
    Point { offset, epoch: epochs.epoch_for_offset(offset - 1).or(emptied).unwrap_or(NONE) }
}

/// The part of its log that a stopped partition shares with its former source.
pub(super) fn shared(stored: &Stored) -> Point {
    let Some(stop) = &stored.stop else { return Point::NOTHING };
    // The mirror may have been stopped before it truncated the local records; then only `keep` is shared.
    let keep = stored.keep.unwrap_or(stop.at);
    Point { offset: stop.at.offset.min(keep.offset), epoch: stop.at.epoch.min(keep.epoch) }
}

/// Returns the producer epochs of the abort markers that make a log forget a transactional producer
/// of the source. The leader forgets other producers without markers, which would also end those
/// that follow a failover.
///
/// A local producer from before the link may have the same id. A marker sets the producer epoch,
/// even to a lower one, and a new epoch clears the deduplication state. So after a marker of epoch
/// 0 without a coordinator epoch, no batch is a duplicate and no producer is fenced. Replicas,
/// recovery and Kafka brokers all reach that state.
pub(super) fn abort_marker_epochs(entry: &ProducerEntry) -> Vec<i16> {
    let has_open_transaction = entry.txn_first_offset.is_some();
    // Two deliberate bugs, which the simulator must find: the producer gets no markers.
    if (!has_open_transaction && vltava_runtime::faults::is_planted("mirror-remembers-producers"))
        || (has_open_transaction
            && vltava_runtime::faults::is_planted("mirror-leaves-transactions"))
    {
        return Vec::new();
    }

    if !has_open_transaction && entry.coordinator_epoch == NONE {
        // An epoch without a batch means that only the first of two markers is written so far.
        let lacks_second_marker = entry.epoch > 0 && entry.batches().is_empty();
        return if lacks_second_marker { vec![0] } else { Vec::new() };
    }

    // Only a change of the epoch clears the batches, so a producer in epoch 0 needs a higher one
    // first.
    if has_open_transaction || (entry.epoch == 0 && !entry.batches().is_empty()) {
        vec![entry.epoch.saturating_add(1).max(1), 0]
    } else {
        vec![0]
    }
}

/// An abort marker for the given producer id and epoch.
pub(super) fn abort_marker(producer_id: i64, producer_epoch: i16, now: Millis) -> Bytes {
    vltava_log::producers::abort_marker(producer_id, producer_epoch, NONE, now)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_log::producers::{Candidate, Origin, Producers, Staged, VerificationGuard, marker};
    use vltava_protocol::wire::records::{BatchBuilder, split};

    fn epochs(entries: &[(LeaderEpoch, Offset)]) -> Epochs {
        let mut epochs = Epochs::default();
        for &(epoch, start) in entries {
            epochs.assign(epoch, start);
        }
        epochs
    }

    #[test]
    fn a_failback_truncates_by_offset_and_by_epoch() {
        let keep = Point { offset: 150, epoch: 5 };
        assert_eq!(cut_point(&epochs(&[(5, 0), (40, 200)]), 300, keep), 150);
        // After an unclean election at the source, the offsets before the stop hold other records.
        assert_eq!(cut_point(&epochs(&[(5, 0), (16, 120)]), 300, keep), 120);
        assert_eq!(cut_point(&epochs(&[(5, 0)]), 100, keep), 100);
        assert_eq!(cut_point(&epochs(&[(0, 30)]), 100, Point::NOTHING), 0);
    }

    #[test]
    fn own_batches_are_not_mirrored_ones() {
        let log = epochs(&[(3, 0), (5, 100), (16, 150)]);
        assert_eq!(mirrored_end(&log, 152, 16), Point { offset: 150, epoch: 5 });
        // A leader notes its epoch when it opens the log.
        let noted = epochs(&[(5, 0), (15, 150)]);
        assert_eq!(mirrored_end(&noted, 150, 16), Point { offset: 150, epoch: 5 });
        assert_eq!(mirrored_end(&epochs(&[]), 0, 16), Point::NOTHING);
        assert_eq!(shared(&Stored::default()), Point::NOTHING);
    }

    #[test]
    fn a_forgotten_producer_neither_fences_nor_repeats() {
        let batch = |epoch: i16, is_transactional: bool| {
            let mut batch =
                BatchBuilder::new().producer(7, epoch, 0).transactional(is_transactional);
            batch.append(0, None, Some(b"a"));
            batch.build()
        };
        let replay = |producers: &mut Producers, bytes: &Bytes| {
            let batch = split(bytes).next().unwrap().unwrap();
            let marker = batch.header().is_control().then(|| marker(&batch)).flatten();
            producers.replay(batch.header(), marker);
        };
        for (epoch, is_transactional) in [(0, false), (9, false), (0, true), (i16::MAX, true)] {
            let mut producers = Producers::default();
            replay(&mut producers, &batch(epoch, is_transactional));
            if !is_transactional {
                assert!(
                    abort_marker_epochs(producers.get(7).unwrap()).is_empty(),
                    "a marker would end it"
                );
                replay(&mut producers, &vltava_log::producers::abort_marker(7, epoch, 3, 0));
            }
            for epoch in abort_marker_epochs(producers.get(7).unwrap()) {
                replay(&mut producers, &abort_marker(7, epoch, 0));
            }
            assert!(abort_marker_epochs(producers.get(7).unwrap()).is_empty());
            let new = batch(0, false);
            let new = split(&new).next().unwrap().unwrap();
            let candidate = Candidate {
                may_overtake: false,
                restored_end: 0,
                gaps_until: None,
                header: new.header(),
                marker: None,
                transaction_version: 0,
                verification_guard: VerificationGuard::Waived,
                origin: Origin::Client,
            };
            assert_eq!(producers.stage(&candidate).unwrap(), Staged::Fresh);
        }
    }
}
