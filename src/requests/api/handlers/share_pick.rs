//! Offers the batches of a read to a share partition, and keeps those with records that the member gets.

use std::collections::HashSet;
use std::sync::Arc;

use super::fetch_read::Read;
use crate::api::masks::clearance::Cleared;
use crate::api::share_session::Member;
use vltava_log::view::{BatchWalk, PlacedBatch, RecordsSlice, slices_of};
use vltava_protocol::clock::Clock;
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::wire::messages::fetch::AbortedTransaction;
use vltava_protocol::wire::messages::share_fetch::AcquiredRecords;
use vltava_protocol::wire::records::{Batch, BatchHeader, RecordsError};
use vltava_share::partition::handle::{AcquireLimits, FetchedBatch, SharePartition};
use vltava_share::partition::selection::{BatchFacts, Selection};

/// Smaller batches are decompressed on the connection's thread.
const UNPACKED_HERE_MAX: usize = 64 << 10;

/// After this many consecutive batches without an available record, the search stops and the member gets the records
/// found so far.
const UNAVAILABLE_BATCHES_MAX: usize = 64;
/// The most batches examined in one attempt to acquire records. If none is acquired, the next continues after them.
const BATCHES_MAX: usize = 10_000;

/// The records that a member has acquired, and their batches.
type Picked = (Vec<AcquiredRecords>, Cleared<Vec<RecordsSlice>>);

/// Acquires records from the batches of `read` for `member`, within `limits`. Returns the acquired
/// ranges, and the batches that contain them. `Cleared` marks data that the member may see.
///
/// The batches are offered to the share partition in portions, each with about as many available
/// records as the member may take, until a portion yields records.
pub(in crate::api) fn pick(
    share: &Arc<SharePartition>,
    member: &Member,
    read: &Cleared<&Read>,
    mut limits: AcquireLimits,
) -> Result<Picked, Error> {
    let mut portions = Portions {
        share,
        aborted: Withheld::new(read.aborted_transactions()),
        walk: BatchWalk::new(read.slices()),
        walked: Vec::new(),
        records_wanted: limits.records_max.min(share.in_flight_max()),
        first_untouched: share.first_untouched_offset(),
    };

    let mut acquired: Vec<AcquiredRecords> = Vec::new();
    while acquired.is_empty() {
        let portion = portions.next_portion()?;
        let Some(last) = portion.last().map(|batch| batch.last) else { break };
        acquired = share.acquire(&member.id, &portion, &limits);
        // Other members may hold all these records, and later ones may be available.
        limits.from = last + 1;
        // Later portions are of no use if the share partition has as many records in flight as it
        // may, or wants earlier records to be read first.
        if acquired.is_empty() && share.next_fetch_offset().is_none_or(|next| next <= last) {
            break;
        }
    }

    let slices = batches_with_acquired(read, portions.walked, &acquired);
    Ok((acquired, slices))
}

/// Divides the batches of a read into the portions that [`pick`] offers to the share partition.
struct Portions<'a> {
    share: &'a SharePartition,
    aborted: Withheld,
    walk: BatchWalk<'a>,
    /// Where the batches of all portions so far are stored.
    walked: Vec<PlacedBatch>,
    /// The number of available records that completes a portion.
    records_wanted: usize,
    /// No record from this offset on was ever delivered.
    first_untouched: i64,
}

impl Portions<'_> {
    /// Returns the offset ranges of the next batches. The result is empty at the end of the read,
    /// and after [`BATCHES_MAX`] batches.
    fn next_portion(&mut self) -> Result<Vec<FetchedBatch>, Error> {
        let mut portion = Vec::new();
        let mut available_records = 0;
        let mut unavailable_batches = 0;
        while available_records < self.records_wanted && self.walked.len() < BATCHES_MAX {
            // Once the portion has some records, a long run of batches without any ends it.
            if available_records > 0 && unavailable_batches >= UNAVAILABLE_BATCHES_MAX {
                break;
            }
            let Some(batch) = self.walk.next_batch()? else { break };

            let base = batch.header.base_offset;
            let last = batch.header.last_offset();
            let is_aborted = self.aborted.has(&batch.header);
            let available = if is_aborted {
                0
            } else if base >= self.first_untouched {
                // These records were never delivered, so there is no need to ask the share partition about each batch.
                usize::try_from(last - base + 1).unwrap_or(0)
            } else {
                self.share.available(base, last)
            };
            available_records += available;
            unavailable_batches = if available == 0 { unavailable_batches + 1 } else { 0 };
            portion.push(FetchedBatch { base, last, is_aborted });
            self.walked.push(batch);
        }
        Ok(portion)
    }
}

/// Selects the batches that contain acquired records.
fn batches_with_acquired(
    read: &Cleared<&Read>,
    mut seen: Vec<PlacedBatch>,
    acquired: &[AcquiredRecords],
) -> Cleared<Vec<RecordsSlice>> {
    seen.retain(|batch| {
        let index = acquired.partition_point(|range| range.last_offset < batch.header.base_offset);
        acquired.get(index).is_some_and(|range| range.first_offset <= batch.header.last_offset())
    });
    read.part(&seen)
}

