//! The partitions of a fetch that need the disk: their log is not open, or their records are not in the page cache.
//!
//! The connection's thread never waits for the disk. In a session, the other partitions do not either: a task loads the
//! records, and sends a change notification when it is done. So a follower that replicates old records of one partition
//! keeps acknowledging the others. A response without a session must have all partitions, and waits unless the disk is
//! stuck.

use std::sync::{Arc, OnceLock};

use crate::api::fetch_session::Load;
use vltava_log::news::{News, Slot};
use vltava_log::view::{FetchData, PartitionView, ReadRange};
use vltava_protocol::error::{Error, ErrorCode};
use vltava_protocol::types::Offset;
use vltava_replicas::partition::replica::Replica;
use vltava_runtime::task;

/// The placeholder offset of a load that only opens the log.
const OPENING: Offset = -1;

/// Loads the records of one partition of a session from disk, in the background.
pub(in crate::api) struct Loader<'a> {
    /// The partition's last load, which its session keeps between requests.
    pub(super) load: &'a mut Option<Box<Load>>,
    /// Gets a notification for `slot` when a load ends.
    pub(super) news: &'a Arc<News>,
    pub(super) slot: Slot,
}

/// The state of the load for one offset.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// There is no load for this offset, and the records may be in the page cache.
    NotStarted,
    /// There is no load for this offset, but the last load showed that the following records are not cached.
    KnownUncached,
    /// The load for this offset is under way.
    Running,
    /// The load for this offset has ended.
    Ended,
}

impl Loader<'_> {
    fn state(&self, from: Offset) -> State {
        let Some(load) = self.load.as_deref() else { return State::NotStarted };
        if load.from == from {
            return if load.ended.get().is_some() { State::Ended } else { State::Running };
        }
        if load.ended.get() == Some(&true) { State::KnownUncached } else { State::NotStarted }
    }

    /// Opens the replica's log in the background. An error is ignored: [`open`] finds it again.
    fn start_opening(&mut self, replica: Arc<Replica>) {
        self.start(OPENING, async move {
            drop(replica.device().unless_stuck(replica.view()).await);
            // Opening reads no records, so none are known to be uncached.
            false
        });
    }

    /// Brings the records of `range` into the page cache in the background, for a later read.
    fn start_caching(&mut self, replica: Arc<Replica>, range: ReadRange, is_known_uncached: bool) {
        self.start(range.from, async move {
            if is_known_uncached {
                // For a reader that stays in old records, the kernel only has to read ahead.
                replica.prefetch(range).await.unwrap_or(false)
            } else {
                let copy_max = 0;
                replica
                    .load(range, copy_max)
                    .await
                    .is_ok_and(|(_, more_is_uncached)| more_is_uncached)
            }
        });
    }

    /// Runs `work` in a task of its own, as the load for the offset `from`. `work` returns whether
    /// the following records are not cached either. It ignores errors: the read that follows
    /// reports them.
    fn start(&mut self, from: Offset, work: impl Future<Output = bool> + 'static) {
        let ended = Arc::new(OnceLock::new());
        let news = self.news.clone();
        let slot = self.slot;
        let ended_in_task = ended.clone();
        let task = task::spawn(async move {
            let more_is_uncached = work.await;
            ended_in_task.get_or_init(|| more_is_uncached);
            news.wake(slot);
        });
        *self.load = Some(Box::new(Load { from, ended, task: task.abort_handle() }));
    }
}

/// Returns the view of the replica's log, and opens the log if it is closed.
///
/// With a `loader` the log is opened in the background, and the result is `None` until that has
/// ended. Without one this waits for the disk, and fails if the disk is stuck.
pub(super) async fn open(
    replica: &Arc<Replica>,
    loader: &mut Option<Loader<'_>>,
) -> Result<Option<Arc<PartitionView>>, ErrorCode> {
    if let Some(view) = replica.open_view() {
        return Ok(Some(view));
    }

    if let Some(loader) = loader {
        // Loads are identified by their offset. `OPENING` stands for the load that opens the log.
        match loader.state(OPENING) {
            State::Running => return Ok(None),
            State::NotStarted | State::KnownUncached => {
                loader.start_opening(replica.clone());
                return Ok(None);
            }
            // The load has ended, but the log is still not open. Open it here, to get the error.
            State::Ended => {}
        }
    }
    Box::pin(replica.device().unless_stuck(replica.view())).await?.map(Some)
}

/// Reads the records of `range`: at once if they are in the page cache, and otherwise on another
/// thread.
///
/// With a `loader` the fetch does not wait for that thread, and the result is `None` until the load
/// has ended. Slices of up to `copy_max` bytes may be copied.
pub(super) async fn read(
    replica: &Arc<Replica>,
    view: &PartitionView,
    mut range: ReadRange,
    copy_max: usize,
    loader: Option<Loader<'_>>,
) -> Result<Option<FetchData>, Error> {
    if range.max_bytes == 0 && !range.min_one {
        // No batch fits into the response, so the range is made empty.
        range.up_to = range.up_to.min(range.from);
    }

    let state = match &loader {
        Some(loader) if range.from < range.up_to => loader.state(range.from),
        _ => State::NotStarted,
    };
    match state {
        State::Running => return Ok(None),
        // Even probing for uncached pages makes the kernel start to read them, on this thread.
        State::KnownUncached => {}
        State::NotStarted | State::Ended => {
            if let Some(found) = view.read_cached(range, copy_max) {
                return found.map(Some);
            }
        }
    }

    // The records are not in the page cache. A background load is tried only once.
    if let Some(mut loader) = loader
        && state != State::Ended
    {
        loader.start_caching(replica.clone(), range, state == State::KnownUncached);
        return Ok(None);
    }

    // There is no loader, or its load has not brought the records into the cache: wait for the
    // disk.
    let (found, _) = Box::pin(replica.load(range, copy_max)).await?;
    Ok(Some(found))
}
