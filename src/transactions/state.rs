//! The state of one transactional id: its producer, and its latest transaction. Pure values.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use vltava_protocol::types::{Millis, PartitionId};

/// No producer id: Kafka's −1.
pub const NO_PRODUCER_ID: i64 = -1;
/// No epoch: Kafka's −1.
pub const NO_PRODUCER_EPOCH: i16 = -1;

/// The state of a transaction, with Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// The producer has its id, and no transaction yet.
    Empty = 0,
    /// The transaction is open.
    Ongoing = 1,
    /// The transaction will commit.
    PrepareCommit = 2,
    /// The transaction will abort.
    PrepareAbort = 3,
    /// Every partition has its commit marker.
    CompleteCommit = 4,
    /// Every partition has its abort marker.
    CompleteAbort = 5,
}

/// States that Kafka knows and this coordinator never enters. Clients may filter by them.
const UNUSED_STATE_NAMES: [&str; 2] = ["Dead", "PrepareEpochFence"];

impl Status {
    /// Every state.
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    /// The state with this number in Kafka.
    pub(crate) fn from_id(id: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.id() == id)
    }

    /// Kafka's number for this state.
    pub(crate) const fn id(self) -> i8 {
        self as i8
    }

    /// Kafka's name for this state.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Whether Kafka has a state of this name.
    pub(crate) fn is_name(name: &str) -> bool {
        UNUSED_STATE_NAMES.contains(&name) || Self::ALL.iter().any(|status| status.name() == name)
    }

    /// Whether the transaction is ending: the decision is written, and markers are missing.
    pub(crate) const fn is_preparing(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    /// Whether an unused id in this state may be removed.
    pub(crate) const fn may_expire(self) -> bool {
        matches!(self, Self::Empty | Self::CompleteCommit | Self::CompleteAbort)
    }
}

/// The partitions of a transaction, by topic.
pub type Partitions = BTreeMap<Arc<str>, BTreeSet<PartitionId>>;

/// The state of one transactional id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transaction {
    pub producer_id: i64,
    /// The producer id before the latest change; the same if only the epoch has risen.
    pub previous_producer_id: i64,
    /// The producer id that takes over when all markers are written; −1 if it stays.
    pub next_producer_id: i64,
    /// The producer's epoch. While a transaction of version 2 is ending, the epoch of its markers.
    pub producer_epoch: i16,
    /// The epoch before the latest bump, if a repeated request may still name it. Not stored in the log.
    pub last_producer_epoch: i16,
    /// The time limit of a transaction; `i32::MAX` for none (KIP-939).
    pub timeout_ms: i32,
    /// The state of the transaction.
    pub status: Status,
    pub partitions: Partitions,
    /// The start of the transaction; −1 before the first.
    pub started_ms: Millis,
    /// The time of the latest change.
    pub updated_ms: Millis,
    /// The client's transaction version at the latest change. Version 2 raises the epoch at each end.
    pub client_version: i16,
}

impl Transaction {
    /// The state of a new producer id.
    pub(crate) fn new(producer_id: i64, timeout_ms: i32, now: Millis) -> Self {
        Self {
            producer_id,
            previous_producer_id: NO_PRODUCER_ID,
            next_producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            last_producer_epoch: NO_PRODUCER_EPOCH,
            timeout_ms,
            status: Status::Empty,
            partitions: Partitions::new(),
            started_ms: -1,
            updated_ms: now,
            client_version: 0,
        }
    }

    /// Whether the epoch cannot rise any more: the highest one is reserved for fencing.
    pub(crate) const fn is_epoch_exhausted(&self) -> bool {
        is_epoch_exhausted(self.producer_epoch)
    }

    /// Whether an external coordinator ends the transaction, without a time limit.
    pub(crate) const fn is_two_phase(&self) -> bool {
        self.timeout_ms == i32::MAX
    }

    /// A copy of this state with a new status and update time. Every state change is built from it.
    pub(super) fn next(&self, status: Status, now: Millis) -> Self {
        Self { previous_producer_id: self.producer_id, status, updated_ms: now, ..self.clone() }
    }

    pub(super) fn contains(&self, topic: &str, partition: PartitionId) -> bool {
        self.partitions.get(topic).is_some_and(|held| held.contains(&partition))
    }
}

/// Whether an id may change from one state to the other: see the diagram in `lib.rs`. The end of a transaction without
/// partitions is one step.
pub(super) const fn may_change_to(from: Status, to: Status) -> bool {
    match (from, to) {
        (Status::PrepareCommit, to) => matches!(to, Status::CompleteCommit),
        (Status::PrepareAbort, to) => matches!(to, Status::CompleteAbort),
        (Status::Ongoing, to) => !matches!(to, Status::Empty),
        (_, Status::PrepareCommit | Status::CompleteCommit) => false,
        _ => true,
    }
}

/// Whether a producer with this epoch needs another id.
pub(crate) const fn is_epoch_exhausted(epoch: i16) -> bool {
    epoch >= i16::MAX - 1
}
