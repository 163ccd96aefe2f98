//! An append to a partition, and its answer. Values only.
//!
//! There are no requests or connections here. Producers, coordinators that write to their own partitions, and
//! `WriteTxnMarkers` all use this type; only [`Origin`] tells them apart.

use std::fmt;
use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;
use tokio::sync::oneshot;

use vltava_log::append::Appended;
use vltava_log::producers::{Beginning, Origin, VerificationGuard};
use vltava_protocol::error::ApiError;
use vltava_protocol::types::{LeaderEpoch, NONE};

/// The replicas that must have an append before it is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    Leader,
    /// All replicas in sync, and at least `min.insync.replicas`.
    All,
    /// Like `All`, but with too few replicas in sync the append is still written, and waits until there are more.
    AllWhenEnough,
}

/// Checked batches to append.
#[derive(Debug)]
pub struct Append {
    /// Whole record batches. Their offsets and leader epochs are set when they are written.
    pub records: Bytes,
    /// The source of the batches.
    pub origin: Origin,
    /// Whether an earlier batch of the producer may have been refused, and may come again.
    pub may_overtake: bool,
    /// The leader epoch that the sender knows; −1 for none.
    pub leader_epoch: LeaderEpoch,
    /// The verification guard that allows the append to begin a transaction.
    pub verification_guard: VerificationGuard,
    /// The transaction version of a request with markers; otherwise 0.
    pub transaction_version: i16,
    /// The replicas that the answer waits for.
    pub acks: Acks,
    /// How to verify the transaction with its coordinator, if this append may begin one.
    pub transaction: Option<Box<Transactional>>,
    /// Receives the offsets of the records as soon as they are in the log. The answer may follow much later.
    pub written: Option<oneshot::Sender<Appended>>,
    /// The channel for the answer. The receiver may be dropped.
    pub reply: oneshot::Sender<AppendResult>,
}

/// The offsets of the records in the log, or the error.
pub type AppendResult = Result<Appended, ApiError>;

/// The future answer of a transaction coordinator.
pub type Verified = Pin<Box<dyn Future<Output = Result<(), ApiError>>>>;

/// Asks the coordinator whether the transaction includes this partition. The argument is the epoch of the coordinator
/// that ended the producer's last transaction here.
pub type Verify = Box<dyn FnOnce(LeaderEpoch) -> Verified + Send>;

/// A batch of a transaction.
pub struct Transactional {
    /// The transaction that the batch may begin.
    pub beginning: Beginning,
    /// Verifies the transaction with its coordinator. Only called if the batch begins the transaction.
    pub verify: Verify,
}

impl fmt::Debug for Transactional {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.beginning.fmt(f)
    }
}

impl Append {
    /// An append by a producer, which waits for all replicas in sync.
    pub fn from_client(records: Bytes, reply: oneshot::Sender<AppendResult>) -> Self {
        Self {
            records,
            origin: Origin::Client,
            may_overtake: false,
            leader_epoch: NONE,
            verification_guard: VerificationGuard::None,
            transaction_version: 0,
            acks: Acks::All,
            transaction: None,
            written: None,
            reply,
        }
    }

    /// An append by a coordinator to its own partition.
    pub(crate) fn from_coordinator(records: Bytes, reply: oneshot::Sender<AppendResult>) -> Self {
        Self { origin: Origin::Coordinator, ..Self::from_client(records, reply) }
    }

    /// Answers with an error.
    pub(super) fn refuse(self, error: impl Into<ApiError>) {
        // An error means that the caller is gone.
        let _ = self.reply.send(Err(error.into()));
    }
}
