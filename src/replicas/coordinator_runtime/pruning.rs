//! Deletes records that a shard's machine no longer needs, for topics that are not compacted.

use super::actor::Shard;
use vltava_coordinator::Machine;
use vltava_protocol::types::Offset;
use vltava_runtime::task;

impl<M: Machine> Shard<M> {
    /// Moves the partition's log start to `offset`. If that fails, the machine's next request to prune covers these
    /// records too.
    ///
    /// The records that supersede the deleted ones must be committed: the next leader may lack uncommitted ones.
    pub(super) fn prune(&self, offset: Offset) {
        let replica = self.spec.replica.clone();
        let metrics = self.spec.metrics.clone();
        task::spawn(async move {
            let deleted = replica.with_log(move |log| log.delete_records(offset)).await;
            match deleted.and_then(|deleted| deleted.map_err(|error| error.code())) {
                Ok(start) => metrics.pruned(&replica.name, start),
                Err(code) => {
                    tracing::warn!(partition = %replica.name, %code, "cannot delete a coordinator's redundant records; will retry later");
                }
            }
        });
    }
}
