//! Lists the aborted transactions among the batches of a remote segment, which `read_committed` consumers skip.
//!
//! A transaction is listed in the segment of its marker, which may be a later remote segment or a local segment. The
//! search ends as in `log::txn_index`. Batches without transactions need no index at all. An index has no checksum, so
//! the markers among the batches take precedence over its entries.

use std::collections::{BTreeMap, BTreeSet};

use super::{Piece, Remote, not_ready, run_blocking};
use vltava_log::copy::aborted_in_index;
use vltava_log::producers::marker;
use vltava_log::txn_index::AbortedTxn;
use vltava_objects::archive::IndexKind;
use vltava_protocol::error::Error;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::records::split;

/// The offset range of the transactional batches whose aborted transactions are looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TransactionalRange {
    from: Offset,
    to: Offset,
    /// Whether every transaction in the fetched batches also ends within them.
    are_ended: bool,
}

impl TransactionalRange {
    /// Whether a transaction of the batches may have its marker at `offset` or later.
    const fn may_have_marker_from(self, offset: Offset) -> bool {
        !self.are_ended || offset < self.to
    }

    /// The offset range of the transactional batches, or `None` if no batch belongs to a
    /// transaction.
    fn find(batches: &[u8]) -> Option<Self> {
        let mut from = None;
        let mut to = 0;
        let mut open_producers = BTreeSet::new();
        let headers = split(batches).flatten().map(|batch| *batch.header());
        for header in headers.filter(|header| header.is_transactional()) {
            from.get_or_insert(header.base_offset);
            to = header.next_offset();
            if header.is_control() {
                open_producers.remove(&header.producer_id);
            } else {
                open_producers.insert(header.producer_id);
            }
        }
        Some(Self { from: from?, to, are_ended: open_producers.is_empty() })
    }

    fn overlaps(&self, entry: &AbortedTxn) -> bool {
        entry.last_offset >= self.from && entry.first_offset < self.to
    }
}

/// Corrects the entries `listed` in the indexes by the markers in `batches`: a commit marker
/// removes its entry, and an abort marker adds one that is missing or begins too late.
fn correct_by_markers(listed: Vec<AbortedTxn>, batches: &[u8]) -> Vec<AbortedTxn> {
    let mut by_marker_offset: BTreeMap<Offset, AbortedTxn> =
        listed.into_iter().map(|entry| (entry.last_offset, entry)).collect();
    // The first offset of each producer's open transaction.
    let mut open: BTreeMap<i64, Offset> = BTreeMap::new();
    for batch in split(batches).flatten().filter(|batch| batch.header().is_transactional()) {
        let producer_id = batch.header().producer_id;
        let offset = batch.header().base_offset;
        if !batch.header().is_control() {
            open.entry(producer_id).or_insert(offset);
            continue;
        }

        let Some(marker) = marker(&batch) else { continue };
        let first = open.remove(&producer_id);
        if !marker.aborted {
            by_marker_offset.remove(&offset);
        } else if let Some(first_offset) = first {
            let is_listed = by_marker_offset.get(&offset).is_some_and(|entry| {
                entry.producer_id == producer_id && entry.first_offset <= first_offset
            });
            if !is_listed {
                let entry = AbortedTxn {
                    producer_id,
                    first_offset,
                    last_offset: offset,
                    // Unknown here. Only the search of the indexes uses it, and that is over.
                    last_stable_offset: 0,
                };
                by_marker_offset.insert(offset, entry);
            }
        }
    }
    by_marker_offset.into_values().collect()
}

/// Where the search for aborted transactions goes on.
enum NextIndex {
    /// In this remote segment, which stands for the offsets from `from` on.
    Remote { piece: Piece, from: Offset },
    /// In the local segments: no remote segment before `from` has an aborted transaction.
    Local { from: Offset },
}

impl Remote {
    /// The aborted transactions with records in `batches`, which were read for the offset `from`.
    pub(super) async fn aborted(
        &self,
        batches: &[u8],
        from: Offset,
    ) -> Result<Vec<AbortedTxn>, Error> {
        let Some(wanted) = TransactionalRange::find(batches) else { return Ok(Vec::new()) };
        Ok(correct_by_markers(self.search_indexes(wanted, from).await?, batches))
    }

    /// Returns the aborted transactions among the `fetched` batches, which were read for the offset
    /// `fetch_offset`. It searches the indexes of the remote segments, and then those of the local
    /// ones. A transaction is listed where its marker is, so the search goes on past the batches
    /// until all their transactions have ended.
    async fn search_indexes(
        &self,
        fetched: TransactionalRange,
        fetch_offset: Offset,
    ) -> Result<Vec<AbortedTxn>, Error> {
        let mut aborted = Vec::new();
        // All markers below this offset are known. The first batch may begin before the log does.
        let mut searched_to = fetched.from.max(fetch_offset);
        while fetched.may_have_marker_from(searched_to) {
            if let Some(local) = self.search_local_indexes(searched_to, fetched.to).await? {
                aborted.extend(local);
                break;
            }

            // Skip the remote segments without aborted transactions. A piece is the part of a
            // remote segment that belongs to this log's history.
            let (piece, piece_start) = match self.next_with_aborted(searched_to)? {
                NextIndex::Remote { piece, from } => (piece, from),
                NextIndex::Local { from } => {
                    // No remote segment is left to search. The next turn goes to the local ones.
                    searched_to = from;
                    continue;
                }
            };
            if !fetched.may_have_marker_from(piece_start) {
                break;
            }

            let entries = self.aborted_in(&piece).await?;
            for entry in entries
                .iter()
                .filter(|entry| (piece_start..piece.until).contains(&entry.last_offset))
            {
                if fetched.overlaps(entry) {
                    aborted.push(*entry);
                }
                // No transaction of the batches was still open at this marker.
                if entry.last_stable_offset >= fetched.to {
                    return Ok(aborted);
                }
            }
            searched_to = piece.until;
        }
        Ok(aborted)
    }

