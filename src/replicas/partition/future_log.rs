//! Moves a replica's log to another log directory: makes a copy beside the log, and lets the copy replace it.
//!
//! The copy has a directory of its own (`-future`). It is synced before it replaces the log, and replaces it while
//! nobody writes. If the process dies, there is the log, or the copy in its place, or both with the same records. The
//! functions here wait for the disk, and run on the blocking pool.
//!
//! ```text
//! log     ──────────────────────────────┬ writes wait ┬──▶ renamed -delete
//! copy       ░░░ chunk by chunk ░░░░░░░░│ the last bit │──▶ renamed to the partition's name, opened under its view
//! ```
//!
//! After a power loss between the two renames, both directories have the partition's name, and both are complete. The
//! manager keeps the one that the metadata names, and renames the other (`doubles`). No record is acknowledged while
//! there are two: if the log cannot be renamed, the copy gets its old name back, and the log continues. If that fails
//! too, the replica is offline until the next start.

use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::replica::Replica;
use super::status::Cause;
use vltava_log::manager::LogManager;
use vltava_log::view::PartitionView;
use vltava_log::{Log, OpenOptions, Owner, names};
use vltava_protocol::error::{ApiError, Error, ErrorCode};
use vltava_protocol::types::{Millis, NONE, Offset, Uuid};
use vltava_protocol::wire::records::split;

/// The bytes copied to the future log at a time; equals the default `replica.fetch.max.bytes`.
const CHUNK: usize = 1 << 20;
/// The most bytes that a move copies in its final phase, while appends are blocked.
const FINAL_COPY_MAX: usize = 4 << 20;
/// The copy is synced after this many bytes, so that little is left for the end.
const SYNC_EVERY: u64 = 64 << 20;

/// A replica that moves to another log directory.
#[derive(Debug)]
pub struct Move {
    pub replica: Arc<Replica>,
    /// The new log directory.
    pub to: usize,
    /// The name of the directory of the copy.
    pub(super) name: String,
    /// Whether the copy was begun by an earlier process.
    pub(super) resumed: bool,
    /// Whether the move is cancelled. Checked between chunks, and again before the swap. Never reset.
    cancelled: AtomicBool,
    /// Wakes the move's task when it is cancelled.
    cancellation: Notify,
    /// Whether the controller should record the replica in the new log directory, although the log is not there yet.
    is_announced: AtomicBool,
    /// Whether the new log directory was ever reported to the controller, even by an earlier process. Never reset.
    was_announced: AtomicBool,
    /// Whether the future log was opened before, in which case an fsync of it may have failed.
    is_reopened: AtomicBool,
    /// The view of the future log. Each attempt at the move has its own.
    view: Mutex<Arc<PartitionView>>,
    /// The old directory of the replica, once the copy has taken over.
    source: Mutex<Option<PathBuf>>,
}

impl Move {
    /// Creates a new move, or one that continues the copy that an earlier process has left in the
    /// directory `left_over`.
    pub(super) fn new(replica: Arc<Replica>, to: usize, left_over: Option<String>) -> Self {
        let resumed = left_over.is_some();
        let name = left_over.unwrap_or_else(|| names::future(&replica.name, Uuid::random()));
        let view = Mutex::new(PartitionView::new(replica.name.clone()));
        Self {
            replica,
            to,
            name,
            resumed,
            cancelled: AtomicBool::new(false),
            cancellation: Notify::new(),
            is_announced: AtomicBool::new(false),
            was_announced: AtomicBool::new(resumed),
            is_reopened: AtomicBool::new(false),
            view,
            source: Mutex::default(),
        }
    }

    /// The view of the future log.
    pub fn view(&self) -> Arc<PartitionView> {
        self.view.lock().clone()
    }

    /// The number of records that are missing in the copy.
    pub fn lag(&self, source: &PartitionView) -> Offset {
        (source.log_end_offset() - self.view().log_end_offset()).max(0)
    }

    /// The old directory of the replica, which is to be removed.
    pub(super) fn take_source(&self) -> Option<PathBuf> {
        self.source.lock().take()
    }

