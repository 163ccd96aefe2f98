//! A resource of which each user gets a share: bytes of memory, request slots, or threads.
//!
//! A request first queues behind those of the same user, who never takes more than one share of the pool. So in a pool
//! of two or more shares, one user alone cannot make another wait.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// A map with one shared value for each key in use. A value is dropped with its last `Arc`.
pub struct PerKey<T>(Mutex<HashMap<String, Weak<T>>>);

impl<T> Default for PerKey<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T> PerKey<T> {
    /// The value of `key`, created with `make` if the key is not in use.
    pub fn of(&self, key: &str, make: impl FnOnce() -> T) -> Arc<T> {
        let mut all = self.0.lock();
        if let Some(known) = all.get(key).and_then(Weak::upgrade) {
            return known;
        }
        if all.len() == all.capacity() {
            all.retain(|_, value| value.strong_count() > 0);
            let used = all.len();
            all.reserve(used);
        }
        let made = Arc::new(make());
        all.insert(key.to_owned(), Arc::downgrade(&made));
        made
    }
}

/// A resource (memory, request slots or threads) of which each user gets a share.
pub struct Pool {
    all: Arc<Semaphore>,
    share: usize,
    /// The amount of each [`Held`] that is not counted, so that large requests never lock small ones out.
    free: usize,
    users: PerKey<Semaphore>,
}

impl Pool {
    /// A pool with `shares` shares of the size `share`.
    pub fn new(share: usize, shares: usize) -> Self {
        let all = Arc::new(Semaphore::new(share * shares));
        Self { all, share, free: 0, users: PerKey::default() }
    }

    pub(super) fn with_free(self, free: usize) -> Self {
        Self { free, ..self }
    }

    /// An empty reservation for `user`.
    pub fn empty(&self, user: &str) -> Held {
        let own = self.users.of(user, || Semaphore::new(self.share));
        Held { all: self.all.clone(), own, share: self.share, free: self.free, taken: 0 }
    }
}

/// A reservation in a [`Pool`], released when dropped.
pub struct Held {
    all: Arc<Semaphore>,
    own: Arc<Semaphore>,
    share: usize,
    free: usize,
    taken: usize,
}

impl Held {
    /// The reserved amount.
    pub const fn amount(&self) -> usize {
        self.taken + self.free
    }

    /// The largest amount that can be reserved.
    pub const fn amount_max(&self) -> usize {
        self.share + self.free
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.taken == 0
    }

    fn lacks(&self, amount: usize) -> u32 {
        u32::try_from(amount.saturating_sub(self.amount())).unwrap_or(u32::MAX)
    }

    /// Waits until `amount` is reserved, or the whole share if that is less. Call it only on an empty reservation: two
    /// waiters that each hold a part could deadlock.
    pub async fn wait_for(&mut self, amount: usize) {
        let lacks = self.lacks(amount.min(self.amount_max()));
        // The semaphores are never closed.
        let Ok(own) = self.own.acquire_many(lacks).await else { return };
        let Ok(all) = self.all.acquire_many(lacks).await else { return };
        own.forget();
        all.forget();
        self.taken += lacks as usize;
    }

    /// Grows the reservation to `amount` if that is possible without waiting.
    #[must_use]
    pub fn try_grow_to(&mut self, amount: usize) -> bool {
        let lacks = self.lacks(amount);
        let Ok(own) = self.own.try_acquire_many(lacks) else { return false };
        let Ok(all) = self.all.try_acquire_many(lacks) else { return false };
        own.forget();
        all.forget();
        self.taken += lacks as usize;
        true
    }

    /// Shrinks the reservation to `amount`, and returns the remainder to the pool.
    pub fn shrink_to(&mut self, amount: usize) {
        let spare = self.taken.saturating_sub(amount.saturating_sub(self.free));
        self.taken -= spare;
        self.all.add_permits(spare);
        self.own.add_permits(spare);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_user_waits_only_behind_the_own_share() {
        let pool = Pool::new(100, 2).with_free(5);
        let [mut first, mut second, mut other] = ["a", "a", "b"].map(|user| pool.empty(user));
        first.wait_for(1_000).await;
        assert_eq!(first.amount(), 105, "the largest has the share alone");
        assert!(second.try_grow_to(5) && !second.try_grow_to(6));
        assert!(timeout(Duration::from_secs(9), second.wait_for(50)).await.is_err());
        assert!(other.try_grow_to(105) && !other.try_grow_to(106));
        assert!(!pool.empty("c").try_grow_to(6), "the whole is taken");
        first.shrink_to(60);
        second.wait_for(50).await;
        drop((first, second));
        assert!(pool.empty("a").try_grow_to(105), "a wait that was given up has kept nothing");
    }

    #[test]
    fn keys_without_users_are_forgotten() {
        let all = PerKey::default();
        let kept = all.of("kept", || 1);
        (0..30_000).for_each(|number| drop(all.of(&number.to_string(), || 2)));
        assert!(Arc::ptr_eq(&kept, &all.of("kept", || 3)) && all.0.lock().len() < 100);
    }
}
