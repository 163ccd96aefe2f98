//! Limits how many logs are opened or closed at a time: `num.recovery.threads.per.data.dir` in each log directory. More
//! would compete for one disk and take a thread each. The order is that of the requests for a permit.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Permits to open logs, or to close them.
#[derive(Debug)]
pub(super) struct Opening {
    dirs: Vec<Arc<Semaphore>>,
    /// The number of permits for each directory.
    permits_per_dir: Mutex<usize>,
    /// Held while creating the directory of a new partition that no request needs yet.
    making: Semaphore,
}

impl Opening {
    /// Creates `permits_per_dir` permits, at least one, for each of `dirs` directories.
    pub(super) fn new(dirs: usize, permits_per_dir: usize) -> Arc<Self> {
        let permits_per_dir = permits_per_dir.max(1);
        let dirs = (0..dirs).map(|_| Arc::new(Semaphore::new(permits_per_dir))).collect();
        Arc::new(Self {
            dirs,
            permits_per_dir: Mutex::new(permits_per_dir),
            making: Semaphore::new(1),
        })
    }

    /// Waits for a permit for a directory; none if there is no such directory.
    pub(super) async fn permit(&self, log_dir: usize) -> Option<OwnedSemaphorePermit> {
        // An error would mean that the semaphore is closed, which never happens.
        self.dirs.get(log_dir)?.clone().acquire_owned().await.ok()
    }

    /// Waits until the directory of a new partition may be created that no request needs yet. One at a time, so that
    /// partitions that clients are waiting for get the other permits.
    pub(super) async fn making_permit(&self) -> Option<SemaphorePermit<'_>> {
        self.making.acquire().await.ok()
    }

    /// Changes the number of permits. Permits in use beyond a lower number are not replaced when they are returned.
    pub(super) fn set(&self, permits_per_dir: usize) {
        let permits_per_dir = permits_per_dir.max(1);
        let before = std::mem::replace(&mut *self.permits_per_dir.lock(), permits_per_dir);
        for dir in &self.dirs {
            dir.add_permits(permits_per_dir.saturating_sub(before));
            for _ in permits_per_dir..before {
                let dir = dir.clone();
                tokio::spawn(async move {
                    if let Ok(permit) = dir.acquire_owned().await {
                        permit.forget();
                    }
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn there_are_as_many_permits_as_the_configuration_says() {
        let opening = Opening::new(2, 2);
        let taken = (opening.permit(0).await, opening.permit(0).await);
        assert_eq!(opening.dirs[0].available_permits(), 0);
        let other = opening.permit(1).await;
        opening.set(3);
        let third = opening.permit(0).await;
        assert!(third.is_some() && other.is_some() && opening.permit(2).await.is_none());
        opening.set(1);
        drop((taken, third, other));
        while opening.dirs.iter().any(|dir| dir.available_permits() != 1) {
            tokio::task::yield_now().await;
        }
        assert!(opening.permit(0).await.is_some());
    }
}
