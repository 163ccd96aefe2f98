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
    pub fn get_or_insert_with(&self, key: &str, make: impl FnOnce() -> T) -> Arc<T> {
        let mut values = self.0.lock();
        if let Some(value) = values.get(key).and_then(Weak::upgrade) {
            return value;
        }

        // Forget unused keys only when the map is full, and then leave room for as many as remain,
        // so that this costs little for each new key.
        if values.len() == values.capacity() {
            values.retain(|_, value| value.strong_count() > 0);
            let used = values.len();
            values.reserve(used);
        }

        let value = Arc::new(make());
        values.insert(key.to_owned(), Arc::downgrade(&value));
        value
    }
}

/// A resource (memory, request slots or threads) of which each user gets a share.
pub struct Pool {
    pool_permits: Arc<Semaphore>,
    share: usize,
    /// The amount of each [`Reservation`] that is not counted, so that large requests never lock small ones out.
    free: usize,
    users: PerKey<Semaphore>,
}

impl Pool {
    /// A pool with `shares` shares of the size `share`.
    pub fn new(share: usize, shares: usize) -> Self {
        let pool_permits = Arc::new(Semaphore::new(share * shares));
        Self { pool_permits, share, free: 0, users: PerKey::default() }
    }

    pub(super) fn with_free(self, free: usize) -> Self {
        Self { free, ..self }
    }

    /// An empty reservation for `user`.
    pub fn empty(&self, user: &str) -> Reservation {
        let user_permits = self.users.get_or_insert_with(user, || Semaphore::new(self.share));
        Reservation {
            pool_permits: self.pool_permits.clone(),
            user_permits,
            share: self.share,
            free: self.free,
            taken: 0,
        }
    }
}

/// A reservation in a [`Pool`], released when dropped.
pub struct Reservation {
    pool_permits: Arc<Semaphore>,
    user_permits: Arc<Semaphore>,
    share: usize,
    free: usize,
    taken: usize,
}

impl Reservation {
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

    /// Returns how much more must be reserved to reach `amount`.
    fn missing(&self, amount: usize) -> u32 {
        u32::try_from(amount.saturating_sub(self.amount())).unwrap_or(u32::MAX)
    }

    /// Waits until `amount` is reserved, or the whole share if that is less. Call it only on an empty reservation: two
    /// waiters that each hold a part could deadlock.
    pub async fn wait_for(&mut self, amount: usize) {
        let missing = self.missing(amount.min(self.amount_max()));
        // The semaphores are never closed.
        let Ok(user_permits) = self.user_permits.acquire_many(missing).await else { return };
        let Ok(pool_permits) = self.pool_permits.acquire_many(missing).await else { return };
        user_permits.forget();
        pool_permits.forget();
        self.taken += missing as usize;
    }

    /// Grows the reservation to `amount` if that is possible without waiting.
    #[must_use]
    pub fn try_grow_to(&mut self, amount: usize) -> bool {
        let missing = self.missing(amount);
        let Ok(user_permits) = self.user_permits.try_acquire_many(missing) else { return false };
        let Ok(pool_permits) = self.pool_permits.try_acquire_many(missing) else { return false };
        user_permits.forget();
        pool_permits.forget();
        self.taken += missing as usize;
        true
    }

    /// Shrinks the reservation to `amount`, and returns the remainder to the pool.
    pub fn shrink_to(&mut self, amount: usize) {
        let spare = self.taken.saturating_sub(amount.saturating_sub(self.free));
        self.taken -= spare;
        self.pool_permits.add_permits(spare);
        self.user_permits.add_permits(spare);
    }
}

impl Drop for Reservation {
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
        let pool_permits = PerKey::default();
        let kept = pool_permits.get_or_insert_with("kept", || 1);
        (0..30_000)
            .for_each(|number| drop(pool_permits.get_or_insert_with(&number.to_string(), || 2)));
        assert!(
            Arc::ptr_eq(&kept, &pool_permits.get_or_insert_with("kept", || 3))
                && pool_permits.0.lock().len() < 100
        );
    }
}
