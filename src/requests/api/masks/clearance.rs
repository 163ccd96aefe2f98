//! The last step of reading, for Fetch and ShareFetch: masks the fields that the reader may not see.
//!
//! Both responses are built only from [`Cleared`] records, and only this module can make those. It
//! runs after decryption, remote reads and the resolution of diskless references, so it covers
//! every source of records.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use crate::api::context::Call;
use crate::api::fetch_session::Wanted;
use crate::api::handlers::fetch_read::{Limits, Read};
use crate::api::masks::{self, Bounds, Mask, UNPACKED_BYTES_MAX, letters};
use crate::api::permissions::{self, Permission};
use vltava_client::consumer::gap;
use vltava_log::view::{PlacedBatch, RecordsSlice, slices_of};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{TopicId, TopicIdPartition};

/// Records that their reader may see: they are masked already, or need no mask.
#[derive(Debug)]
pub(in crate::api) struct Cleared<T>(T);

impl<T> Deref for Cleared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> Cleared<T> {
    pub(in crate::api) fn into_inner(self) -> T {
        self.0
    }
}

impl Cleared<Vec<RecordsSlice>> {
    pub(in crate::api) const NONE: Self = Self(Vec::new());
}

impl Cleared<&Read> {
    /// The slices of `batches`, which must be batches of this read.
    pub(in crate::api) fn part(&self, batches: &[PlacedBatch]) -> Cleared<Vec<RecordsSlice>> {
        Cleared(slices_of(self.slices(), batches))
    }
}

impl Cleared<Vec<Read>> {
    /// For each partition without records and without an error, tells a tool the offset at which
    /// records continue.
    pub(in crate::api) fn explain_gaps(&mut self, wanted: &[Wanted]) {
        for (read, wanted) in self.0.iter_mut().zip(wanted) {
            if read.slices.is_empty() && read.error().is_none() {
                gap::attach(&mut read.data, read.gap_end.max(wanted.fetch_offset));
            }
        }
    }
}

/// One reader's masks for one response.
pub(in crate::api) struct ReaderMasks<'a> {
    call: &'a Call,
    /// What the reader needs on a tag to see its fields.
    permission: &'a Permission,
    /// Whether any of the topics may have dead letters from a masked topic.
    has_queue: bool,
    /// The mask of each topic that has masked tags; `Ok(None)` if the reader may see all its
    /// fields.
    masks: BTreeMap<TopicId, Result<Option<Arc<Mask>>, ErrorCode>>,
    /// How many more bytes may be decompressed for this response.
    unpacked_left: usize,
}

impl<'a> ReaderMasks<'a> {
    /// Checks the reader's `permission` on the masked tags of `topics`.
    pub(in crate::api) async fn new(
        call: &'a Call,
        permission: &'a Permission,
        topics: impl Iterator<Item = TopicId>,
    ) -> Self {
        let mut topic_masks = BTreeMap::new();
        let mut has_queue = false;
        let mut previous = None;
        for id in topics {
            // The partitions of a topic usually follow each other, so this skips most look-ups.
            if previous == Some(id) {
                continue;
            }
            previous = Some(id);

            has_queue |= letters::may_need_masks(&call.context.image.load(), id);
            let is_needed = !topic_masks.contains_key(&id)
                && !masks::has_no_masks(&call.context.image.load(), id);
            if is_needed {
                topic_masks.insert(id, Box::pin(call.mask_for(permission, id)).await);
            }
        }
        Self { call, permission, has_queue, masks: topic_masks, unpacked_left: UNPACKED_BYTES_MAX }
    }

