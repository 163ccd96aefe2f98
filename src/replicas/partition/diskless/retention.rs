//! What retention needs and causes in a diskless topic, whose log has only references to batches.

use crate::partition::future_log::FutureLog;
use crate::partition::replica::Replica;
use vltava_log::Log;
use vltava_protocol::error::ErrorCode;
use vltava_runtime::blocking::spawn_blocking;

impl Replica {
    /// Computes the real sizes of a diskless log's segments, if retention needs them. After a restart this reads all
    /// segments, which must not block the partition's thread.
    pub(in crate::partition) async fn measure_references(&self) -> Result<(), ErrorCode> {
        let settings = self.settings().log.clone();
        let has_size_limit = settings.retention_bytes >= 0
            || settings.tier.is_some_and(|tier| tier.local_retention_bytes >= 0);
        if !settings.diskless || !has_size_limit {
            return Ok(());
        }
        let segments = self.view().await?.segments();
        let measuring = spawn_blocking(move || {
            for segment in segments.iter() {
                settings.counted_size(segment);
            }
        });
        measuring.await.map_err(|_| ErrorCode::UnknownServerError)
    }
}

impl FutureLog {
    /// Whether this copy has segments that its diskless `source` has deleted. Their objects may be gone.
    pub(in crate::partition) fn has_stale_references(&self, source: &Log) -> bool {
        let first = |log: &Log| log.view().segments().first().map(|first| first.base_offset());
        source.settings().diskless && first(&self.log) < first(source)
    }
}
