//! Decides when a leader must tell the controller of the records that it has [`Inherited`], and what follows from them
//! when logs are compared. Pure.
//!
//! ```text
//! offset       0  1
//! broker 1     4  5     led in epoch 5, and commits offset 1 as the leader of epoch 7
//! broker 2     4  6     led in epoch 6, and is away since: its log counts as if it ended before offset 1
//! ```
//!
//! None of this holds for a mirror, whose records have the epochs of another cluster.

use vltava_log::epochs::Epochs;
use vltava_protocol::log_ends::{Inherited, LogEnd};
use vltava_protocol::types::{LeaderEpoch, NONE, Offset};

/// The records that the leader of `leader_epoch` must name before it commits them. `known` is in the metadata so far.
pub(super) fn to_report(
    epochs: &Epochs,
    leader_epoch: LeaderEpoch,
    high_watermark: Offset,
    epoch_start: Offset,
    known: Option<Inherited>,
) -> Option<Inherited> {
    let end = LogEnd { epoch: epochs.epoch_for_offset(epoch_start - 1)?, offset: epoch_start };
    let oldest = epochs.epoch_for_offset(high_watermark).unwrap_or(NONE);
    let may_have_rivals = high_watermark < epoch_start && oldest < leader_epoch - 1;
    // After an unclean election, the metadata must not go on overruling the leader's own records.
    let is_overruled = without_overruled(epochs, end, known) != end;
    (may_have_rivals || is_overruled).then_some(Inherited { leader_epoch, end })
}

/// The `end` of a log without the records in whose place a later leader has committed older ones.
pub(super) fn without_overruled(epochs: &Epochs, end: LogEnd, known: Option<Inherited>) -> LogEnd {
    let Some(Inherited { leader_epoch, end: committed }) = known else { return end };
    let is_between = committed.epoch < end.epoch && end.epoch < leader_epoch;
    let differs =
        epochs.epoch_for_offset(committed.offset - 1).is_some_and(|it| it != committed.epoch);
    match epochs.entries().iter().find(|entry| entry.epoch > committed.epoch) {
        Some(first) if is_between && differs => LogEnd {
            epoch: epochs.epoch_for_offset(first.start_offset - 1).unwrap_or(NONE),
            offset: first.start_offset,
        },
        _ => end,
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const KNOWN: Inherited = Inherited { leader_epoch: 8, end: LogEnd { epoch: 5, offset: 3 } };

    /// The epochs of a log that is given by the epoch of each record.
    pub(in crate::partition) fn epochs_of(log: &[LeaderEpoch]) -> Epochs {
        let mut epochs = Epochs::default();
        for (offset, epoch) in (0..).zip(log) {
            epochs.assign(*epoch, offset);
        }
        epochs
    }

    pub(in crate::partition) fn rank(log: &[LeaderEpoch], known: Option<Inherited>) -> LogEnd {
        let end = LogEnd { epoch: *log.last().unwrap_or(&NONE), offset: log.len() as Offset };
        without_overruled(&epochs_of(log), end, known)
    }

    #[test]
    fn only_records_in_the_place_of_committed_ones_do_not_count() {
        for (log, counted) in [
            (&[4, 6][..], 1),
            (&[4, 5, 6, 7], 2),
            (&[4, 4, 4, 6], 3),
            (&[6], 0),
            (&[4, 5], 2),
            (&[4, 5, 5, 6], 4),
            (&[4, 5, 5, 8], 4),
            (&[4, 6, 9], 3),
        ] {
            assert_eq!(rank(log, Some(KNOWN)), rank(&log[..counted], None), "{log:?}");
        }
    }

    #[test]
    fn an_ordinary_change_of_leader_needs_no_report() {
        let reports = |leader_epoch, high_watermark, known| {
            to_report(&epochs_of(&[4, 6]), leader_epoch, high_watermark, 2, known).is_some()
        };
        assert!(!reports(7, 1, None), "no other leader was in between");
        assert!(!reports(9, 2, None), "all is committed");
        assert!(reports(8, 1, None) && reports(7, 0, None));
        assert!(reports(9, 2, Some(KNOWN)), "an overruled log was elected uncleanly");
    }
}
