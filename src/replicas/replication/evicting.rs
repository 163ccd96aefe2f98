//! Evicts a follower's older records from the page cache, outside the partition's actor. No append waits for it.

use tokio::sync::Semaphore;

use crate::partition::replica::Replica;
use vltava_config::Config;
use vltava_log::Log;

/// Limits the concurrent evictions. One that gets no permit is skipped: the next one of its log covers its bytes.
static RUNNING: Semaphore = Semaphore::const_new(16);

/// How many of the newest bytes stay in the page cache, for all followers together; none if all stay, as they do when
/// consumers read from followers.
pub(super) fn kept_bytes(config: &Config) -> Option<u64> {
    if config.has_rack_aware_selector() {
        return None;
    }
    u64::try_from(config.replica_page_cache_bytes()).ok()
}

/// Starts the eviction that is due after an append of `appended` bytes, if any.
pub(super) fn after_append(replica: &Replica, log: &mut Log, appended: usize, kept_bytes: u64) {
    let Some(eviction) = log.eviction(appended as u64, kept_bytes) else { return };
    let Ok(permit) = RUNNING.try_acquire() else { return };
    let device = replica.device().clone();
    tokio::spawn(async move {
        // A disk that is stuck must not keep the permit.
        let _ = device.run(move || eviction.run()).await;
        drop(permit);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_that_serve_consumers_keep_everything() {
        let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        assert_eq!(kept_bytes(&Config::combined([])), Some(64 << 20));
        assert_eq!(kept_bytes(&Config::combined([("replica.selector.class", selector)])), None);
        assert_eq!(kept_bytes(&Config::combined([("replica.page.cache.bytes", "-1")])), None);
    }
}
