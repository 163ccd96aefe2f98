//! Takes older records of a log out of the page cache. It never changes a file.
//!
//! Nobody reads a follower's records, but with three replicas they fill two thirds of a broker's page cache, and push
//! out the records that consumers of its own partitions read. New pages also cost more than used ones, above all in a
//! virtual machine: see docs/performance.md.

use std::num::NonZeroU64;
use std::sync::Arc;

use rustix::fs::{Advice, fadvise};

use super::Log;
use super::segment::Segment;

/// The growth of a segment between two evictions.
const STEP_BYTES: u64 = 16 << 20;

/// The front of a segment, whose pages are not needed any more.
#[derive(Debug)]
pub struct Eviction {
    segment: Arc<Segment>,
    len: NonZeroU64,
}

impl Eviction {
    /// Drops the pages that are on the disk, and starts writing the others: the next eviction drops those. May wait
    /// for the disk. An error costs only memory; one of the disk comes again with the next sync.
    pub fn run(self) {
        let Ok(file) = self.segment.file() else { return };
        if let Some(file) = file.as_std() {
            let _ = fadvise(&**file, 0, Some(self.len), Advice::DontNeed);
        }
    }
}

impl Log {
    /// The eviction that is due after an append of `appended` bytes, if the newest `keep` bytes are to stay. A
    /// compacted log stays whole: the cleaner reads it again, and so does a new coordinator.
    pub fn eviction(&self, appended: u64, keep: u64) -> Option<Eviction> {
        let segment = &self.active.segment;
        let len = due(segment.size(), appended, keep).filter(|_| !self.settings.compact)?;
        Some(Eviction { segment: segment.clone(), len })
    }
}

/// The bytes to evict from the front of a segment, if an append has taken its `size` over a multiple of the step.
fn due(size: u64, appended: u64, keep: u64) -> Option<NonZeroU64> {
    let has_stepped = size / STEP_BYTES > size.saturating_sub(appended) / STEP_BYTES;
    NonZeroU64::new(size.saturating_sub(keep)).filter(|_| has_stepped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_eviction_is_due_once_a_step_and_spares_the_newest_bytes() {
        const MIB: u64 = 1 << 20;
        let evicted = (1..=100).filter_map(|size| due(size * MIB, MIB, 64 * MIB));
        assert_eq!(evicted.map(|len| len.get() / MIB).collect::<Vec<_>>(), [16, 32]);
        assert_eq!(due(80 * MIB, 0, 64 * MIB), None);
        // The append began in the segment before.
        assert_eq!(due(MIB, 100 * MIB, 0), None);
    }
}
