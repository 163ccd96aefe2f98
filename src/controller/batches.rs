//! Distributes records over batches of the metadata log. A batch is applied as a whole or not at all.

use vltava_raft::events::VersionedRecord;

/// The most records in one batch, unless a single atomic decision has more.
const BATCH_RECORDS_MAX: usize = 10_000;

/// Adds a decision's records to the last batch, or to new ones. An atomic decision is never split.
pub(super) fn add_to_batches(
    batches: &mut Vec<Vec<VersionedRecord>>,
    records: Vec<VersionedRecord>,
    atomic: bool,
) {
    if atomic {
        match batches.last_mut().filter(|batch| batch.len() + records.len() <= BATCH_RECORDS_MAX) {
            Some(batch) => batch.extend(records),
            None if records.is_empty() => {}
            None => batches.push(records),
        }
        return;
    }
    for record in records {
        match batches.last_mut().filter(|batch| batch.len() < BATCH_RECORDS_MAX) {
            Some(batch) => batch.push(record),
            None => batches.push(vec![record]),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::stored::metadata::{MetadataRecord, NoOpRecord};

    fn records(count: usize) -> Vec<VersionedRecord> {
        vec![(MetadataRecord::NoOp(NoOpRecord::default()), 0); count]
    }

    #[test]
    fn an_atomic_decision_is_never_split() {
        let mut batches = Vec::new();
        add_to_batches(&mut batches, records(BATCH_RECORDS_MAX - 1), false);
        add_to_batches(&mut batches, records(2), true);
        add_to_batches(&mut batches, records(BATCH_RECORDS_MAX + 5), true);
        add_to_batches(&mut batches, Vec::new(), true);
        let lengths: Vec<_> = batches.iter().map(Vec::len).collect();
        assert_eq!(lengths, [BATCH_RECORDS_MAX - 1, 2, BATCH_RECORDS_MAX + 5]);
    }

    #[test]
    fn other_records_fill_up_the_last_batch() {
        let mut batches = vec![records(BATCH_RECORDS_MAX - 1)];
        add_to_batches(&mut batches, records(BATCH_RECORDS_MAX + 3), false);
        let lengths: Vec<_> = batches.iter().map(Vec::len).collect();
        assert_eq!(lengths, [BATCH_RECORDS_MAX, BATCH_RECORDS_MAX, 2]);
    }
}