    pub(super) fn cancel(&self) {
        self.cancelled.store(true, Ordering::Release);
        self.cancellation.notify_one();
    }

    /// Waits until the move is cancelled. Only the move's task calls this.
    pub(super) async fn until_cancelled(&self) {
        self.cancellation.notified().await;
    }

    pub(super) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Acquire)
    }

    pub(super) fn set_announced(&self, is_announced: bool) {
        self.is_announced.store(is_announced, Ordering::Release);
        self.was_announced.fetch_or(is_announced, Ordering::AcqRel);
    }

    pub(super) fn is_announced(&self) -> bool {
        self.is_announced.load(Ordering::Acquire) && !self.is_cancelled()
    }

    /// Whether the metadata may name the new log directory.
    pub(super) fn was_announced(&self) -> bool {
        self.was_announced.load(Ordering::Acquire)
    }

    pub(super) fn path(&self, logs: &LogManager) -> Option<PathBuf> {
        logs.dirs().get(self.to).map(|dir| dir.path().join(&self.name))
    }
}

/// The copy of a log.
pub(super) struct FutureLog {
    pub(super) log: Log,
    replica: Arc<Replica>,
    /// Bytes copied since the last sync.
    unsynced: u64,
    /// How often the replica's log had been truncated when the copy was compared with it. After another truncation the
    /// copy has records that are gone.
    pub(super) truncations: u64,
}

impl FutureLog {
    /// Applies the replica's current settings: its encryption may have changed since the copy was opened.
    fn update_settings(&mut self) {
        let settings = self.replica.settings().log.clone();
        if !Arc::ptr_eq(&settings, self.log.settings()) {
            self.log.update_config(settings);
        }
    }
}

/// The result of an attempt to replace the log.
pub(super) enum Swapped {
    /// The copy has replaced the log.
    Done,
    /// There were too many new records: copying continues.
    NotYet(Box<FutureLog>),
    /// The swap has failed, and the log is unchanged.
    Failed(Error),
}

/// Opens the copy, or creates it. An earlier copy is continued if it still matches the log, and is
/// emptied otherwise. `truncations` is the log's current count of truncations, which is stored so
/// that the swap notices a later truncation.
pub(super) fn open(
    logs: &LogManager,
    moving: &Move,
    truncations: u64,
    now: Millis,
) -> Result<FutureLog, Error> {
    // Whether this process has opened the copy before. A sync of it may have failed then.
    let is_reopened = moving.is_reopened.swap(true, Ordering::AcqRel);
    // An earlier attempt has synced the copy up to this offset. `moving.view` is the copy's view.
    let recovery_point = moving.view().recovery_point();

    // Sync the directory that contains the source log, whose name may not be on the disk yet if it
    // is new. After a power loss, a copy without its log would look as if records were missing.
    if let Some(source_dir) = logs.dirs().get(moving.replica.log_dir()) {
        logs.files()
            .fsync_dir(source_dir.path())
            .map_err(Error::io(source_dir.path().display()))?;
    }
    remove_stale_directory(logs, moving)?;

    let view = PartitionView::new(moving.replica.name.clone());
    *moving.view.lock() = view.clone();
    let topic_id = Some(moving.replica.id.topic_id);
    let settings = moving.replica.settings().log.clone();
    let options = OpenOptions {
        reopened: is_reopened,
        recovery_point,
        owner: Owner { topic_id, ..Owner::default() },
        now,
        ..OpenOptions::default()
    };
    let mut log = logs.open_aside(moving.to, &moving.name, view, settings, options)?;
    if let Some(gap) = log.gap() {
        // A power loss has left a gap in the future log. The source log still has those records.
        log.truncate_to(gap, now)?;
    }

    let source = moving.replica.shared_view();
    let is_from_earlier_process = moving.resumed && !is_reopened;
    if (is_from_earlier_process && may_miss_tombstones(logs, &moving.replica, &log))
        || !is_prefix(&log, source)?
    {
        tracing::warn!(partition = %moving.replica.name, "an unfinished copy of a moving replica differs from its log: copying again");
        log.truncate_fully_and_start_at(source.log_start_offset(), now)?;
    }
    Ok(FutureLog { log, replica: moving.replica.clone(), unsynced: 0, truncations })
}

