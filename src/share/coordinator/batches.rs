//! The records of a share partition that are in flight or done, as ranges of offsets. Combines known ranges with new
//! ones, as Kafka does.

use std::collections::BinaryHeap;

use vltava_protocol::types::{NONE, Offset};

/// Records with the same delivery state and count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The offset of the first record.
    pub first: Offset,
    /// The offset of the last record, inclusive.
    pub last: Offset,
    /// Kafka's number of the state: 0 is available, 2 acknowledged, 4 archived.
    pub state: i8,
    /// How often the records were delivered.
    pub count: i16,
}

/// The start offset that means "none": no range is clipped.
const NO_START: Offset = NONE as Offset;

/// Merges the `known` and the `new` ranges into the state of each record from `start` on, in as few
/// ranges as possible.
///
/// If two ranges overlap, the one with more deliveries wins, and then the one with the higher state. So it does not
/// matter which of them is newer, or whether one is written twice.
pub(crate) fn combine(known: &[Batch], new: &[Batch], start: Offset) -> Vec<Batch> {
    // Cut off what lies before `start`, and drop the ranges of which nothing is left.
    let from = if start == NO_START { Offset::MIN } else { start };
    let mut upcoming: Vec<Batch> = known
        .iter()
        .chain(new)
        .map(|batch| Batch { first: batch.first.max(from), ..*batch })
        .filter(|batch| batch.first <= batch.last)
        .collect();
    // The range that starts first is at the end, where it can be popped.
    upcoming.sort_unstable_by_key(|batch| std::cmp::Reverse(batch.first));

    // A sweep line over the offsets. The heap `covering` has the ranges that start at or before the
    // current offset, as delivery count, state and last offset, so that the winning range is on top.
    let mut covering: BinaryHeap<(i16, i8, Offset)> = BinaryHeap::new();
    let mut out: Vec<Batch> = Vec::new();
    let mut offset = Offset::MIN;
    loop {
        while let Some(batch) = upcoming.pop_if(|batch| batch.first <= offset) {
            covering.push((batch.count, batch.state, batch.last));
        }
        // A range that has ended is dropped only when it comes to the top.
        while covering.peek().is_some_and(|(_, _, last)| *last < offset) {
            covering.pop();
        }

        // The winning range decides until it ends, or until another range starts.
        let next_start = upcoming.last().map(|batch| batch.first);
        match (covering.peek(), next_start) {
            (Some(&(count, state, last)), next_start) => {
                let last = next_start.map_or(last, |next_start| last.min(next_start - 1));
                push(&mut out, Batch { first: offset, last, state, count });
                let Some(after) = last.checked_add(1) else { return out };
                offset = after;
            }
            // No range covers this offset, so jump to the next one.
            (None, Some(next_start)) => offset = next_start,
            (None, None) => return out,
        }
    }
}

/// Appends a range, or extends the last range if it is adjacent and has the same state and count.
fn push(out: &mut Vec<Batch>, batch: Batch) {
    match out.last_mut() {
        Some(last)
            if last.last + 1 == batch.first
                && (last.state, last.count) == (batch.state, batch.count) =>
        {
            last.last = batch.last;
        }
        _ => out.push(batch),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use vltava_protocol::random::Random;

    fn batch((first, last, state, count): (Offset, Offset, i8, i16)) -> Batch {
        Batch { first, last, state, count }
    }

    /// A reference implementation that works record by record.
    fn one_by_one(known: &[Batch], new: &[Batch], start: Offset) -> Vec<Batch> {
        let mut all = BTreeMap::new();
        for batch in known.iter().chain(new) {
            for offset in batch.first.max(start)..=batch.last {
                let best = all.entry(offset).or_insert((batch.count, batch.state));
                *best = (*best).max((batch.count, batch.state));
            }
        }
        let mut out = Vec::new();
        for (offset, (count, state)) in all {
            push(&mut out, Batch { first: offset, last: offset, state, count });
        }
        out
    }

    #[test]
    fn ranges_up_to_the_highest_offset_are_combined() {
        let all = [(0, Offset::MAX, 0, 1), (Offset::MAX, Offset::MAX, 2, 1)].map(batch);
        let combined = combine(&all, &[], NO_START);
        assert_eq!(
            combined,
            [(0, Offset::MAX - 1, 0, 1), (Offset::MAX, Offset::MAX, 2, 1)].map(batch)
        );
        assert_eq!(combine(&[batch((5, 3, 0, 1))], &[], 0), []);
    }

    #[test]
    fn combined_ranges_match_the_record_by_record_result() {
        let mut random = Random::new(1);
        for _ in 0..20_000 {
            let mut some = || {
                let mut one = || {
                    let first = random.below(20) as Offset;
                    let last = first + random.below(6) as Offset;
                    Batch {
                        first,
                        last,
                        state: *random.choose(&[0, 2, 4]),
                        count: random.below(3) as i16,
                    }
                };
                (0..4).map(|_| one()).collect::<Vec<_>>()
            };
            let known = some();
            let new = some();
            let start = random.below(12) as Offset;
            assert_eq!(
                combine(&known, &new, start),
                one_by_one(&known, &new, start),
                "{known:?} {new:?} {start}"
            );
        }
    }
}
