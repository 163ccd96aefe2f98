//! Decides when a leader must tell the controller of the records that it has [`Inherited`], and
//! what follows from them when logs are compared. Pure.
//!
//! *Inherited* records are those that a new leader finds in its log from earlier epochs, and is
//! about to commit. After all replicas have crashed, the controller elects the log with the highest
//! epoch. That could be a log which has other, uncommitted records at these offsets (figure 8 in
//! the Raft paper). The leader's report *overrules* such records, so that they do not count in the
//! election.
//!
//! ```text
//! offset       0  1
//! broker 1     4  5     led in epoch 5, and commits offset 1 as the leader of epoch 7
//! broker 2     4  6     led in epoch 6, and is away since: its log counts as if it ended before offset 1
//! ```
//!
//! A crash may take the newest records from all replicas, and the older ones must still win then. So a report also
//! names the earlier epochs of the leader's log. Each report is complete, and replaces the last one.
//!
//! None of this holds for a mirror, whose records have the epochs of another cluster.

use vltava_log::epochs::Epochs;
use vltava_protocol::log_ends::{Inherited, LogEnd};
use vltava_protocol::types::{LeaderEpoch, NONE, Offset};
use vltava_runtime::faults;

/// Returns the inherited records that the leader of `leader_epoch` must report to the controller
/// before it commits them, or `None` if no report is needed. `epochs` are those of its log, in
/// which its own epoch begins at `epoch_start`. `known` is the report that the metadata has so far.
pub fn to_report(
    epochs: &Epochs,
    leader_epoch: LeaderEpoch,
    high_watermark: Offset,
    epoch_start: Offset,
    known: Option<Inherited>,
) -> Option<Inherited> {
    // The end of the inherited records. A log that has none needs no report.
    let end = LogEnd { epoch: epochs.epoch_for_offset(epoch_start - 1)?, offset: epoch_start };

    // If a leader epoch lies between the oldest uncommitted record and this leader, its leader may
    // have written other records at the same offsets.
    let oldest_uncommitted_epoch = epochs.epoch_for_offset(high_watermark).unwrap_or(NONE);
    let may_have_rivals =
        high_watermark < epoch_start && oldest_uncommitted_epoch < leader_epoch - 1;
    // An unclean election may choose a log whose records an earlier report has declared void. They
    // are valid from then on, so a new report must replace that one.
    let log_epochs = epochs.entries().iter().rev().map(|entry| entry.epoch);
    let is_overruled = log_epochs.clone().any(|epoch| overrules(known, epochs, epoch));
    if !may_have_rivals && !is_overruled {
        return None;
    }

    // Both calls of `is_planted` switch on a deliberate bug, which the simulator must find.
    if faults::is_planted("inherited-not-reported") {
        return None;
    }

    let earlier_epochs = log_epochs
        .filter(|epoch| *epoch < end.epoch && !faults::is_planted("only-last-epoch-reported"));
    Some(Inherited::new(leader_epoch, end, earlier_epochs))
}

/// The `end` of a log without the records in whose place a later leader has committed others.
pub fn without_overruled(epochs: &Epochs, mut end: LogEnd, known: Option<Inherited>) -> LogEnd {
    for entry in epochs.entries().iter().rev() {
        if entry.epoch == end.epoch && overrules(known, epochs, entry.epoch) {
            let offset = entry.start_offset;
            end = LogEnd { epoch: epochs.epoch_for_offset(offset - 1).unwrap_or(NONE), offset };
        }
    }
    end
}

/// Whether the `known` report contradicts the records of `epoch` in a log with these `epochs`.
fn overrules(known: Option<Inherited>, epochs: &Epochs, epoch: LeaderEpoch) -> bool {
    let Some(known) = known else { return false };
    let is_between = known.end.epoch < epoch && epoch < known.leader_epoch;
    let differs = epochs
        .epoch_for_offset(known.end.offset - 1)
        .is_some_and(|own_epoch| own_epoch != known.end.epoch);
    (is_between && differs) || known.skips(epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::extensions::tag;
    use vltava_protocol::wire::codec::UnknownTags;

    /// As 0.3.0 writes it: the leader of epoch 8 has inherited three records, the last of epoch 5.
    const RELEASED: &str = "00000008000000050000000000000003";

    fn decoded(hex: &str) -> Option<Inherited> {
        let mut tags = UnknownTags::default();
        tags.push(tag::INHERITED, &vltava_testing::bytes(hex));
        Inherited::from_tags(&tags)
    }

    /// The epochs of a log that is given by the epoch of each record.
    fn epochs_of(log: &[LeaderEpoch]) -> Epochs {
        let mut epochs = Epochs::default();
        for (offset, epoch) in (0..).zip(log) {
            epochs.assign(*epoch, offset);
        }
        epochs
    }

    fn rank(log: &[LeaderEpoch], known: Option<Inherited>) -> LogEnd {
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
            assert_eq!(rank(log, decoded(RELEASED)), rank(&log[..counted], None), "{log:?}");
        }
    }

    #[test]
    fn a_report_overrules_the_epochs_that_its_log_skips() {
        let known = to_report(&epochs_of(&[1, 3, 5]), 8, 2, 3, None);
        for (log, counted) in [(&[1, 2, 4, 6][..], 1), (&[1, 3, 4], 2), (&[1, 3, 3], 3), (&[0], 1)]
        {
            assert_eq!(rank(log, known), rank(&log[..counted], None), "{log:?}");
        }
        let elected = epochs_of(&[1, 2, 9]);
        assert!(to_report(&elected, 10, 3, 3, known).is_some(), "epoch 2 counts again");
    }

    #[test]
    fn a_report_begins_as_in_earlier_releases_and_has_a_limit() {
        let report = to_report(&epochs_of(&[1, 3, 5]), 8, 2, 3, None).unwrap();
        let hex = format!("{RELEASED}0000000300000001");
        assert_eq!(report.to_tags().get(tag::INHERITED).unwrap(), vltava_testing::bytes(&hex));
        for rest in ["", "00", "0000000200000000", "80000000"] {
            assert_eq!(decoded(&format!("{hex}{rest}")), Some(report), "{rest}");
        }
        let long: Vec<_> = (0..=100).step_by(2).collect();
        let report = to_report(&epochs_of(&long), 102, 0, 51, None).unwrap();
        assert_eq!(report.to_tags().get(tag::INHERITED).unwrap().len(), 80);
        assert!((0..110).filter(|epoch| report.skips(*epoch)).eq((69..100).step_by(2)));
    }

    #[test]
    fn an_ordinary_change_of_leader_needs_no_report() {
        let reports = |leader_epoch, high_watermark, known| {
            to_report(&epochs_of(&[4, 6]), leader_epoch, high_watermark, 2, known).is_some()
        };
        assert!(!reports(7, 1, None), "no other leader was in between");
        assert!(!reports(9, 2, None), "all is committed");
        assert!(reports(8, 1, None) && reports(7, 0, None));
        assert!(reports(9, 2, decoded(RELEASED)), "an overruled log was elected uncleanly");
    }
}
