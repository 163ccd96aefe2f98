//! The last step of reading, for Fetch and ShareFetch: masks the fields that the reader may not see (`api::masks`).
//!
//! Both responses are built only from [`Cleared`] records, and only this module can make those. It comes after
//! decryption, remote reads and the resolution of diskless references, so it covers them all.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use super::fetch_read::{Limits, Read};
use crate::api::context::Call;
use crate::api::fetch_session::Wanted;
use crate::api::masks::{self, Bounds, Mask, UNPACKED_BYTES_MAX};
use crate::api::permissions::{self, Permission};
use vltava_client::consumer::gap;
use vltava_log::view::{PlacedBatch, RecordsSlice, slices_of};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{TopicId, TopicIdPartition};

/// Records that their reader may see as they are now.
#[derive(Debug)]
pub(in crate::api) struct Cleared<T>(T);

impl<T> Deref for Cleared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> Cleared<T> {
    pub(super) fn into_inner(self) -> T {
        self.0
    }
}

impl Cleared<Vec<RecordsSlice>> {
    pub(super) const NONE: Self = Self(Vec::new());
}

impl Cleared<&Read> {
    /// Some of the batches.
    pub(super) fn part(&self, batches: &[PlacedBatch]) -> Cleared<Vec<RecordsSlice>> {
        Cleared(slices_of(self.slices(), batches))
    }
}

impl Cleared<Vec<Read>> {
    /// Tells a tool where the records of each partition without any continue.
    pub(super) fn explain_gaps(&mut self, wanted: &[Wanted]) {
        for (read, wanted) in self.0.iter_mut().zip(wanted) {
            if read.slices.is_empty() && read.error().is_none() {
                gap::attach(&mut read.data, read.gap_end.max(wanted.fetch_offset));
            }
        }
    }
}

/// One reader's masks for one response.
pub(super) struct Clearance<'a> {
    pub(super) call: &'a Call,
    /// The mask for each masked topic; none if the reader may see all.
    masks: BTreeMap<TopicId, Result<Option<Arc<Mask>>, ErrorCode>>,
    /// The rest of the response's limit.
    unpacked_max: usize,
}

impl<'a> Clearance<'a> {
    /// Asks for the reader's rights to the tags of `topics`.
    pub(super) async fn new(
        call: &'a Call,
        permission: &Permission,
        topics: impl Iterator<Item = TopicId>,
    ) -> Self {
        let mut known = BTreeMap::new();
        let mut last = None;
        for id in topics.filter(|id| last.replace(*id) != Some(*id)) {
            let is_needed =
                !known.contains_key(&id) && !masks::is_open(&call.context.image.load(), id);
            if is_needed {
                known.insert(id, Box::pin(call.mask_of(permission, id)).await);
            }
        }
        Self { call, masks: known, unpacked_max: UNPACKED_BYTES_MAX }
    }

    /// Masks the first batches of `read`, up to a size and about a number of offsets. After an error, and beyond the
    /// response's limit, no records are left in it.
    pub(super) async fn clear<'r>(
        &mut self,
        id: TopicIdPartition,
        read: &'r mut Read,
        (bytes_max, offsets_max): (usize, usize),
    ) -> Result<Cleared<&'r Read>, ErrorCode> {
        let context = &self.call.context;
        let meter = self.call.meter.as_deref();
        let mask = match self.masks.get(&id.topic_id) {
            _ if read.bytes() == 0 => None,
            Some(mask) => mask.clone().transpose(),
            // The topic may have got its tags since the rights were asked for.
            None => (!masks::is_open(&context.image.load(), id.topic_id))
                .then_some(Err(masks::WITHHELD)),
        };
        let Some(mask) = mask else { return Ok(Cleared(&*read)) };
        let slices = std::mem::take(&mut read.slices);
        let mask = mask?;
        if self.unpacked_max == 0 {
            return Err(masks::WITHHELD);
        }
        let bounds = Bounds { bytes_max, unpacked_max: self.unpacked_max, offsets_max };
        let served = Box::pin(mask.apply(context, meter, (id, slices), bounds)).await;
        // The topic's other partitions would each wait for the registry again.
        if matches!(served, Err(masks::WITHHELD)) && context.schemas.is_stalled() {
            self.masks.insert(id.topic_id, Err(masks::WITHHELD));
        }
        let served = served?;
        self.unpacked_max = self.unpacked_max.saturating_sub(served.unpacked);
        read.slices = vec![RecordsSlice::in_memory(served.batches)];
        Ok(Cleared(&*read))
    }
}

/// Clears all partitions of a Fetch. Followers get the stored records.
pub(super) async fn clear_all(
    call: &Call,
    limits: &Limits,
    wanted: &[Wanted],
    mut reads: Vec<Read>,
) -> Cleared<Vec<Read>> {
    if limits.follower.is_some() {
        return Cleared(reads);
    }
    let topics = reads.iter().filter(|read| !read.slices.is_empty()).map(|read| read.topic);
    let mut clearance = Clearance::new(call, &permissions::FETCH_TAG, topics).await;
    if clearance.masks.is_empty() {
        return Cleared(reads);
    }
    let mut spare = limits.max_bytes.saturating_sub(reads.iter().map(Read::bytes).sum());
    for (read, wanted) in reads.iter_mut().zip(wanted) {
        let id = TopicIdPartition { topic_id: read.topic, partition: wanted.partition };
        let room = spare + read.bytes();
        let bytes_max = room.min(usize::try_from(wanted.max_bytes).unwrap_or(0));
        match clearance.clear(id, read, (bytes_max, usize::MAX)).await {
            Ok(read) => spare = room.saturating_sub(read.bytes()),
            // The response is full. The client asks for the rest again.
            Err(masks::WITHHELD) if clearance.unpacked_max == 0 => {}
            Err(code) => {
                *read =
                    Read { traffic: read.traffic.take(), ..Read::failed(wanted.partition, code) }
            }
        }
    }
    Cleared(reads)
}