/// Whether `copy`, which an earlier process has begun, may lack tombstones for keys that it has.
///
/// The replica's log may have been compacted while the copy's disk was away. It has all its
/// tombstones only from `complete_from` on, so a copy that ends before that offset would keep
/// deleted keys for ever.
fn may_miss_tombstones(logs: &LogManager, replica: &Replica, copy: &Log) -> bool {
    if copy.size() == 0 {
        return false;
    }
    let is_or_was_compacted =
        copy.settings().compact || logs.cleaned(replica.log_dir(), &replica.name).is_some();
    is_or_was_compacted && copy.log_end_offset() < replica.shared_view().complete_from()
}

/// Renames away a stale directory with the partition's name in the move's target log directory. An earlier process left
/// it there, and the replica's log has received records since.
fn remove_stale_directory(logs: &LogManager, moving: &Move) -> Result<(), Error> {
    let name = &moving.replica.name;
    match logs.set_aside(moving.to, name, |name| names::deleted(name, Uuid::random())) {
        Err(Error::Io(error)) if error.kind() == ErrorKind::NotFound => Ok(()),
        cleared => cleared.map(drop),
    }
}

/// Whether the copy `log` can be continued: it is empty, or `source` has its last batch at the
/// same offset.
fn is_prefix(log: &Log, source: &PartitionView) -> Result<bool, Error> {
    let end = log.log_end_offset();
    if end == log.local_start_offset() {
        return Ok(true);
    }
    if end > source.log_end_offset() || end <= source.local_start_offset() {
        return Ok(false);
    }
    let last_batch = |view: &PartitionView| -> Result<Vec<u8>, Error> {
        Ok(view.read(end - 1, 0, true, end)?.to_vec()?)
    };
    Ok(last_batch(log.view())? == last_batch(source)?)
}

/// Copies the next records of `source`, and gives their length; 0 if the copy has all committed records.
pub(super) fn copy(
    future: &mut FutureLog,
    source: &PartitionView,
    now: Millis,
) -> Result<usize, Error> {
    // Read the high watermark first, so that no record is copied with older settings than it was written with.
    let committed = source.high_watermark();
    future.update_settings();
    let copied = append(future, source, CHUNK, committed, now)?;

    future.unsynced += copied as u64;
    if copied == 0 || future.unsynced >= SYNC_EVERY {
        let end = future.log.log_end_offset();
        future.log.flush(end, now)?;
        future.unsynced = 0;
    }
    Ok(copied)
}

/// Appends up to `max_bytes` of the records of `source` below `up_to` to the copy `future`, and takes
/// over the source's start and high watermark. Returns the number of bytes copied.
fn append(
    future: &mut FutureLog,
    source: &PartitionView,
    max_bytes: usize,
    up_to: Offset,
    now: Millis,
) -> Result<usize, Error> {
    let log = &mut future.log;
    let start = source.log_start_offset();
    if log.log_end_offset() < source.local_start_offset() {
        // The source no longer has the records that the copy needs next. Empty the copy, and
        // continue at the start of the source's local records.
        log.begin_like(source, now)?;
    }
    // The copy must be encrypted if the source is, even if the topic's setting is missing.
    log.encrypt_like(source)?;

    let from = log.log_end_offset();
    let mut copied = 0;
    if from < up_to {
        let mut found = source.read(from, max_bytes, true, up_to)?;
        // A hole shows only between two segments, so the copy ends a segment there too.
        let mut hole = None;
        if future.replica.is_contiguous() {
            source.check_ends(&(from..found.next_offset))?;
            hole = source.hole_in(&(from..found.next_offset));
        }
        if let Some(hole) = &hole {
            found = source.read(from, max_bytes, true, hole.start.max(from))?;
        }

        let bytes = Bytes::from(found.to_vec()?);
        let first =
            split(&bytes).next().and_then(Result::ok).map(|first| first.header().base_offset);
        if let Some(first) = first
            && first < from
            && log.size() == 0
        {
            // The source starts in the middle of a batch, and batches are copied whole. So the copy
            // starts at the beginning of that batch, until `delete_records` below moves its start.
            log.truncate_fully_and_start_at(first, now)?;
        }
        copied = bytes.len();
        if !bytes.is_empty() {
            log.append_as_follower(&bytes, NONE, now)?;
        }
        if let Some(hole) = hole {
            log.skip_to(hole.end, now)?;
        }
        // The source may end with offsets that have no records. The copy skips them too.
        log.skip_to(source.behind_gap(log.log_end_offset()).min(up_to), now)?;
    }

    log.set_high_watermark(source.high_watermark().min(log.log_end_offset()));
    log.delete_records(start.min(log.view().high_watermark()))?;
    Ok(copied)
}