    /// Returns the aborted transactions between `from` and `to`, by the local segments. Returns
    /// `None` if the local log starts after `from`, so that remote segments must be searched first.
    async fn search_local_indexes(
        &self,
        from: Offset,
        to: Offset,
    ) -> Result<Option<Vec<AbortedTxn>>, Error> {
        if from < self.view.local_start_offset() {
            return Ok(None);
        }
        let view = self.view.clone();
        let aborted = run_blocking(move || view.aborted_transactions(from, to)).await?;
        // Check again: a local segment may have been deleted during the search.
        Ok((from >= self.view.local_start_offset()).then_some(aborted))
    }

    /// Finds the first remote segment from `from` on that may have aborted transactions. Fails if a
    /// remote segment is missing on the way.
    fn next_with_aborted(&self, from: Offset) -> Result<NextIndex, Error> {
        let local_start = self.view.local_start_offset();
        let segments = self.copies()?;
        let epochs = self.view.epochs();
        let mut next = from;
        for (segment, offsets) in segments.chain(from, &epochs) {
            // Stop at the local segments, and at a hole among the remote ones: after that it is
            // unknown whether a transaction was aborted.
            if next >= local_start || offsets.start > next {
                break;
            }
            if !segment.txn_index_empty {
                return Ok(NextIndex::Remote {
                    piece: Piece::new(&segments, segment, offsets.end),
                    from: next,
                });
            }
            next = offsets.end;
        }

        if next >= local_start {
            Ok(NextIndex::Local { from: next })
        } else if self.view.highest_remote_offset().is_none() {
            // The remote log metadata is not loaded yet, so the segment may well exist.
            Err(not_ready())
        } else {
            Err(super::missing_copy(next))
        }
    }

    /// Reads the transaction index of a remote segment.
    async fn aborted_in(&self, piece: &Piece) -> Result<Vec<AbortedTxn>, Error> {
        let index = self.index(piece, IndexKind::Transactions).await?;
        let offsets = piece.offsets.clone();
        run_blocking(move || aborted_in_index(&index, offsets)).await.map_err(|error| {
            // Evict the segment's cached data: only the cached copy may be corrupt.
            self.tier.storage.forget(&piece.key, 0..0);
            piece.damaged(error)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::wire::records::{
        BatchBuilder, BatchHeader, ControlType, EndTxnMarker, NO_SEQUENCE,
    };

    /// Batches of one record from offset 10 on: the producer, and whether it is a marker.
    fn wanted(batches: &[(i64, bool)]) -> Option<TransactionalRange> {
        let batch = |(offset, &(producer_id, is_control)): (Offset, &(i64, bool))| {
            let mut batch = BatchBuilder::new().base_offset(offset);
            batch.append(0, None, None);
            let mut bytes = batch.build().to_vec();
            let mut header =
                BatchHeader { producer_id, ..BatchHeader::parse(&bytes).unwrap().unwrap() };
            header.set_transactional(producer_id >= 0);
            header.set_control(is_control);
            bytes[..BatchHeader::SIZE].copy_from_slice(&header.encode());
            bytes
        };
        TransactionalRange::find(&(10..).zip(batches).flat_map(batch).collect::<Vec<_>>())
    }

    #[test]
    fn only_open_transactions_need_later_remote_segments() {
        let of = |from, to, are_ended| Some(TransactionalRange { from, to, are_ended });
        assert_eq!(wanted(&[(-1, false), (-1, false)]), None);
        assert_eq!(wanted(&[(-1, false), (1, false), (1, true), (-1, false)]), of(11, 13, true));
        assert_eq!(wanted(&[(1, false), (2, false), (1, true)]), of(10, 13, false));
        assert_eq!(wanted(&[(1, true), (1, false)]), of(10, 12, false));
    }

    #[test]
    fn markers_correct_a_damaged_index() {
        let batch = |offset: Offset, ends: Option<ControlType>| {
            let builder = BatchBuilder::new().base_offset(offset).producer(1, 0, NO_SEQUENCE);
            let mut builder = builder.transactional(true).control(ends.is_some());
            let value = EndTxnMarker { coordinator_epoch: 0 }.encode();
            builder.append(0, Some(&ends.unwrap_or(ControlType::Abort).key()), Some(&value));
            builder.build()
        };
        let abort = Some(ControlType::Abort);
        let commit = Some(ControlType::Commit);
        let batches =
            [batch(10, None), batch(11, abort), batch(12, None), batch(13, commit)].concat();
        let entry = |producer_id, first_offset, last_offset| AbortedTxn {
            producer_id,
            first_offset,
            last_offset,
            last_stable_offset: 0,
        };
        assert_eq!(correct_by_markers(vec![entry(1, 4, 11)], &batches), [entry(1, 4, 11)]);
        for listed in [vec![], vec![entry(3, 10, 11)], vec![entry(1, 10, 11), entry(1, 12, 13)]] {
            assert_eq!(correct_by_markers(listed, &batches), [entry(1, 10, 11)]);
        }
    }
}
