//! Holds appends back while their transaction is verified with its coordinator (KIP-890). The first append of a
//! transaction starts the verification, and later ones of the same producer queue behind it, in order. The actor sends
//! the request.
//!
//! ```text
//!           coordinator is asked          it agrees                    the group is written
//! append ─────────────────────▶ waiting ───────────▶ agreed, tried ───────────────────────▶ the log knows
//!                                  │ it refuses, or the log refuses
//!                                  ╰──▶ answered with that error
//! ```
//!
//! The appends are grouped by producer *and* epoch: those of a fenced producer and those of its successor do not wait
//! for each other.

use std::collections::BTreeMap;

use crate::partition::append::{Append, Verify};
use vltava_log::Log;
use vltava_log::producers::{Guard, VerificationGuard};
use vltava_protocol::error::ApiError;
use vltava_protocol::types::{LeaderEpoch, Millis};

/// A producer id and epoch.
pub(in crate::partition) type Key = (i64, i16);

/// A verification request for a coordinator, with its guard.
pub(in crate::partition) struct VerificationRequest {
    pub(in crate::partition) key: Key,
    pub(in crate::partition) guard: Guard,
    /// The epoch of the coordinator that has ended the producer's last transaction here.
    pub(in crate::partition) ended_by: LeaderEpoch,
    pub(in crate::partition) ask: Verify,
}

/// The decision about a new append.
pub(in crate::partition) enum Admission {
    /// The append may be written now.
    Now(Append),
    /// The append waits, for a pending verification or for this new one.
    Waits(Option<VerificationRequest>),
}

/// The appends that are held back.
#[derive(Default)]
pub(in crate::partition) struct Verifying {
    /// The waiting appends, in order. The first one of each producer has started the verification.
    waiting: BTreeMap<Key, Vec<Append>>,
    /// The transactions that the coordinator has verified, for the group of appends that is being collected.
    agreed: Vec<(Key, Guard)>,
}

impl Verifying {
    pub(in crate::partition) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Decides whether an append is written now, or waits until the coordinator has verified its
    /// transaction. An append that the log rejects gets its error here, and is reported as
    /// `Waits(None)`, since the caller has nothing more to do with it.
    pub(in crate::partition) fn admit(
        &mut self,
        mut append: Append,
        log: &mut Log,
        now: Millis,
    ) -> Admission {
        let Some(transaction) = append.transaction.take() else { return Admission::Now(append) };
        let beginning = transaction.beginning;
        let key = (beginning.producer_id, beginning.producer_epoch);

        // Keep the producer's order: queue behind its append that is being verified.
        if let Some(waiting) = self.waiting.get_mut(&key) {
            waiting.push(append);
            return Admission::Waits(None);
        }
        // The coordinator has just confirmed the transaction, but none of its records is written
        // yet. The guard is the token that the log issued for this verification, and asks for now.
        if let Some((_, guard)) = self.agreed.iter().find(|(agreed, _)| *agreed == key) {
            append.verification_guard = with_guard(append.verification_guard, *guard);
            return Admission::Now(append);
        }

        match log.verify(&beginning, now) {
            // The log needs no verification, as when the transaction is open here already.
            Ok(None) => Admission::Now(append),
            Ok(Some(guard)) => {
                // The epoch of the coordinator that wrote the producer's last marker in this log.
                let ended_by = log.producers().ended_by(beginning.producer_id);
                self.waiting.insert(key, vec![append]);
                Admission::Waits(Some(VerificationRequest {
                    key,
                    guard,
                    ended_by,
                    ask: transaction.verify,
                }))
            }
            Err(error) => {
                append.refuse(error);
                Admission::Waits(None)
            }
        }
    }

    /// Takes the coordinator's answer. Gives the appends that may be written now, or answers them with the error.
    pub(in crate::partition) fn answered(
        &mut self,
        key: Key,
        guard: Guard,
        answer: &Result<(), ApiError>,
    ) -> Vec<Append> {
        let mut waiting = self.waiting.remove(&key).unwrap_or_default();
        match answer {
            Ok(()) => {
                self.agreed.push((key, guard));
                for append in &mut waiting {
                    append.verification_guard = with_guard(append.verification_guard, guard);
                }
                waiting
            }
            Err(error) => {
                for append in waiting {
                    append.refuse(error.clone());
                }
                Vec::new()
            }
        }
    }

    /// Forgets the verified transactions when a group of appends is written: from then on the log tracks them.
    pub(in crate::partition) fn forget_verified(&mut self) {
        self.agreed.clear();
    }
}

fn with_guard(verification_guard: VerificationGuard, guard: Guard) -> VerificationGuard {
    match verification_guard {
        VerificationGuard::Waived => VerificationGuard::Waived,
        _ => VerificationGuard::Guard(guard),
    }
}
