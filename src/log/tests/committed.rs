//! Compares the records that a `read_committed` reader gets with the batches themselves: none is aborted or in an open
//! transaction.

use std::collections::{HashMap, HashSet};

use super::*;
use crate::producers::marker;
use vltava_protocol::wire::records::BatchHeader;

/// A batch; and for a marker, whether it aborts.
type Read = (BatchHeader, Option<bool>);

fn read(log: &Log) -> Option<Vec<Read>> {
    let mut batches = Vec::new();
    let mut next = log.local_start_offset();
    while next < log.log_end_offset() {
        let data = log.view().read(next, usize::MAX, true, Offset::MAX).ok()?;
        let bytes = data.to_vec().ok()?;
        for batch in split(&bytes) {
            let batch = batch.unwrap();
            let header = *batch.header();
            let ended = marker(&batch).filter(|_| header.is_control());
            batches.push((header, ended.map(|marker| marker.aborted)));
        }
        next = data.next_offset;
    }
    Some(batches)
}

/// The committed batches, by the next marker of their producer; and the first batch without a marker.
fn truth(batches: &[Read]) -> (HashSet<Offset>, Option<Offset>) {
    let mut counts = HashSet::new();
    let mut open = None;
    for (at, (header, _)) in batches.iter().enumerate() {
        if header.is_control() || !header.is_transactional() {
            continue;
        }
        let behind = &batches[at..];
        let mut ends = behind.iter().filter(|(other, _)| other.producer_id == header.producer_id);
        match ends.find_map(|(_, aborted)| *aborted) {
            Some(false) => drop(counts.insert(header.base_offset)),
            Some(true) => {}
            None => drop(open.get_or_insert(header.base_offset)),
        }
    }
    (counts, open)
}

/// The batches below `stable` that a client keeps, given the aborted transactions.
fn seen(batches: &[Read], log: &Log, stable: Offset) -> HashSet<Offset> {
    let from = log.local_start_offset();
    let mut aborted = log.view().aborted_transactions(from, stable).unwrap();
    aborted.sort_by_key(|txn| std::cmp::Reverse(txn.first_offset));
    let mut skipped = HashMap::<i64, ()>::new();
    let mut seen = HashSet::new();
    for (header, end) in batches.iter().filter(|(header, _)| header.last_offset() < stable) {
        while let Some(txn) = aborted.pop_if(|txn| txn.first_offset <= header.last_offset()) {
            skipped.insert(txn.producer_id, ());
        }
        match end {
            Some(true) => drop(skipped.remove(&header.producer_id)),
            Some(false) => {}
            None if !header.is_transactional() || header.is_control() => {}
            None if skipped.contains_key(&header.producer_id) => {}
            None => drop(seen.insert(header.base_offset)),
        }
    }
    seen
}

/// Compares a `read_committed` read with the expected batches. Skips a log that cannot be read completely.
pub(super) fn check(log: &Log, what: &str) {
    let Some(batches) = read(log) else { return };
    let (counts, open) = truth(&batches);
    let stable = log.view().last_stable_offset();
    let truly_stable = open.unwrap_or_else(|| log.log_end_offset());
    assert!(stable <= truly_stable, "{what}: stable up to {stable}, not {truly_stable}");
    if log.local_start_offset() == 0 {
        assert_eq!(stable, truly_stable, "{what}");
    }
    let counts: HashSet<_> = counts.into_iter().filter(|offset| *offset < stable).collect();
    assert_eq!(seen(&batches, log, stable), counts, "{what}");
}
