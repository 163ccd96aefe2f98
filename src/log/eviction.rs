//! Takes older records of a log out of the page cache. It never changes a file.
//!
//! Nobody reads a follower's records, but with three replicas they fill two thirds of a broker's page cache, and push
//! out the records that consumers of its own partitions read. New pages also cost more than used ones, above all in a
//! virtual machine: see docs/reference/performance.md.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use vltava_runtime::system::{Advice, system};

use crate::Log;
use crate::segment::Segment;

/// The minimum growth of a log between two evictions, and the minimum that it keeps in the page cache.
const STEP_BYTES_MIN: u64 = 1 << 20;
/// The cap on how much all follower logs together must grow between two page cache evictions.
const STEP_BYTES_MAX: u64 = 16 << 20;

/// A leading part of a segment to evict from the page cache.
#[derive(Debug)]
pub struct Eviction {
    segment: Arc<Segment>,
    len: NonZeroU64,
}

impl Eviction {
    /// Drops the pages that are on the disk, and starts writing the others: the next eviction drops those. May wait for
    /// the disk. Errors are ignored: they cost only memory, and the next sync reports a disk error again.
    pub fn run(self) {
        let Ok(file) = self.segment.file() else { return };
        if let Some(file) = file.as_std() {
            system().advise(file, 0, Some(self.len), Advice::DontNeed);
        }
    }
}

/// The growth of one log since its last eviction.
#[derive(Debug, Default)]
pub(super) struct Growth {
    bytes: u64,
    /// The bytes that all followers of the node had appended when this count began.
    since: u64,
}

impl Growth {
    /// Counts an append of `appended` bytes. `total` is the bytes appended to all follower logs,
    /// and `keep` the bytes that all of them together may keep cached.
    ///
    /// If an eviction is due, returns how many of its newest bytes this log keeps cached: a share
    /// of `keep` proportional to its traffic.
    fn add(&mut self, appended: u64, total: u64, keep: u64) -> Option<u64> {
        if self.bytes == 0 {
            self.since = total - appended;
        }
        self.bytes += appended;

        let growth_of_all_logs = total - self.since;
        if self.bytes < STEP_BYTES_MIN || growth_of_all_logs < (keep / 4).min(STEP_BYTES_MAX) {
            return None;
        }

        let share = std::mem::take(&mut self.bytes) as f64 / growth_of_all_logs as f64;
        Some((keep as f64 * share) as u64)
    }
}

impl Log {
    /// Returns the eviction that is due after an append of `appended` bytes, if any. `keep` is the
    /// number of bytes that all follower logs together keep in the page cache.
    ///
    /// A compacted log stays cached: the cleaner reads it again, and so does a new coordinator.
    pub fn eviction(&mut self, appended: u64, keep: u64) -> Option<Eviction> {
        if self.settings.compact || appended == 0 {
            return None;
        }

        let total =
            self.place.cache.followed_bytes.fetch_add(appended, Ordering::Relaxed) + appended;
        let kept = self.growth.add(appended, total, keep)?.max(STEP_BYTES_MIN);
        let segment = &self.active.segment;
        Some(Eviction {
            segment: segment.clone(),
            len: NonZeroU64::new(segment.size().saturating_sub(kept))?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// The MiB that the first of `logs` equal logs keeps cached at each eviction, while all grow by 256 MiB.
    fn kept(logs: u64) -> Vec<u64> {
        let mut growth = Growth::default();
        let own =
            (0..256 / logs).filter_map(|turn| growth.add(MIB, (turn * logs + 1) * MIB, 64 * MIB));
        own.map(|kept| kept / MIB).collect()
    }

    #[test]
    fn followers_share_the_page_cache_by_their_traffic() {
        assert_eq!(kept(1), [64; 16]);
        assert_eq!(kept(4), [18; 12]);
    }
}
