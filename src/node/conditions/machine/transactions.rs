//! Decides whether an open transaction hangs.
//!
//! A log knows only the timestamp of a transaction's last record, and a producer may write records
//! that are old already. So a transaction hangs only if this node has also watched it stay open.

use std::collections::BTreeMap;

use vltava_protocol::types::{Millis, Offset, TopicPartition};

/// An open transaction: its partition, and its first offset there.
pub(crate) type OpenTransaction = (TopicPartition, Offset);

/// The open transactions with old timestamps, and when each was first seen.
#[derive(Default)]
pub(crate) struct Suspects(BTreeMap<OpenTransaction, Millis>);

impl Suspects {
    /// Takes all transactions that are open at the time `now` and seem too old by their timestamps.
    /// Returns the partition of the one that has been watched longest, if that is longer than any
    /// transaction may last, which is `timeout_max_ms`.
    pub(crate) fn step(
        &mut self,
        old: Vec<OpenTransaction>,
        timeout_max_ms: Millis,
        now: Millis,
    ) -> Option<&TopicPartition> {
        let earlier = std::mem::take(&mut self.0);
        for transaction in old {
            let since = earlier.get(&transaction).copied().unwrap_or(now);
            self.0.insert(transaction, since);
        }

        let ((partition, _), since) = self.0.iter().min_by_key(|(_, since)| **since)?;
        (now - since > timeout_max_ms).then_some(partition)
    }
}