/// Replaces `source` by the copy, while nobody writes. Returns the log to continue with, and the
/// outcome. That log is `source` itself unless the outcome is [`Swapped::Done`]. An `Err` means
/// that the copy has replaced the source, but must be opened again.
pub(super) fn swap(
    logs: &LogManager,
    moving: &Move,
    mut source: Box<Log>,
    mut future: FutureLog,
    now: Millis,
) -> Result<(Box<Log>, Swapped), Error> {
    let end = source.log_end_offset();
    let committed = source.view().high_watermark();
    // Copy the last records, and sync both logs.
    match finish(moving, &mut source, &mut future, now) {
        Ok(true) => {}
        Ok(false) => return Ok((source, Swapped::NotYet(Box::new(future)))),
        Err(error) => return Ok((source, Swapped::Failed(error))),
    }

    let replica = &moving.replica;
    let from = moving.replica.log_dir();
    // Store the copy's log start before the rename, or the next start would not know that records are deleted.
    let noted = logs.note_start(moving.to, &replica.name, future.log.offsets());
    let exchanged = noted.and_then(|()| exchange_names(logs, moving, &mut source, &mut future.log));
    if let Err(error) = exchanged {
        // The copy stays a copy, so remove the checkpoint entry that was just stored for it.
        logs.forget(moving.to, &replica.name);
        return Ok((source, Swapped::Failed(error)));
    }

    // From here on the copy is the partition's log, whatever fails.
    replica.set_log_dir(moving.to);
    logs.forget(from, &replica.name);
    *moving.source.lock() = Some(source.dir().to_path_buf());

    // Close both logs, and open the copy anew with the state that the source had only in memory.
    // That is the transactions under verification, the count of truncations and the leader epochs.
    let verifications = source.take_verifications();
    let truncations = source.truncations();
    let epochs = source.view().epochs();
    drop((source, future));

    let mut log = open_moved(logs, replica, now)?;
    log.resume_verifications(verifications);
    // Otherwise appends that wait for other replicas would assume that their records were truncated.
    log.resume_truncations(truncations);
    if log.log_end_offset() != end {
        let text = format!("the copy of {} ends at a different offset than the log", replica.name);
        return Err(ApiError::new(ErrorCode::KafkaStorageError, text).into());
    }
    if let Err(error) = log.adopt_epochs(epochs) {
        tracing::warn!(partition = %replica.name, %error, "cannot copy the leader epochs to a moved log: using those of its batches");
    }
    log.set_high_watermark(committed);
    Ok((log, Swapped::Done))
}