    /// Masks the records in `read`, if their topic needs that for this reader.
    ///
    /// Masking keeps only the first batches: up to `bytes_max`, and up to about `offsets_max`
    /// offsets.
    ///
    /// # Errors
    /// The records cannot be masked now, or the response has reached its limit for decompression.
    /// `read` then has no records left.
    pub(in crate::api) async fn mask<'r>(
        &mut self,
        id: TopicIdPartition,
        read: &'r mut Read,
        bytes_max: usize,
        offsets_max: usize,
    ) -> Result<Cleared<&'r Read>, ErrorCode> {
        if read.bytes() == 0 {
            return Ok(Cleared(&*read));
        }
        let context = &self.call.context;
        if self.has_queue && letters::may_need_masks(&context.image.load(), id.topic_id) {
            let slices = std::mem::take(&mut read.slices);
            if self.unpacked_left == 0 {
                return Err(masks::WITHHELD);
            }
            let bounds = Bounds { bytes_max, unpacked_max: self.unpacked_left, offsets_max };
            let served =
                Box::pin(letters::mask(self.call, self.permission, id, slices, bounds)).await?;
            // The queue may have a mask of its own, which must still get its first batch.
            let left = self.unpacked_left.saturating_sub(served.unpacked);
            self.unpacked_left = left.max(usize::from(self.masks.contains_key(&id.topic_id)));
            read.slices = vec![RecordsSlice::in_memory(served.batches)];
        }

        // `masks` has the result of the permission checks for each topic: its mask, `None` if the
        // reader may see all fields, or an error. After `WITHHELD`, clients retry.
        let mask = match self.masks.get(&id.topic_id) {
            Some(Ok(None)) => return Ok(Cleared(&*read)),
            Some(Ok(Some(mask))) => Ok(Arc::clone(mask)),
            Some(Err(code)) => Err(*code),
            None if masks::has_no_masks(&context.image.load(), id.topic_id) => {
                return Ok(Cleared(&*read));
            }
            // The topic has got masked tags since the permissions were checked.
            None => Err(masks::WITHHELD),
        };

        // Take the records out first, so that no error below can leave them in the response
        // unmasked.
        let slices = std::mem::take(&mut read.slices);
        let mask = mask?;
        // Masking decompresses records, and this response has used up its allowance for that.
        if self.unpacked_left == 0 {
            return Err(masks::WITHHELD);
        }

        let meter = self.call.meter.as_deref();
        let bounds = Bounds { bytes_max, unpacked_max: self.unpacked_left, offsets_max };
        let served = Box::pin(mask.apply(context, meter, id, slices, bounds)).await;
        // Masking needs the records' schemas. If the schema registry does not answer, remember the
        // error for the topic, or each of its other partitions would wait for the registry again.
        if matches!(served, Err(masks::WITHHELD)) && context.schemas.is_stalled() {
            self.masks.insert(id.topic_id, Err(masks::WITHHELD));
        }
        let served = served?;

        self.unpacked_left = self.unpacked_left.saturating_sub(served.unpacked);
        read.slices = vec![RecordsSlice::in_memory(served.batches)];
        Ok(Cleared(&*read))
    }
}

/// Masks the records of all partitions of a Fetch. `reads` are in the order of `wanted`. Followers
/// get the records as they are stored.
pub(in crate::api) async fn mask_all(
    call: &Call,
    limits: &Limits,
    wanted: &[Wanted],
    mut reads: Vec<Read>,
) -> Cleared<Vec<Read>> {
    if limits.follower.is_some() {
        return Cleared(reads);
    }

    let topics = reads.iter().filter(|read| !read.slices.is_empty()).map(|read| read.topic);
    let mut reader_masks = ReaderMasks::new(call, &permissions::FETCH_TAG, topics).await;
    if reader_masks.masks.is_empty() && !reader_masks.has_queue {
        return Cleared(reads);
    }

    // Masking changes the size of records. Each partition may use the bytes that it had, and what
    // the response has to spare.
    let mut spare = limits.max_bytes.saturating_sub(reads.iter().map(Read::bytes).sum());
    for (read, wanted) in reads.iter_mut().zip(wanted) {
        let id = TopicIdPartition { topic_id: read.topic, partition: wanted.partition };
        let room = spare + read.bytes();
        let bytes_max = room.min(usize::try_from(wanted.max_bytes).unwrap_or(0));
        let no_offset_limit = usize::MAX;
        match reader_masks.mask(id, read, bytes_max, no_offset_limit).await {
            Ok(read) => spare = room.saturating_sub(read.bytes()),
            // The response has reached its limit for decompression. The partition is sent without
            // records and without an error, and the client asks for them again.
            Err(masks::WITHHELD) if reader_masks.unpacked_left == 0 => {}
            Err(code) => {
                let traffic = read.traffic.take();
                *read = Read::failed(wanted.partition, code);
                read.traffic = traffic;
            }
        }
    }
    Cleared(reads)
}
