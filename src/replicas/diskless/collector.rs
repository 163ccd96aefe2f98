//! Collects the batches of all partitions into objects, uploads these side by side, and appends the references.
//!
//! ```text
//! open ── time or size ──▶ uploading ──▶ waits for the earlier objects ──▶ landing ──▶ settled
//! ```
//!
//! A batch takes its place in an object while its request is started, and objects hand their batches to the partitions
//! strictly by their numbers. So the order of each partition is that of arrival.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::{Instant, sleep, timeout};

use super::gaps::Gaps;
use super::{Diskless, count};
use crate::error::ErrorCode;
use crate::faults;
use crate::log::reference::{ObjectId, Reference};
use crate::partition::append::{Append, Appended};
use crate::partition::replica::Replica;
use crate::wire::records::BatchHeader;

/// The memory of a waiting batch besides its records, roughly.
const BATCH_COST: usize = 512;

/// A batch on its way.
struct Waiting {
    replica: Arc<Replica>,
    header: BatchHeader,
    append: Append,
}

/// The batches of one object.
#[derive(Default)]
struct Load {
    batches: Vec<Waiting>,
    /// Their memory.
    cost: usize,
}

/// The state of the collector.
#[derive(Default)]
pub(super) struct Collected {
    /// The object that takes new batches, and its number.
    open: Load,
    number: u64,
    /// The objects whose uploads have ended, and whether the store has them.
    ended: BTreeMap<u64, (Load, bool)>,
    /// The number of the next object to hand its batches over.
    next_out: u64,
    /// For each reference that its log has neither written nor refused yet, the number of its object.
    landing: Vec<(u64, oneshot::Receiver<Appended>)>,
    /// The memory of all batches that are not handed over.
    cost: usize,
    gaps: Gaps,
    /// Whether the last upload has failed. Only the first of a row is logged.
    is_failing: bool,
}

impl Collected {
    pub(super) const fn bytes(&self) -> usize {
        self.cost
    }

    fn close(&mut self) -> (u64, Load) {
        self.number += 1;
        (self.number - 1, std::mem::take(&mut self.open))
    }

    fn forget_landed(&mut self) {
        self.landing
            .retain_mut(|(_, written)| matches!(written.try_recv(), Err(TryRecvError::Empty)));
    }

    /// Takes the end of an upload, and hands over the batches of all objects whose turn has come.
    fn end(&mut self, number: u64, load: Load, is_stored: bool) {
        self.forget_landed();
        self.ended.insert(number, (load, is_stored));
        while let Some((load, is_stored)) = self.ended.remove(&self.next_out) {
            for waiting in load.batches {
                self.hand_over(waiting, is_stored);
            }
            self.cost -= load.cost;
            self.next_out += 1;
        }
    }

    fn hand_over(&mut self, Waiting { replica, header, mut append }: Waiting, is_stored: bool) {
        let (led, now) = ((replica.id, replica.leader_epoch()), Instant::now());
        if !is_stored || !self.gaps.admit(led, &header, now) {
            self.gaps.lose(led, &header, now);
            // An error means that the caller is gone.
            drop(append.reply.send(Err(ErrorCode::KafkaStorageError.into())));
            return;
        }
        let (written, landed) = oneshot::channel();
        append.written = Some(written);
        match replica.append(append) {
            Ok(()) => self.landing.push((self.next_out, landed)),
            // The closed channel makes the producer try again.
            Err(_) => self.gaps.lose(led, &header, now),
        }
    }
}