/// Copies the last records of `source`, and syncs both logs before either is renamed, so that both
/// are complete after a power loss. Returns `false` if the swap must not happen yet: the copy had
/// to start again, too many records are missing, or the move was cancelled.
fn finish(
    moving: &Move,
    source: &mut Log,
    future: &mut FutureLog,
    now: Millis,
) -> Result<bool, Error> {
    // The copy starts again if it has records that the source has lost since the copy began.
    if future.truncations != source.truncations() || future.has_stale_references(source) {
        future.truncations = source.truncations();
        future.log.truncate_fully_and_start_at(source.log_start_offset(), now)?;
        return Ok(false);
    }
    if let Some(gap) = source.gap()
        && !source.view().is_leader()
    {
        // A crash has left a gap in this follower's log. The copy would not know of the gap, so
        // after the swap the leader would never be asked for the missing records.
        let text =
            format!("records from offset {gap} on may be missing until a leader has answered");
        return Err(ApiError::new(ErrorCode::KafkaStorageError, text).into());
    }

    let end = source.log_end_offset();
    future.update_settings();
    append(future, source.view(), FINAL_COPY_MAX, end, now)?;
    if future.log.log_end_offset() < end || moving.is_cancelled() {
        // The swap is put off, so drop the uncommitted records from the copy again. Another leader
        // may remove them from the source, and the copy would keep them.
        future.log.truncate_to(source.view().high_watermark(), now)?;
        return Ok(false);
    }

    source.flush(end, now)?;
    // The copy takes over what the source knows about its removed records and tombstones.
    let is_fresh_copy = !moving.resumed;
    future.log.adopt_removals(source.view(), is_fresh_copy)?;
    future.log.close(now)?;
    // A test can make the move pause or panic here.
    #[cfg(debug_assertions)]
    vltava_runtime::faults::pass("swap", &moving.replica.name.topic);
    // Check again for cancellation, because syncing may have taken long.
    Ok(!moving.is_cancelled())
}

/// Gives the copy the partition's name, and renames `source` for removal. After an error, both get
/// their old names back.
///
/// The two must not both keep the partition's name while the log is in use: new records would go
/// into only one of them, and the next start might choose the other.
fn exchange_names(
    logs: &LogManager,
    moving: &Move,
    source: &mut Log,
    copy: &mut Log,
) -> Result<(), Error> {
    let name = &moving.replica.name;
    let partition_name = names::partition(name);
    let deleted_name = names::deleted(name, Uuid::random());

    // Records that were set aside in the old directory exist nowhere else, and must stay.
    logs.spare_folders(moving.replica.log_dir(), name, Some(&**source.view()))?;
    let exchanged =
        rename(logs, copy, &partition_name).and_then(|()| rename(logs, source, &deleted_name));
    let Err(error) = exchanged else { return Ok(()) };

    // Undo both renames, the source's first.
    let mut undone = Ok(());
    if !source.dir().ends_with(&partition_name) {
        // The source was renamed, but perhaps not durably. If that cannot be undone, the exchange
        // counts as done, and the copy is the log.
        if let Err(error) = source.rename_dir(&partition_name) {
            tracing::error!(partition = %name, %error, "the rename of a moved replica's old directory may not be durable: it may reappear after a power loss");
            return Ok(());
        }
        undone = sync_parent(logs, &source.dir());
    }
    if let Err(error) = undone.and_then(|()| rename(logs, copy, &moving.name)) {
        // The copy may still have the partition's name, and the metadata already names its log
        // directory. So the next start would use it, and miss any record written from now on.
        tracing::error!(partition = %name, %error, "an unfinished copy may have the partition's directory name: taking the replica offline");
        moving.replica.set_offline(Cause::LogFailing);
    }
    Err(error)
}

/// Renames the directory of a log durably.
fn rename(logs: &LogManager, log: &mut Log, name: &str) -> Result<(), Error> {
    let renamed = log.rename_dir(name)?;
    sync_parent(logs, &renamed)
}

/// Opens the replica's log in its new log directory, under the view that readers already share.
pub(super) fn open_moved(
    logs: &LogManager,
    replica: &Replica,
    now: Millis,
) -> Result<Box<Log>, Error> {
    let view = replica.shared_view().clone();
    let settings = replica.settings().log.clone();
    Ok(Box::new(logs.open_log(replica.log_dir(), view, settings, replica.owner(), now)?))
}

fn sync_parent(logs: &LogManager, path: &std::path::Path) -> Result<(), Error> {
    match path.parent() {
        Some(parent) => logs.files().fsync_dir(parent).map_err(Error::io(parent.display())),
        None => Ok(()),
    }
}
