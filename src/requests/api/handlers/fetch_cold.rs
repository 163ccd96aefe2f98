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
    pub(super) load: &'a mut Option<Box<Load>>,
    pub(super) news: &'a Arc<News>,
    pub(super) slot: Slot,
}

/// The state of the load for one offset.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// There is no load for this offset, and the records may be in the page cache.
    Needless,
    /// There is no load for this offset, but the last load showed that the following records are not cached.
    Needed,
    Running,
    Ended,
}

impl Loader<'_> {
    fn state(&self, from: Offset) -> State {
        match self.load.as_deref().map(|load| (load.from == from, load.ended.get())) {
            Some((true, None)) => State::Running,
            Some((true, Some(_))) => State::Ended,
            Some((false, Some(true))) => State::Needed,
            _ => State::Needless,
        }
    }

    /// Starts loading records from disk. Load errors are ignored: the read that follows reports them.
    fn start(&mut self, from: Offset, work: impl Future<Output = bool> + 'static) {
        let ended = Arc::new(OnceLock::new());
        let news = self.news.clone();
        let slot = self.slot;
        let end = ended.clone();
        let task = task::spawn(async move {
            let is_old = work.await;
            end.get_or_init(|| is_old);
            news.wake(slot);
        });
        *self.load = Some(Box::new(Load { from, ended, task: task.abort_handle() }));
    }
}

/// The view of the open log; none while it is being opened.
pub(super) async fn open(
    replica: &Arc<Replica>,
    loader: &mut Option<Loader<'_>>,
) -> Result<Option<Arc<PartitionView>>, ErrorCode> {
    if let Some(view) = replica.open_view() {
        return Ok(Some(view));
    }
    match loader.as_mut().map(|loader| (loader.state(OPENING), loader)) {
        Some((State::Running, _)) => Ok(None),
        Some((State::Needless | State::Needed, loader)) => {
            let replica = replica.clone();
            loader.start(OPENING, async move {
                drop(replica.device().unless_stuck(replica.view()).await);
                false
            });
            Ok(None)
        }
        Some((State::Ended, _)) | None => {
            Box::pin(replica.device().unless_stuck(replica.view())).await?.map(Some)
        }
    }
}

/// The records of `range`; none while they are being loaded. Slices of up to `copy_max` bytes may be copied.
pub(super) async fn read(
    replica: &Arc<Replica>,
    view: &PartitionView,
    (mut range, copy_max): (ReadRange, usize),
    loader: Option<Loader<'_>>,
) -> Result<Option<FetchData>, Error> {
    if range.max_bytes == 0 && !range.min_one {
        // No batch fits into the response, so the range is made empty.
        range.up_to = range.up_to.min(range.from);
    }
    let state = loader.as_ref().filter(|_| range.from < range.up_to).map(|it| it.state(range.from));
    if state == Some(State::Running) {
        return Ok(None);
    }
    // Even probing for uncached pages makes the kernel start to read them, on this thread.
    if state != Some(State::Needed)
        && let Some(found) = view.read_cached(range, copy_max)
    {
        return found.map(Some);
    }
    match loader.filter(|_| state != Some(State::Ended)) {
        Some(mut loader) => {
            let replica = replica.clone();
            loader.start(range.from, async move {
                match state {
                    Some(State::Needed) => replica.prefetch(range).await.unwrap_or(false),
                    _ => replica.load(range, 0).await.is_ok_and(|(_, is_old)| is_old),
                }
            });
            Ok(None)
        }
        None => Box::pin(replica.load(range, copy_max)).await.map(|(found, _)| Some(found)),
    }
}
