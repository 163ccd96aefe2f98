//! Deletes records that a shard's machine no longer needs, for topics that are not compacted.

use super::actor::Shard;
use vltava_coordinator::Machine;
use vltava_protocol::types::Offset;

impl<M: Machine> Shard<M> {
    /// Moves the start of the partition to `offset`. If it fails, the machine's next attempt does it too.
    ///
    /// The records that take the place of the deleted ones must be committed: the next leader may not have others.
    pub(super) fn prune(&self, offset: Offset) {
        let (replica, metrics) = (self.spec.replica.clone(), self.spec.metrics.clone());
        actix_rt::spawn(async move {
            let deleted = replica.with_log(move |log| log.delete_records(offset)).await;
            match deleted.and_then(|deleted| deleted.map_err(|error| error.code())) {
                Ok(start) => metrics.pruned(&replica.name, start),
                Err(code) => {
                    tracing::warn!(partition = %replica.name, %code, "redundant records stay for now");
                }
            }
        });
    }
}
