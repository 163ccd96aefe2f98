//! The write path of diskless topics, whose records are in an object store. Collects the batches of
//! all partitions into objects, and uploads these concurrently. Each partition's log then gets a
//! *reference*: a small batch that says where in the object the real batch is.
//!
//! ```text
//! open ── time or size ──▶ uploading ──▶ waits for the earlier objects ──▶ landing ──▶ settled
//! ```
//!
//! A reference is *landing* from when it is handed to its partition until the log has written or
//! refused it. An object is *settled* when none of its references is landing any more.
//!
//! A batch gets its position in an object when its request starts, and objects pass their batches to the partitions
//! strictly in object order. So each partition keeps the order of arrival.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, timeout};

use super::gaps::Gaps;
use super::{Diskless, count};
use vltava_log::reference::{ObjectId, Reference};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, TopicIdPartition};
use vltava_protocol::wire::records::BatchHeader;
use vltava_runtime::faults;

/// The memory of a waiting batch besides its records, roughly.
const BATCH_COST: usize = 512;
/// How long a failed upload is reported as a problem if no other upload follows: producers may have given up.
pub(super) const PROBLEM_LASTS: Duration = Duration::from_secs(60);

/// Tells whether a reference is still pending: neither written nor rejected by its log.
pub(crate) type IsLanding = Box<dyn FnMut() -> bool + Send>;

/// A batch whose producer waits for a response, and the means to append it to its log.
pub(crate) trait PendingBatch: Send {
    /// The batch's partition, with the leader epoch in which this node took over the leadership from another node.
    fn partition(&self) -> (TopicIdPartition, LeaderEpoch);
    /// The bytes for the log: first the batch, then its reference.
    fn records(&mut self) -> &mut Bytes;
    /// Tells the producer to try again.
    fn refuse(self: Box<Self>);
    /// Hands the batch's reference to the partition's log. Returns `None` if the partition refuses
    /// it.
    fn append(self: Box<Self>) -> Option<IsLanding>;
}

/// A batch that waits for its upload.
struct Waiting {
    header: BatchHeader,
    batch: Box<dyn PendingBatch>,
}

/// The batches of one object.
#[derive(Default)]
struct ObjectBatches {
    batches: Vec<Waiting>,
    /// The memory that the batches take.
    cost: usize,
}

/// All batches between their arrival and their logs.
#[derive(Default)]
pub(super) struct Collected {
    /// The object that is being filled with new batches.
    open: ObjectBatches,
    /// The number of the open object.
    number: u64,
    /// The objects whose uploads have ended, and whether the store has them.
    ended: BTreeMap<u64, (ObjectBatches, bool)>,
    /// The number of the next object whose batches go to their logs.
    next_out: u64,
    /// For each reference that its log has neither written nor refused yet, the number of its object.
    landing: Vec<(u64, IsLanding)>,
    /// The memory of all batches that have not gone to their logs yet.
    cost: usize,
    gaps: Gaps,
    /// When and why the last upload has failed, if it has. Only the first of consecutive failures is logged.
    failure: Option<(Instant, String)>,
}

impl Collected {
    pub(super) const fn bytes(&self) -> usize {
        self.cost
    }

    /// Takes the open object, with its number, and opens the next.
    fn close(&mut self) -> (u64, ObjectBatches) {
        self.number += 1;
        (self.number - 1, std::mem::take(&mut self.open))
    }

    fn forget_landed(&mut self) {
        self.landing.retain_mut(|(_, is_landing)| is_landing());
    }

    /// Handles the result of an upload, and hands over the batches of all objects that are next in order.
    fn end(&mut self, number: u64, contents: ObjectBatches, is_stored: bool) {
        self.forget_landed();
        self.ended.insert(number, (contents, is_stored));
        while let Some((contents, is_stored)) = self.ended.remove(&self.next_out) {
            for waiting in contents.batches {
                self.hand_over(waiting, is_stored);
            }
            self.cost -= contents.cost;
            self.next_out += 1;
        }
    }

    /// Passes the reference of a batch to its partition. Refuses the batch instead if its upload
    /// has failed, or if an earlier batch of its producer was lost.
    fn hand_over(&mut self, Waiting { header, batch }: Waiting, is_stored: bool) {
        let partition = batch.partition();
        let now = Instant::now();
        if !is_stored || !self.gaps.admit(partition, &header, now) {
            self.gaps.lose(partition, &header, now);
            return batch.refuse();
        }
        match batch.append() {
            Some(is_landing) => self.landing.push((self.next_out, is_landing)),
            None => self.gaps.lose(partition, &header, now),
        }
    }
}

