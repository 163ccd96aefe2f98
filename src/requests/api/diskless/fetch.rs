//! Serves fetches of diskless partitions. Their records are in an object store, in objects that
//! several partitions share, and their logs hold only references to them. Consumers get the real
//! batches; followers replicate the references, and do not use this module.
//!
//! Reading a fetch's partitions never waits for the object store: it takes the batches whose objects are cached. A
//! partition whose first object is still being downloaded waits like one in remote storage. All limits apply to the
//! size of the real batches.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::api::context::Call;
use crate::api::fetch_session::Wanted;
use crate::api::handlers::fetch_read::{Read, Room};
use crate::api::handlers::fetch_remote::{Source, failed};
use vltava_log::view::RecordsSlice;
use vltava_objects::archive::Error as StoreError;
use vltava_protocol::error::ErrorCode;
use vltava_replicas::diskless::Resolved;
use vltava_replicas::partition::replica::Replica;

/// The most bytes from shared objects in one response. They stay in memory until the client has read them.
pub(in crate::api) const RESOLVED_BYTES_MAX: usize = 16 << 20;
/// The most that is read of a partition's references for a consumer, in bytes.
pub(in crate::api) const REFERENCES_BYTES_MAX: usize = 256 << 10;
/// The longest wait before the cache is checked again. It may get free space without any download ending.
const PAUSE: Duration = Duration::from_millis(50);

/// Replaces the references in `read` with the real batches, as far as their objects are cached and
/// the space left in the response (`room`) allows. It also corrects `counted_bytes`, which is what
/// the partition counts towards the fetch's `min_bytes`.
///
/// If the first object is still being downloaded, the result has no records, and comes with a
/// channel that signals the end of downloads.
pub(in crate::api) fn resolve(
    call: &Call,
    replica: &Arc<Replica>,
    wanted: &Wanted,
    room: Room,
    mut read: Read,
) -> (Read, Option<watch::Receiver<()>>) {
    let mut references = Vec::new();
    for slice in &std::mem::take(&mut read.slices) {
        if slice.read_into(&mut references).is_err() {
            return (failed(read, ErrorCode::KafkaStorageError), None);
        }
    }
    let Some(diskless) = call.context.partitions.diskless() else {
        return (failed(read, ErrorCode::KafkaStorageError), None);
    };

    let limit = usize::try_from(wanted.max_bytes).unwrap_or(0);
    // Subscribe before looking into the cache, so that no download ends unnoticed.
    let downloads = diskless.downloads();
    let read = match diskless.resolve_cached(&references, (limit.min(room.left), room.min_one)) {
        Ok(Resolved { batches, is_loading: true, .. }) if batches.is_empty() => {
            return (awaiting_download(read), Some(downloads));
        }
        // The response has no room, so the partition counts as full.
        Ok(Resolved { batches, .. }) if batches.is_empty() => without_batches(read, limit),
        Ok(Resolved { batches, is_cut, .. }) => {
            // A partition that has reached a limit counts as full, because waiting would not bring
            // more. The read of the references follows the same rule.
            let references_were_cut = read.counted_bytes > references.len();
            let is_full = is_cut || references_were_cut;
            read.counted_bytes = if is_full { batches.len().max(limit) } else { batches.len() };
            read.slices = vec![RecordsSlice::in_memory(batches.into())];
            read
        }
        // The objects cannot be read, but tiered storage has a copy of the same records, so the
        // caller reads that. This happens after a crash, when a log may again have a local segment
        // whose shared objects are deleted.
        Err(_) if is_in_tiered_storage(replica, wanted) => {
            read.source = Source::Remote;
            read.counted_bytes = 0;
            read.is_behind = false;
            read
        }
        Err(StoreError::Damaged(_)) => failed(read, ErrorCode::CorruptMessage),
        Err(_) => failed(read, ErrorCode::KafkaStorageError),
    };
    (read, None)
}

/// Completes a read that can send no batch yet.
fn without_batches(mut read: Read, counted_bytes: usize) -> Read {
    // New records in the partition must not wake the waiting fetch, which could not send them.
    read.visible_end = None;
    read.is_behind = false;
    read.counted_bytes = counted_bytes;
    read
}

/// Completes a read whose first object is being downloaded. It waits like a read of remote storage.
fn awaiting_download(read: Read) -> Read {
    let mut read = without_batches(read, 0);
    read.source = Source::Remote;
    // Try again after a pause: the cache may get free space without a download ending.
    read.withheld_until = Some(Instant::now() + PAUSE);
    read
}

/// Whether the offset to fetch has been copied to a remote segment.
fn is_in_tiered_storage(replica: &Replica, wanted: &Wanted) -> bool {
    let highest = replica.open_view().and_then(|view| view.highest_remote_offset());
    highest.is_some_and(|highest| wanted.fetch_offset <= highest)
}
