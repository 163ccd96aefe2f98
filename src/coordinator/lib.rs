//! The interface of a coordinator's state machine, which is pure: it decides on requests and applies the records of its
//! decisions.
//!
//! A shard is one partition of an internal topic and one [`Machine`]. The shard's actor passes requests, timers and new
//! metadata to the machine. It appends the records of each [`Decision`] to the partition as one batch, applies them,
//! and holds the replies back until the high watermark has passed the records. Loading replays the partition and
//! applies the same records, so there is one way to build the state.
//!
//! A machine never reads a clock, never waits, and never touches a file or a socket.
//!
//! The actor guarantees that requests come one at a time, that the records of a decision are applied before the next
//! request, and that time goes back no further than clocks do. The machine must guarantee that the same records,
//! applied in the same order to a fresh machine, build the same state.

pub mod testing;

use std::sync::Arc;

use bytes::Bytes;

use vltava_log::producers::VerificationGuard;
use vltava_metadata::Image;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{Millis, Offset};
use vltava_protocol::wire::compression::Codec;
use vltava_protocol::wire::records::BatchBuilder;

/// Identifies a request whose reply is still due.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A record of the partition: the bytes of its key and value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredRecord {
    /// The key, preceded by its type.
    pub key: Bytes,
    /// The value, preceded by its version; none for a tombstone.
    pub value: Option<Bytes>,
}

impl StoredRecord {
    /// An upper bound of the record's size in a batch, before compression.
    pub fn bytes(&self) -> usize {
        const OVERHEAD_BYTES: usize = 32;
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + OVERHEAD_BYTES
    }
}

/// Builds the batch of a decision's records, compressed with `codec` unless it is too small to
/// gain.
pub fn batch<'a>(
    records: impl Iterator<Item = &'a StoredRecord> + Clone,
    codec: Codec,
    now: Millis,
) -> Bytes {
    const COMPRESSED_FROM: usize = 1 << 10;
    let is_large = records.clone().map(StoredRecord::bytes).sum::<usize>() >= COMPRESSED_FROM;

    let mut batch = BatchBuilder::new().compression(if is_large { codec } else { Codec::None });
    for record in records {
        batch.append(now, Some(&record.key), record.value.as_deref());
    }
    batch.build()
}

/// The result of a machine's decision: records to append, replies to send, timers to set.
#[derive(Debug)]
pub struct Decision<M: Machine> {
    /// The records. They form one batch, so that a crash loses all of them or none.
    pub records: Vec<StoredRecord>,
    /// Sent once these records, and all before them, are committed. A decision may reply to other requests than the
    /// current one: when the last member joins, all waiting members get their replies.
    pub replies: Vec<(Ticket, M::Reply)>,
    /// Timers to set. A later time replaces an earlier one for the same key; none cancels the timer.
    pub timers: Vec<(M::Timer, Option<Millis>)>,
    /// The transaction of the records. The partition may refuse them: they are applied only after it has accepted them,
    /// and [`Machine::append_refused`] changes the replies otherwise.
    pub transaction: Option<Transaction>,
    /// The partition may delete the records before this offset, which the machine does not need, once all records
    /// written before this decision are committed.
    pub redundant_before: Option<Offset>,
}

/// The producer transaction that a decision's records belong to.
#[derive(Clone, Copy, Debug)]
pub struct Transaction {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The verification guard that allows these records to begin the transaction.
    pub verification_guard: VerificationGuard,
}

impl<M: Machine> Default for Decision<M> {
    fn default() -> Self {
        Self {
            records: Vec::new(),
            replies: Vec::new(),
            timers: Vec::new(),
            transaction: None,
            redundant_before: None,
        }
    }
}

impl<M: Machine> Decision<M> {
    /// A decision that replies to one request and writes nothing.
    pub fn reply(ticket: Ticket, reply: M::Reply) -> Self {
        Self { replies: vec![(ticket, reply)], ..Self::default() }
    }
}

/// Makes an empty machine for the current metadata.
pub type MakeMachine<M> = Arc<dyn Fn(&Arc<Image>) -> M + Send + Sync>;

/// Returns a machine's settings from the node's current configuration. Machines call it for each new image, and so
/// learn of changes.
pub type SettingsNow<S> = Arc<dyn Fn() -> S + Send + Sync>;

/// The state of one coordinator for one partition of its topic.
pub trait Machine: Sized + Unpin + 'static {
    /// The type of the requests.
    type Request: Send + Unpin + 'static;
    /// The type of the replies.
    type Reply: Send + Unpin + 'static;
    /// Identifies a timer.
    type Timer: Ord + Clone + Send + Unpin + 'static;

    /// Whether the request leads to a record. Such requests are refused while too few replicas are in sync.
    fn writes(request: &Self::Request) -> bool {
        let _ = request;
        false
    }

    /// Whether the request only reads statistics. Its reply waits for no record, so monitoring works while nothing is
    /// committed.
    fn surveys(request: &Self::Request) -> bool {
        let _ = request;
        false
    }

    /// Whether the timer deletes state by its age. It waits while deletions are paused, and gets a time that other
    /// nodes confirm.
    fn expires(timer: &Self::Timer) -> bool {
        let _ = timer;
        false
    }

    /// The codec for the batches of its decisions, outside of transactions.
    fn codec(&self) -> Codec {
        Codec::None
    }

    /// Decides on a request. State that is written in records changes only in [`Machine::apply`], which the caller runs
    /// for each record of the decision before anything else. State that is never written may change here.
    fn decide(&mut self, ticket: Ticket, request: Self::Request, now: Millis) -> Decision<Self>;

    /// Handles a timer that is due.
    fn fire(&mut self, timer: Self::Timer, now: Millis) -> Decision<Self>;

    /// Applies one record, either new from a decision or replayed while loading. `timestamp` is the record's, in
    /// milliseconds.
    fn apply(&mut self, offset: Offset, timestamp: Millis, record: &StoredRecord);

    /// Stores one record of a transaction, which takes effect only at [`Machine::end_transaction`]. Machines without
    /// transactions need not implement this.
    fn apply_transactional(
        &mut self,
        offset: Offset,
        timestamp: Millis,
        producer_id: i64,
        record: &StoredRecord,
    ) {
        let _ = producer_id;
        self.apply(offset, timestamp, record);
    }

    /// Ends a producer's transaction: its records take effect, or are dropped.
    fn end_transaction(&mut self, producer_id: i64, is_committed: bool) {
        let _ = (producer_id, is_committed);
    }

    /// Changes `reply` because the partition has refused the records of a transaction.
    fn append_refused(reply: &mut Self::Reply, code: ErrorCode) {
        let _ = (reply, code);
    }

    /// Called once, when all records are replayed and before the first request. Timers may be set. `since` is the
    /// metadata at the time when the shard last received an image; later changes did not reach it while it was idle.
    fn loaded(&mut self, since: &Image, now: Millis) -> Decision<Self>;

    /// Called when the cluster's metadata has changed.
    fn image_changed(&mut self, image: &Arc<Image>, now: Millis) -> Decision<Self>;

    /// The reply to a request that the shard cannot handle because it is loading, gone, or failed to append.
    fn refused(request: &Self::Request, code: ErrorCode) -> Self::Reply;
}