impl Diskless {
    /// Puts a batch with this header into the open object. The partition's log gets the reference
    /// after the upload.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT` while the buffer is full, after which clients try again; `POLICY_VIOLATION` if the
    /// records would be in the bucket unencrypted.
    pub(crate) fn collect(
        self: &Arc<Self>,
        header: BatchHeader,
        mut batch: Box<dyn PendingBatch>,
    ) -> Result<(), ErrorCode> {
        // The store is configured to hold only encrypted records, and these objects are never
        // encrypted.
        if self.storage.is_encrypted() {
            return Err(ErrorCode::PolicyViolation);
        }

        // The "cost" is the memory that a batch takes in the buffer until it is handed over.
        let cost = batch.records().len() + BATCH_COST;
        let mut state = self.collected.lock();
        // An empty buffer takes any batch. Otherwise a batch larger than the buffer would never
        // pass.
        if state.cost > 0 && state.cost + cost > self.limits.buffer_bytes {
            // Remember the refusal, so that the producer's later batches do not overtake this one.
            state.gaps.lose(batch.partition(), &header, Instant::now());
            count(&self.counts.refused, 1);
            return Err(ErrorCode::RequestTimedOut);
        }

        state.cost += cost;
        state.open.cost += cost;
        state.open.batches.push(Waiting { header, batch });

        // Upload the object once it is full. So that a partly filled object does not wait for ever,
        // its first batch starts a timer (`linger`), which closes and uploads it.
        if state.open.cost >= self.limits.object_bytes {
            let (number, contents) = state.close();
            drop(state);
            self.storage.spawn(self.clone().upload(number, contents));
        } else if state.open.batches.len() == 1 {
            let number = state.number;
            drop(state);
            self.storage.spawn(self.clone().linger(number));
        }
        Ok(())
    }

    /// The first object of this broker run whose references may still be appended to a leader's log.
    pub fn first_unsettled(&self) -> ObjectId {
        let mut state = self.collected.lock();
        state.forget_landed();
        self.own_object(state.landing.first().map_or(state.next_out, |(number, _)| *number))
    }

    /// A description of the problem, if the last upload failed recently.
    pub(crate) fn problem(&self) -> Option<String> {
        let state = self.collected.lock();
        let (_, why) =
            state.failure.as_ref().filter(|(failed_at, _)| failed_at.elapsed() < PROBLEM_LASTS)?;
        Some(format!("diskless topics cannot accept records: {}", why.replace('\n', " ")))
    }

    /// Uploads the object `number` after `diskless.linger.ms`, unless it has filled up before.
    async fn linger(self: Arc<Self>, number: u64) {
        sleep(self.limits.linger).await;
        let closed = {
            let mut state = self.collected.lock();
            if state.number == number { Some(state.close()) } else { None }
        };
        if let Some((number, load)) = closed {
            self.upload(number, load).await;
        }
    }

    /// Uploads one object, and then lets its batches go on to their logs, or refuses them.
    async fn upload(self: Arc<Self>, number: u64, mut contents: ObjectBatches) {
        let object = self.own_object(number);
        let begun = Instant::now();
        let bytes = pack(object, &mut contents.batches);
        let path = self.object_path(object);
        let putting = self.storage.put_shared(&path, bytes.clone());
        let failure = match timeout(self.limits.upload, putting).await {
            Ok(put) => put.err().map(|error| error.to_string()),
            Err(_) => {
                Some(format!("{path}: the upload did not finish within {:?}", self.limits.upload))
            }
        };

        if failure.is_none() {
            count(&self.counts.uploads, 1);
            count(&self.counts.upload_bytes, bytes.len());
            count(&self.counts.upload_ms, begun.elapsed().as_millis() as usize);
            self.cache.lock().add_written(object, bytes, Instant::now());
        } else {
            count(&self.counts.upload_errors, 1);
        }

        // A deliberate bug, which the simulator must find: a failed upload counts as stored.
        let is_stored = failure.is_none() || faults::is_planted("reference-without-object");
        let mut state = self.collected.lock();
        let noted_failure = failure.clone().map(|why| (Instant::now(), why));
        let was_failing = std::mem::replace(&mut state.failure, noted_failure).is_some();
        // Hands the batches to their partitions, as soon as all earlier uploads have ended too.
        state.end(number, contents, is_stored);
        drop(state);

        // Only the first of consecutive failures is logged.
        if let Some(why) = failure
            && !was_failing
        {
            tracing::warn!(
                why,
                "diskless topics cannot accept records: writing a shared object failed"
            );
        }
    }
}

/// Builds an object from the batches, grouped by partition in order, and replaces each batch by its reference.
///
/// Sizes fit 32 bits: an object has less than `diskless.object.bytes` and one batch.
fn pack(object: ObjectId, batches: &mut [Waiting]) -> Bytes {
    batches.sort_by_key(|waiting| waiting.batch.partition().0);
    let object_size: usize = batches.iter_mut().map(|waiting| waiting.batch.records().len()).sum();
    let mut bytes = Vec::with_capacity(object_size);
    for Waiting { header, batch } in batches {
        let records = batch.records();
        let real = BatchHeader::parse(records).ok().flatten().unwrap_or(*header);
        let reference = Reference {
            object,
            object_size: object_size as u32,
            position: bytes.len() as u32,
            size: records.len() as u32,
            crc: real.crc,
        };
        bytes.extend_from_slice(records);
        *records = reference.to_batch(&real);
    }
    bytes.into()
}