impl Diskless {
    /// Appends one checked batch with this header, by way of a shared object. The answer comes through the channel in
    /// `append`: `KAFKA_STORAGE_ERROR` if the upload fails.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT` while the buffer is full, after which clients try again; `POLICY_VIOLATION` if the records
    /// would be in the bucket in clear.
    pub fn collect(
        self: &Arc<Self>,
        replica: &Arc<Replica>,
        header: BatchHeader,
        append: Append,
    ) -> Result<(), ErrorCode> {
        if replica.settings().log.encryption_key.is_some() || self.storage.is_encrypted() {
            return Err(ErrorCode::PolicyViolation);
        }
        let cost = append.records.len() + BATCH_COST;
        let mut state = self.collected.lock();
        if state.cost > 0 && state.cost + cost > self.limits.buffer_bytes {
            state.gaps.lose((replica.id, replica.leader_epoch()), &header, Instant::now());
            count(&self.counts.refused, 1);
            return Err(ErrorCode::RequestTimedOut);
        }
        state.cost += cost;
        state.open.cost += cost;
        state.open.batches.push(Waiting { replica: replica.clone(), header, append });
        if state.open.cost >= self.limits.object_bytes {
            let (number, load) = state.close();
            drop(state);
            self.storage.spawn(self.clone().upload(number, load));
        } else if state.open.batches.len() == 1 {
            let number = state.number;
            drop(state);
            self.storage.spawn(self.clone().linger(number));
        }
        Ok(())
    }

    /// The first object of this run of which a reference may still be appended to a leader's log.
    pub fn first_unsettled(&self) -> ObjectId {
        let mut state = self.collected.lock();
        state.forget_landed();
        self.own_object(state.landing.first().map_or(state.next_out, |(number, _)| *number))
    }

    async fn linger(self: Arc<Self>, number: u64) {
        sleep(self.limits.linger).await;
        let closed = {
            let mut state = self.collected.lock();
            (state.number == number).then(|| state.close())
        };
        if let Some((number, load)) = closed {
            self.upload(number, load).await;
        }
    }

    async fn upload(self: Arc<Self>, number: u64, mut load: Load) {
        let (object, begun) = (self.own_object(number), Instant::now());
        let (bytes, path) = (pack(object, &mut load.batches), self.path_of(object));
        let putting = self.storage.put_shared(&path, bytes.clone());
        let failure = match timeout(self.limits.upload, putting).await {
            Ok(put) => put.err().map(|error| error.to_string()),
            Err(_) => Some(format!("{path}: the upload has not ended in {:?}", self.limits.upload)),
        };
        if failure.is_none() {
            count(&self.counts.uploads, 1);
            count(&self.counts.upload_bytes, bytes.len());
            count(&self.counts.upload_ms, begun.elapsed().as_millis() as usize);
            self.cache.lock().add_written(object, bytes, Instant::now());
        } else {
            count(&self.counts.upload_errors, 1);
        }
        let is_stored = failure.is_none() || faults::is_planted("reference-without-object");
        let mut state = self.collected.lock();
        let was_failing = std::mem::replace(&mut state.is_failing, failure.is_some());
        state.end(number, load, is_stored);
        drop(state);
        if let Some(why) = failure.filter(|_| !was_failing) {
            tracing::warn!(
                why,
                "diskless topics take no records: a shared object cannot be written"
            );
        }
    }
}

/// The bytes of an object. Each batch is replaced by its reference. Those of a partition lie together, in their order.
///
/// Sizes fit 32 bits: an object has less than `diskless.object.bytes` and one batch.
fn pack(object: ObjectId, batches: &mut [Waiting]) -> Bytes {
    batches.sort_by_key(|waiting| waiting.replica.id);
    let object_size: usize = batches.iter().map(|waiting| waiting.append.records.len()).sum();
    let mut bytes = Vec::with_capacity(object_size);
    for Waiting { header, append, .. } in batches {
        let real = BatchHeader::parse(&append.records).ok().flatten().unwrap_or(*header);
        let reference = Reference {
            object,
            object_size: object_size as u32,
            position: bytes.len() as u32,
            size: append.records.len() as u32,
            crc: real.crc,
        };
        bytes.extend_from_slice(&append.records);
        append.records = reference.to_batch(&real);
    }
    bytes.into()
}
