//! Finds disks that do not respond, and takes their replicas out of the in-sync set until they respond again.
//!
//! ```text
//!            a probe gets no answer                    it does again
//! Healthy ───────────────────────────▶ Hung ──────────────────────────────▶ Recovering ──▶ Healthy
//!                                      leaders hand over,                   replicas stay away for a time
//!                                      followers leave the in-sync sets     that doubles with each hang
//! ```
//!
//! `runtime::device` registers each call of the file system. One that waits for a second causes a probe write, which a
//! busy disk answers. Requests for a hung disk's partitions fail at once, and its followers stop fetching. If it has
//! the metadata log, the broker asks to be fenced, and `api::outdated` sends clients to other brokers.
//!
//! `machine` judges one disk, and [`actor`] all. [`super::fitness`] has their replicas hand over.

pub mod actor;
mod machine;

use super::replica::Replica;
use vltava_runtime::device::Health;

impl Replica {
    /// Whether a follower must not fetch because of its disk: its leader would take it back into the in-sync set. A
    /// follower that producers wait for does not wait out the recovery period.
    pub(crate) fn stays_away(&self) -> bool {
        match self.device().health() {
            Health::Healthy => false,
            Health::Hung => true,
            Health::Recovering => !self.may_be_elected() && self.redundancy().may_repair,
        }
    }
}
