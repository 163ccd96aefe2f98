//! Decides which records a busy node may serve from the page cache without a check. It never reads a file.
//!
//! A check holds only for the copy in memory, and nothing tells when the kernel has read a page from the disk again.
//! So trust expires: that in appended bytes with the next period, that in checked bytes with this one. Other bytes are
//! *cold*. Segments notice a new period when they are used, so idle ones cost nothing.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

/// The length of a period. Linux keeps written pages about as long before it even writes them to the disk.
const PERIOD_S: u64 = 30;
/// The bytes that the serving threads of a node check in a second, trusted or not.
const BUDGET_BYTES: u64 = 16 << 20;
/// A check counts as at least this many bytes, for its system call.
const CHARGE_BYTES_MIN: u64 = 8 << 10;

/// The time as readers have told it, and the budget for checks on serving threads. The logs of a node share one.
#[derive(Debug, Default)]
pub(super) struct Budget {
    began: OnceLock<Instant>,
    second: AtomicU64,
    spent_bytes: AtomicU64,
}

impl Budget {
    pub(super) fn advance(&self, now: Instant) {
        let second = now.saturating_duration_since(*self.began.get_or_init(|| now)).as_secs();
        // The load comes first because a store in every read would move the cache line from core to core.
        if self.second.load(Ordering::Relaxed) < second
            && self.second.fetch_max(second, Ordering::Relaxed) < second
        {
            self.spent_bytes.store(0, Ordering::Relaxed);
        }
    }

    pub(super) fn period(&self) -> u64 {
        self.second.load(Ordering::Relaxed) / PERIOD_S
    }

    /// Pays for a check of `bytes`. False if this second has no room for it.
    pub(super) fn take(&self, bytes: u64) -> bool {
        let pay = |spent: u64| {
            Some(spent + bytes.max(CHARGE_BYTES_MIN)).filter(|all| *all <= BUDGET_BYTES)
        };
        self.spent_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, pay).is_ok()
    }
}

/// The byte ranges of a segment that were lately known to be intact.
#[derive(Debug)]
pub(super) struct Verified {
    /// The period in which the segment was last used.
    period: AtomicU64,
    /// The segment's size when that period began.
    older_end: AtomicU64,
    /// The bytes from here on are trusted.
    cold_end: AtomicU64,
    /// The checked byte ranges below `cold_end`, in order and without overlap.
    checked: Mutex<Vec<(u64, u64)>>,
    /// Whether a check has met a batch of a transaction.
    has_transactions: AtomicBool,
}

impl Verified {
    /// The state of a segment whose first `cold_end` bytes are unchecked.
    pub(super) fn new(cold_end: u64, period: u64) -> Self {
        Self {
            period: AtomicU64::new(period),
            older_end: AtomicU64::new(cold_end),
            cold_end: AtomicU64::new(cold_end),
            checked: Mutex::default(),
            has_transactions: false.into(),
        }
    }

    /// Whether the checked byte ranges contain transactional records.
    pub(super) fn has_transactions(&self) -> bool {
        self.has_transactions.load(Ordering::Acquire)
    }

    pub(super) fn note_transaction(&self) {
        self.has_transactions.store(true, Ordering::Release);
    }

    /// Ends the trust that has expired by `period`, in a segment of `size` bytes.
    pub(super) fn age(&self, period: u64, size: u64) {
        if self.period.load(Ordering::Acquire) >= period {
            return;
        }
        let mut checked = self.checked.lock();
        let before = self.period.load(Ordering::Acquire);
        if before < period {
            let older_end = self.older_end.swap(size, Ordering::Relaxed);
            let expired = if before + 1 == period { older_end } else { size };
            self.cold_end.fetch_max(expired, Ordering::AcqRel);
            *checked = Vec::new();
            self.period.store(period, Ordering::Release);
        }
    }

