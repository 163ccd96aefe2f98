//! Decides what waits for the disk while a leader is the only replica in sync, so that its power failure takes no
//! record that was acknowledged with `acks=all`. Pure.
//!
//! Consumers get such a record only after its sync, since they might otherwise commit an offset that the log then
//! loses. A later record with `acks=1` is readable at once, and with it all records before it.

use vltava_protocol::types::Offset;

/// What the writers of a log have asked for. It is kept also while other replicas are in sync: if they leave, the
/// records that they have acknowledged are synced too.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Demands {
    /// The end of the last records that need more than the leader's memory.
    pub(super) durable_end: Offset,
    /// The end of the last records with `acks=1`.
    pub(super) readable_end: Offset,
}

impl Demands {
    /// The demands of a log that ends at `end`, and whose writers are unknown.
    pub(super) const fn unknown(end: Offset) -> Self {
        Self { durable_end: end, readable_end: 0 }
    }

    /// The limits that hold until the next sync, in a log that is synced up to `synced_end`. `None` if no sync is
    /// needed.
    pub(super) fn limits(self, synced_end: Offset) -> Option<UntilSynced> {
        if synced_end >= self.durable_end {
            return None;
        }
        Some(UntilSynced {
            readable_end: synced_end.max(self.readable_end),
            acknowledged_end: synced_end,
        })
    }
}

/// How far a sole replica may go before its next sync.
#[derive(Clone, Copy, Debug)]
pub(super) struct UntilSynced {
    /// The limit of the high watermark.
    pub(super) readable_end: Offset,
    /// Appends with `acks=all` are answered below this offset.
    pub(super) acknowledged_end: Offset,
}
