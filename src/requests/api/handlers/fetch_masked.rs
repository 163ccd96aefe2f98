//! Masks the fields that a reader may not see (`api::masks`), between reading and answering a Fetch or ShareFetch.
//!
//! It comes after decryption, remote reads and the resolution of diskless references, so it covers them all.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::fetch_read::{Limits, Read};
use crate::api::context::Call;
use crate::api::fetch_session::Wanted;
use crate::api::masks::{self, Bounds, Mask, UNPACKED_BYTES_MAX};
use crate::api::permissions;
use vltava_log::view::RecordsSlice;
use vltava_protocol::error::ErrorCode;

/// A reader's mask for one topic; none if it may see all.
pub(super) type MaskOf = Result<Option<Arc<Mask>>, ErrorCode>;

/// Whether any records may be of a masked topic.
pub(super) fn is_needed(call: &Call, reads: &[Read]) -> bool {
    let (image, mut last) = (call.context.image.load(), None);
    let mut topics = reads.iter().filter(|read| !read.slices.is_empty()).map(|read| read.topic);
    topics.any(|id| last.replace(id) != Some(id) && !masks::is_open(&image, id))
}

/// Replaces the records of masked topics, up to a limit. The client asks for the rest again.
pub(super) async fn mask_all(call: &Call, limits: &Limits, wanted: &[Wanted], reads: &mut [Read]) {
    let mut spare = limits.max_bytes.saturating_sub(reads.iter().map(Read::bytes).sum());
    let (mut known, mut unpacked_max) = (BTreeMap::new(), UNPACKED_BYTES_MAX);
    for (read, wanted) in reads.iter_mut().zip(wanted).filter(|(read, _)| read.bytes() > 0) {
        let mask = match known.get(&read.topic) {
            Some(mask) => Clone::clone(mask),
            None => call.mask_of(&permissions::FETCH_TAG, read.topic).await,
        };
        known.insert(read.topic, mask.clone());
        let mask = match mask {
            Ok(None) => continue,
            Ok(Some(mask)) => mask,
            Err(code) => {
                fail(read, code);
                continue;
            }
        };
        let (room, slices) = (spare + read.bytes(), std::mem::take(&mut read.slices));
        if unpacked_max == 0 {
            continue;
        }
        let bytes_max = room.min(usize::try_from(wanted.max_bytes).unwrap_or(0));
        let bounds = Bounds { bytes_max, unpacked_max, ..Bounds::default() };
        match mask.apply(&call.context, call.meter.as_deref(), slices, bounds).await {
            Ok(served) => {
                unpacked_max = unpacked_max.saturating_sub(served.unpacked);
                spare = room.saturating_sub(served.batches.len());
                read.slices = vec![RecordsSlice::in_memory(served.batches)];
            }
            Err(code) => {
                // The topic's other partitions would each wait for the registry again.
                if code == masks::WITHHELD && call.context.schemas.is_stalled() {
                    known.insert(read.topic, Err(code));
                }
                fail(read, code);
            }
        }
    }
}

/// Replaces the records that a member of a share group is about to acquire, up to about `offsets_max` of them.
/// `unpacked_max` is the rest of the response's limit. `mask` is none if the topic has only just got its tags.
pub(super) async fn mask_shared(
    call: &Call,
    mask: Option<MaskOf>,
    read: &mut Read,
    offsets_max: usize,
    unpacked_max: &mut usize,
) -> Result<(), ErrorCode> {
    let bytes = read.bytes();
    let Some(mask) = mask.ok_or(masks::WITHHELD)?? else {
        return Ok(());
    };
    let slices = std::mem::take(&mut read.slices);
    if *unpacked_max == 0 {
        return Err(masks::WITHHELD);
    }
    // Twice the stored size leaves room for the header of each record. Only acquired batches are sent.
    let bounds = Bounds { bytes_max: 2 * bytes, unpacked_max: *unpacked_max, offsets_max };
    let served = mask.apply(&call.context, call.meter.as_deref(), slices, bounds).await?;
    *unpacked_max = unpacked_max.saturating_sub(served.unpacked);
    read.slices = vec![RecordsSlice::in_memory(served.batches)];
    Ok(())
}

fn fail(read: &mut Read, code: ErrorCode) {
    let traffic = read.traffic.take();
    *read = Read::failed(read.data.partition_index, code);
    read.traffic = traffic;
}