/// Acquires records from the batches of `read` for `member`, in a group with a `selection`: a
/// delay, an order by key, priorities or a filter. Such a group must look into the batches. Returns
/// the acquired ranges, and the batches that contain them.
///
/// The share partition chooses among the first batches, with as many records as may be in flight.
pub(in crate::api) async fn select(
    share: &Arc<SharePartition>,
    member: &Member,
    read: &Cleared<&Read>,
    limits: AcquireLimits,
    selection: Arc<Selection>,
) -> Result<Picked, Error> {
    let mut aborted = Withheld::new(read.aborted_transactions());
    let mut walk = BatchWalk::new(read.slices());
    // Two lists of the same batches: where they are stored, and their offsets for the share partition.
    let mut placed = Vec::new();
    let mut candidates = Vec::new();
    let mut records = 0;
    let records_max = share.in_flight_max();
    while records < records_max
        && let Some(batch) = walk.next_batch()?
    {
        let base = batch.header.base_offset;
        let last = batch.header.last_offset();
        records += usize::try_from(batch.header.last_offset_delta).unwrap_or(0) + 1;
        candidates.push(FetchedBatch { base, last, is_aborted: aborted.has(&batch.header) });
        placed.push(batch);
    }

    // Decompress the batches that the share partition has not examined yet, on another thread if
    // they are large.
    let unexamined: Vec<PlacedBatch> = placed
        .iter()
        .zip(share.needs_inspection(&candidates))
        .filter(|(_, is_unexamined)| *is_unexamined)
        .map(|(batch, _)| *batch)
        .collect();
    let bytes: usize = unexamined.iter().map(|batch| batch.header.size_in_bytes()).sum();
    let slices = read.slices().to_vec();
    let clock = share.clock().clone();
    let examine = move || examine_batches(&slices, &unexamined, &selection, &clock);
    let examined = if bytes > UNPACKED_HERE_MAX {
        vltava_runtime::blocking::spawn_blocking(examine)
            .await
            .map_err(|_| Error::from(ErrorCode::UnknownServerError))??
    } else {
        examine()?
    };

    let acquired = share.select(&member.id, &candidates, examined, &limits);
    let slices = batches_with_acquired(read, placed, &acquired);
    Ok((acquired, slices))
}

/// Decompresses batches, and notes the properties of their records that the selection needs.
fn examine_batches(
    slices: &[RecordsSlice],
    batches: &[PlacedBatch],
    selection: &Selection,
    clock: &Clock,
) -> Result<Vec<BatchFacts>, Error> {
    let corrupt = |error: RecordsError| Error::Corrupt(error.to_string());
    let mut facts = Vec::with_capacity(batches.len());
    for placed in batches {
        let mut bytes = Vec::with_capacity(placed.header.size_in_bytes());
        for slice in slices_of(slices, std::slice::from_ref(placed)) {
            slice.read_into(&mut bytes)?;
        }
        let batch = Batch::parse(&bytes)
            .map_err(corrupt)?
            .ok_or_else(|| Error::Corrupt("the batch is truncated".to_owned()))?;
        facts.push(selection.inspect(&batch, clock).map_err(corrupt)?);
    }
    Ok(facts)
}

/// Identifies the batches that no member gets: those of aborted transactions, and all transaction markers.
#[derive(Debug, Default)]
struct Withheld {
    /// The aborted transactions that begin after the last batch seen, in reverse order.
    later: Vec<AbortedTransaction>,
    /// The producers whose aborted transactions are open at the last batch.
    open: HashSet<i64>,
}

impl Withheld {
    fn new(aborted: &[AbortedTransaction]) -> Self {
        let mut later = aborted.to_vec();
        later.sort_by_key(|aborted| std::cmp::Reverse(aborted.first_offset));
        Self { later, open: HashSet::new() }
    }

    /// Whether `batch` is withheld. Must be called for each batch, in order.
    fn has(&mut self, batch: &BatchHeader) -> bool {
        while let Some(begun) =
            self.later.pop_if(|aborted| aborted.first_offset <= batch.last_offset())
        {
            self.open.insert(begun.producer_id);
        }
        if batch.is_control() {
            // The marker ends the producer's transaction.
            self.open.remove(&batch.producer_id);
            return true;
        }
        batch.is_transactional() && self.open.contains(&batch.producer_id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::types::Offset;

    fn batch(base_offset: Offset, producer_id: i64, is_control: bool) -> BatchHeader {
        let mut header =
            BatchHeader { base_offset, last_offset_delta: 1, producer_id, ..Default::default() };
        header.set_transactional(producer_id >= 0);
        header.set_control(is_control);
        header
    }

    #[test]
    fn nobody_gets_aborted_records_and_markers() {
        let aborted = |producer_id, first_offset| AbortedTransaction {
            producer_id,
            first_offset,
            ..Default::default()
        };
        // Producer 1 aborts, commits, and aborts again. Producer 2 aborts a transaction that began before the read.
        let mut withheld = Withheld::new(&[aborted(1, 22), aborted(2, 3), aborted(1, 10)]);
        let batches = [
            (10, 1, false, true),
            (12, -1, false, false),
            (14, 2, false, true),
            (16, 1, true, true),
            (18, 1, false, false),
            (20, 1, true, true),
            (22, 1, false, true),
            (24, 2, true, true),
            (26, 2, false, false),
            (28, 3, false, false),
        ];
        for (base, producer, is_control, is_withheld) in batches {
            assert_eq!(withheld.has(&batch(base, producer, is_control)), is_withheld, "{base}");
        }
    }
}
