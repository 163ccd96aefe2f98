//! Rebuilds the state of the producers from the files, when a log is opened and when it is truncated.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use crate::files::remove_if_there;
use crate::producers::{Producers, is_expired, marker, snapshot};
use crate::scan::Scanner;
use crate::segment::{Place, Segment};
use crate::{Log, names};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::records::BatchHeader;
use vltava_runtime::faults;

/// Returns the producers' state at the offset `end`, from the newest valid snapshot up to `end` and
/// the batches after that snapshot. Removes the damaged snapshots that it meets.
///
/// Batches before the log's start count too, because their producers may still repeat them.
/// Producers of the snapshot that have been silent for `expiration_ms` are left out.
pub(super) fn rebuild_producers(
    place: &Place,
    segments: &[Arc<Segment>],
    snapshots: &mut BTreeSet<Offset>,
    end: Offset,
    expiration_ms: Millis,
    now: Millis,
) -> Result<Producers, Error> {
    let mut producers = Producers::default();
    let mut replay_from = 0;
    // Expiry goes by the records' timestamps, which may already be old when the records are
    // written. So a producer that has written to one of the last two segments does not expire.
    let recent_start =
        segments.get(segments.len().saturating_sub(2)).map(|segment| segment.base_offset());

    // Try the snapshots from the newest one back. A damaged one leaves the set, so the loop ends.
    while let Some(offset) = snapshots.range(..=end).next_back().copied() {
        let path = place.dir().join(names::file(offset, names::SNAPSHOT));
        let decoded = match place.files.read(&path) {
            Ok(bytes) => snapshot::decode(&bytes),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err("the file is missing".into())
            }
            Err(error) => return Err(Error::io(path.display())(error)),
        };
        match decoded {
            Ok(entries) => {
                // The node's clock may be wrong, and must not make producers expire. So the time
                // counts only as far as the newest timestamp in the snapshot confirms it.
                let newest = entries.iter().map(|(_, entry)| entry.last_timestamp).max();
                let confirmed_now = now.min(newest.unwrap_or(now));
                for (id, entry) in entries {
                    let has_written_recently = entry.last_offset() >= recent_start;
                    if !is_expired(&entry, confirmed_now, expiration_ms) || has_written_recently {
                        producers.load(id, entry);
                    }
                }
                replay_from = offset;
                break;
            }
            Err(what) => {
                tracing::warn!(path = %path.display(), %what, "removing a damaged snapshot");
                remove_if_there(&*place.files, &path)?;
                snapshots.remove(&offset);
            }
        }
    }

    replay_all(segments, replay_from..end, &mut producers)?;
    Ok(producers)
}

/// Replays the batches with offsets in `range` into `producers`.
fn replay_all(
    segments: &[Arc<Segment>],
    range: Range<Offset>,
    producers: &mut Producers,
) -> Result<(), Error> {
    let first =
        segments.partition_point(|segment| segment.base_offset() <= range.start).saturating_sub(1);
    for segment in segments.iter().skip(first).filter(|segment| segment.base_offset() < range.end) {
        replay(segment, range.clone(), producers)?;
    }
    Ok(())
}

impl Log {
    /// Reads a producer's earlier batches from the log, if `header` may repeat one that a snapshot has left out.
    pub(super) fn recall_batches(&mut self, header: &BatchHeader) {
        let Some(range) = self.producers.to_recall(header) else { return };
        // A deliberate bug, which the simulator must find: the earlier batches stay unknown.
        if faults::is_planted("snapshot-has-one-batch") {
            return;
        }

        let mut earlier = Producers::default();
        if let Err(error) = replay_all(&self.view.segments(), range, &mut earlier) {
            tracing::warn!(partition = %self.topic_partition, %error, "cannot read the earlier batches of a producer");
        }
        self.producers.recall(header.producer_id, &earlier);
    }
}

/// Replays the batches of `segment` with offsets in `range` into `producers`. Only the headers are
/// read, except of transaction markers.
fn replay(
    segment: &Arc<Segment>,
    range: Range<Offset>,
    producers: &mut Producers,
) -> Result<(), Error> {
    if range.is_empty() {
        return Ok(());
    }
    let Some(first) = segment.locate(range.start.max(segment.base_offset()), segment.size())?
    else {
        return Ok(());
    };

    let file = segment.file()?;
    let mut scanner =
        Scanner::headers(&*file, first.position, segment.size(), segment.base_offset());
    while let Some(located) =
        scanner.next_header().map_err(|bad| segment.corrupt(scanner.position(), &bad))?
    {
        if located.header.base_offset >= range.end {
            break;
        }

        if located.header.has_producer_id() {
            let marker = if located.header.is_control() {
                let batch = scanner
                    .batch(&located)
                    .map_err(|bad| segment.corrupt(located.position, &bad))?;
                marker(&batch)
            } else {
                None
            };
            producers.replay(&located.header, marker);
        }
    }
    Ok(())
}