    /// Ends all trust in a segment of `size` bytes.
    pub(super) fn forget(&self, size: u64) {
        let mut checked = self.checked.lock();
        self.cold_end.store(size, Ordering::Release);
        *checked = Vec::new();
    }

    /// Marks the bytes from `from` to `to`, which are whole batches, as valid.
    pub(super) fn note(&self, from: u64, to: u64) {
        let mut checked = self.checked.lock();
        let cold_end = self.cold_end.load(Ordering::Acquire);
        if from >= to || from >= cold_end {
            return;
        }
        let first = checked.partition_point(|part| part.1 < from);
        let behind = checked.partition_point(|part| part.0 <= to);
        // Merge the checked ranges that touch or overlap the new one.
        let joined = checked.drain(first..behind);
        let (from, to) =
            joined.fold((from, to), |(from, to), part| (from.min(part.0), to.max(part.1)));
        if from == 0 && to >= cold_end {
            self.cold_end.store(0, Ordering::Release);
            *checked = Vec::new();
        } else {
            checked.insert(first, (from, to));
            debug_assert!(
                checked.windows(2).all(|pair| pair[0].1 < pair[1].0),
                "adjacent checked ranges must be merged"
            );
        }
    }

    /// Forgets the checked ranges from byte `end` on, which is the new end of the file.
    pub(super) fn cut(&self, end: u64) {
        let mut checked = self.checked.lock();
        let cold_end = self.cold_end.load(Ordering::Acquire).min(end);
        self.older_end.fetch_min(end, Ordering::Relaxed);
        checked.retain_mut(|part| {
            part.1 = part.1.min(end);
            part.0 < part.1
        });
        let all = checked.first().is_some_and(|first| *first == (0, cold_end));
        self.cold_end.store(if all { 0 } else { cold_end }, Ordering::Release);
    }

    /// Whether none of the bytes from `from` to `to` is cold.
    pub(super) fn trusts(&self, from: u64, to: u64) -> bool {
        let to = to.min(self.cold_end.load(Ordering::Acquire));
        from >= to || {
            let checked = self.checked.lock();
            let at = checked.partition_point(|part| part.1 < to);
            checked.get(at).is_some_and(|part| part.0 <= from)
        }
    }

    /// Notes that the bytes at `from` had left the page cache. If they are fresh, so may all fresh ones have, and the
    /// kernel is now reading them ahead.
    pub(super) fn missed(&self, from: u64, size: u64) {
        if from >= self.cold_end.load(Ordering::Acquire) {
            self.forget(size);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_joined_until_all_is_checked() {
        let verified = Verified::new(100, 0);
        assert!(!verified.trusts(10, 200) && verified.trusts(100, 200));
        verified.note(10, 30);
        verified.note(50, 60);
        assert!(verified.trusts(10, 30) && !verified.trusts(0, 30) && !verified.trusts(20, 60));
        verified.note(30, 50);
        assert_eq!(verified.checked.lock().as_slice(), [(10, 60)]);
        verified.note(0, 5);
        verified.note(55, 120);
        assert!(verified.trusts(10, 200) && !verified.trusts(0, 100));
        verified.note(4, 11);
        assert!(verified.trusts(0, 200) && verified.checked.lock().is_empty());
        let verified = Verified::new(100, 0);
        verified.note(0, 60);
        verified.note(80, 90);
        verified.cut(85);
        assert!(verified.trusts(80, 200) && !verified.trusts(60, 80));
        verified.cut(50);
        assert!(verified.trusts(0, 200));
    }

    #[test]
    fn trust_expires() {
        let verified = Verified::new(100, 0);
        verified.note(0, 100);
        verified.age(1, 200);
        assert!(!verified.trusts(0, 100) && verified.trusts(100, 200));
        verified.age(2, 300);
        assert!(!verified.trusts(100, 200) && verified.trusts(200, 300));
        verified.age(4, 400);
        assert!(!verified.trusts(300, 400) && verified.trusts(400, 500));
    }
}
