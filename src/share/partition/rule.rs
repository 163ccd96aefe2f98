//! Decides which of the fetched records a member may acquire, and when.
//!
//! Every reason to hold a record back, other than a member's lock, belongs here: aborted transactions, and features
//! beyond Kafka such as delays and filters.

use super::request::FetchedBatch;
use super::runs::Span;
use vltava_protocol::types::Millis;

/// Delays are rounded up to this many milliseconds. So neighbouring records that are due nearly together share one
/// state range, and wake a member once.
const STEP_MS: Millis = 10;

/// `due`, rounded up to a multiple of `STEP_MS`.
pub(super) fn pause_end(due: Millis) -> Millis {
    due.saturating_add(STEP_MS - 1) / STEP_MS * STEP_MS
}

/// The decision whether and when a range of records is delivered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The member gets the records.
    Deliver,
    /// The records are never delivered.
    Archive,
    /// The records are not delivered before this monotonic time.
    Later(Millis),
    /// The records are not delivered now, but stay available.
    Wait,
}

/// Decides whether and when available records are delivered to a member.
pub(super) trait Rule {
    /// The verdict about the first of `records`, and the last record for which it holds. `deliveries` counts the
    /// earlier deliveries of all of them.
    fn judge(&self, records: Span, deliveries: i16) -> (i64, Verdict);
}

/// Kafka's rule: nobody gets the records of aborted transactions.
pub(super) struct Committed<'a>(pub(super) &'a [FetchedBatch]);

impl Rule for Committed<'_> {
    fn judge(&self, records: Span, _: i16) -> (i64, Verdict) {
        let from = self.0.partition_point(|batch| batch.last < records.first);
        let mut batches = self.0[from..].iter().take_while(|batch| batch.base <= records.last);
        match batches.find(|batch| batch.is_aborted) {
            Some(aborted) if aborted.base <= records.first => {
                (records.last.min(aborted.last), Verdict::Archive)
            }
            Some(aborted) => (records.last.min(aborted.base - 1), Verdict::Deliver),
            None => (records.last, Verdict::Deliver),
        }
    }
}
