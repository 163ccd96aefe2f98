//! Checks that the transaction coordinator knows a transaction before it begins in this partition (KIP-890). Pure.
//!
//! The coordinator is asked before the first batch of a transaction is appended. The caller gets a guard, and passes it
//! on with the batch. The guard becomes invalid as soon as any record of the transaction is in the log, including its
//! marker. So a late answer for a transaction that has ended allows nothing.
//!
//! ```text
//! first batch ──▶ ask: Guard(7) ──▶ coordinator agrees ──▶ append with Guard(7) ──▶ Guard(7) is void
//!                                    ╰── a marker comes first: Guard(7) is void, the append is refused
//! ```
//!
//! This corresponds to Kafka's `VerificationGuard` and `VerificationStateEntry`.

use std::collections::HashMap;

use vltava_protocol::types::Millis;
use vltava_protocol::wire::records::BatchHeader;

/// Identifies one verification request to the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Guard(u64);

/// The verification that allows a batch to begin a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum VerificationGuard {
    /// No guard: the batch may only continue a transaction.
    #[default]
    None,
    /// The coordinator has confirmed the verification with this guard.
    Guard(Guard),
    /// No verification is needed (`transaction.partition.verification.enable` is off, or the batch is known to be
    /// correct).
    Waived,
}

/// A batch that may begin a transaction.
#[derive(Clone, Copy, Debug)]
pub struct Beginning {
    pub producer_id: i64,
    pub producer_epoch: i16,
    /// The sequence number of the batch's first record; −1 for a coordinator's batch, which has none.
    pub base_sequence: i32,
    /// Whether the producer's epoch is above that of its last transaction (transaction version 2).
    pub supports_epoch_bump: bool,
}

/// A verification that is pending, or was confirmed and not used yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Verification {
    /// The guard that the batch needs.
    guard: Guard,
    /// The producer's epoch in the last verification request.
    epoch: i16,
    /// The lowest sequence number seen. That batch must be appended first, or it would be refused later.
    lowest_sequence: i32,
    supports_epoch_bump: bool,
    /// The time of the first verification request.
    since: Millis,
}

impl Verification {
    /// Whether a batch with `sequence` may be appended. `is_new` says that no batch of the producer is known.
    pub(super) const fn admits(&self, sequence: i32, is_new: bool) -> bool {
        // In a new epoch the sequence numbers begin at 0.
        let skips_first_batch = self.supports_epoch_bump && is_new && sequence != 0;
        !skips_first_batch && sequence <= self.lowest_sequence
    }
}

/// The transaction verifications of a partition, by producer.
#[derive(Debug, Default)]
pub struct Verifications {
    open: HashMap<i64, Verification>,
    /// The number of verifications so far. It makes the guards of one log unique.
    asked: u64,
}

impl Verifications {
    /// Starts the verification of a producer's next transaction, or reuses a pending one.
    pub(super) fn ask(&mut self, beginning: &Beginning, now: Millis) -> Guard {
        let epoch = beginning.producer_epoch;
        let sequence = beginning.base_sequence;
        let asked = &mut self.asked;
        let entry = self.open.entry(beginning.producer_id).or_insert_with(|| {
            *asked += 1;
            Verification {
                guard: Guard(*asked),
                epoch,
                lowest_sequence: sequence,
                supports_epoch_bump: beginning.supports_epoch_bump,
                since: now,
            }
        });
        if epoch > entry.epoch || (epoch == entry.epoch && sequence < entry.lowest_sequence) {
            entry.epoch = epoch;
            entry.lowest_sequence = sequence;
        }
        entry.guard
    }

    /// The verification of a producer's next transaction.
    pub(super) fn get(&self, producer_id: i64) -> Option<&Verification> {
        self.open.get(&producer_id)
    }

    /// Whether `verification_guard` allows the producer to begin a transaction.
    pub(super) fn accept(&self, producer_id: i64, verification_guard: VerificationGuard) -> bool {
        match verification_guard {
            VerificationGuard::None => false,
            VerificationGuard::Waived => true,
            VerificationGuard::Guard(guard) => {
                self.open.get(&producer_id).is_some_and(|open| open.guard == guard)
            }
        }
    }

    /// Ends a producer's verification when a transactional batch is staged. A marker leaves the verification of the
    /// producer's next transaction valid, if the epoch tells the two transactions apart.
    pub(super) fn settle(&mut self, header: &BatchHeader) {
        let Some(open) = self.open.get(&header.producer_id) else { return };
        let is_for_next_transaction =
            open.supports_epoch_bump && header.is_control() && header.producer_epoch == open.epoch;
        if !is_for_next_transaction {
            self.open.remove(&header.producer_id);
        }
    }

    /// Whether no verification was ever started. Then no guard exists that a restarted counter could repeat.
    pub(super) const fn is_unused(&self) -> bool {
        self.asked == 0
    }

    /// Removes old verifications that no batch has used.
    pub(super) fn expire(&mut self, now: Millis, expiration_ms: Millis) {
        self.open.retain(|_, open| now.saturating_sub(open.since) < expiration_ms);
    }
}
