//! Looks after the folders in which this node keeps records that have left their logs
//! ([`vltava_log::kept`]): those that a follower has truncated (`Tail` if `acks=all` cannot have
//! acknowledged them, `Aside` otherwise), and deleted ones that `vltava undo` can still restore.
//!
//! A regular review notices folders that an operator has removed. It removes those whose records
//! are back in their log, and those that are too old or take too much space.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use super::manager_actor::ManagerSpec;
use super::undo::{Search, removable_folders};
use vltava_log::kept::{Bounds, Kept, Kind, Share};
use vltava_log::room::FREE_PERCENT_MIN;
use vltava_runtime::task;

/// The regular review of all folders.
pub(super) struct Review {
    pub(super) spec: ManagerSpec,
    /// For each log directory, how many reviews have seen each folder with work to do. Locked while a
    /// review runs.
    rounds: Vec<Mutex<HashMap<PathBuf, u32>>>,
    last_search: Mutex<Search>,
}

/// Spaces out costly work on a folder: it is due in the folder's first, second, fourth, eighth
/// review, and so on. A folder that one review does not ask about begins again.
pub(super) struct Retries<'a> {
    /// The number of reviews of each folder before this review.
    before: HashMap<PathBuf, u32>,
    /// The same, including this review.
    counts: &'a mut HashMap<PathBuf, u32>,
}

impl Retries<'_> {
    /// Counts this review for `folder`, and returns whether the work is due in it.
    pub(super) fn count_and_check(&mut self, folder: &Kept) -> bool {
        let count = self.before.get(&folder.path).map_or(1, |count| count + 1);
        self.counts.insert(folder.path.clone(), count);
        count.is_power_of_two()
    }
}

impl Review {
    pub(super) fn new(spec: &ManagerSpec) -> Arc<Self> {
        let rounds = spec.logs.dirs().iter().map(|_| Mutex::default()).collect();
        Arc::new(Self { spec: spec.clone(), rounds, last_search: Mutex::default() })
    }

    /// Starts a review in the background, in each log directory that may have folders.
    pub(super) fn begin(self: &Arc<Self>) {
        let now = self.spec.clock.monotonic();
        let window_ms = self.spec.config.load().undo_window_ms();
        let is_search_due = self.last_search.lock().begin_if_due(now, window_ms);

        let folders = self.spec.logs.kept();
        let has_losses = !self.spec.logs.journal_losses().is_empty();
        for (log_dir, device) in self.spec.logs.devices().iter().cloned().enumerate() {
            let has_work = is_search_due
                || has_losses
                || window_ms > 0
                || folders.iter().any(|kept| kept.log_dir == log_dir);
            if has_work && self.spec.logs.is_working(log_dir) {
                let review = self.clone();
                task::spawn(
                    async move { device.run(move || review.run(log_dir, is_search_due)).await },
                );
            }
        }
    }

    /// Starts a review if a log directory is full.
    pub(super) fn begin_if_full(self: &Arc<Self>) {
        if (0..self.rounds.len()).any(|log_dir| self.spec.logs.is_full(log_dir)) {
            self.begin();
        }
    }

    /// Reviews the folders of one log directory, unless its last review is still running. Waits for
    /// the disk. With `is_search_due`, it first looks on the disk for new folders.
    fn run(&self, log_dir: usize, is_search_due: bool) {
        let Some(mut rounds) = self.rounds[log_dir].try_lock() else { return };
        let logs = &self.spec.logs;
        let mut bounds = self.bounds(log_dir);
        if let Some(journal) = logs.dirs()[log_dir].journal() {
            // The disk's journal reports the records that it could not replay, until an operator
            // has removed their files. Notice such removals.
            journal.replay().confirm_losses();
        }

        self.search_undo_folders(log_dir, is_search_due, &mut bounds);

        let folders = self.existing_folders(log_dir);
        let mut retries = Retries { before: std::mem::take(&mut *rounds), counts: &mut rounds };
        self.remove_recovered(&folders, &mut retries);
        self.remove_excess(bounds, &folders);
        self.check_deleted_logs(&folders, &mut retries);
    }

    /// Returns the folders in `log_dir`, and forgets those that an operator has removed.
    fn existing_folders(&self, log_dir: usize) -> Vec<Kept> {
        let mut folders = self.spec.logs.kept();
        folders.retain(|kept| kept.log_dir == log_dir);
        // Tails are not checked: one failover may leave thousands, and no alarm depends on them.
        folders.retain(|kept| kept.kind == Kind::Tail || self.spec.logs.confirm_kept(kept));
        folders
    }

    /// Removes the records that were set aside, once an electable replica has them in its log again.
    fn remove_recovered(&self, folders: &[Kept], retries: &mut Retries<'_>) {
        for kept in folders.iter().filter(|kept| kept.kind == Kind::Aside) {
            let replica = self.spec.table.find(&kept.partition);
            let Some(replica) = replica.filter(|replica| replica.may_be_elected()) else {
                continue;
            };
            // A comparison reads the whole folder, so it is repeated less and less often.
            let is_due = retries.count_and_check(kept);
            let files = &**self.spec.logs.files();
            let is_compacted = replica.settings().log.compact;
            if let Some(view) = replica.open_view()
                && is_due
                && kept.is_back_in(files, &view, is_compacted).unwrap_or(false)
            {
                self.remove(kept, "the log has them again");
            }
        }
    }

    /// Removes the `folders`, or their oldest records, that exceed `bounds`. The logs of topics
    /// that an undo may still need are spared.
    fn remove_excess(&self, bounds: Bounds, folders: &[Kept]) {
        if bounds.exceeded(folders).is_empty() {
            return;
        }

        let image = self.spec.table.image.load();
        let removable = removable_folders(&image, folders);

        for (kept, portion) in bounds.exceeded(&removable) {
            let folder = kept.path.display();
            match portion {
                Share::All => self.remove(
                    kept,
                    "they are older than the time for which they are kept, or the disk \
                     needs the room",
                ),
                Share::Oldest(bytes) => match self.spec.logs.give_up_oldest(kept, bytes) {
                    Ok(()) => {
                        tracing::info!(%folder, bytes, "removed deleted records for good: the disk needs the room")
                    }
                    // A full disk may not even take the note that says which records are gone.
                    Err(_) => self.remove(kept, "the disk needs the room"),
                },
            }
        }
    }

    /// The current limits on the folders of a log directory: by age, by size and by free space.
    fn bounds(&self, log_dir: usize) -> Bounds {
        let ManagerSpec { logs, table, clock, .. } = &self.spec;
        let config = self.spec.config.load();
        let deletions = table.deletions();
        let volume = logs.files().volume(logs.dirs()[log_dir].path());
        let lacking = volume
            .map(|volume| (volume.total / 100 * FREE_PERCENT_MIN).saturating_sub(volume.free))
            .filter(|bytes| *bytes > 0);
        let is_short = !deletions.is_paused() && lacking.is_some();
        let is_full = logs.is_full(log_dir);
        Bounds {
            now: deletions.expiry_time(clock),
            retention_ms: config.log_aside_retention_ms(),
            reserved_bytes: u64::try_from(config.log_aside_reserved_bytes()).unwrap_or(u64::MAX),
            is_short,
            is_full,
            window_ms: config.undo_window_ms(),
            lacking_bytes: if is_short || is_full { lacking.unwrap_or(u64::MAX) } else { 0 },
        }
    }

    /// Removes a folder for good, and logs `why` unless the folder was of no importance.
    fn remove(&self, kept: &Kept, why: &str) {
        let folder = kept.path.display();
        match self.spec.logs.remove_kept(kept) {
            Err(error) => {
                tracing::warn!(%folder, %error, "cannot remove records that were set aside")
            }
            Ok(()) if kept.kind == Kind::Aside || kept.is_unreadable => {
                tracing::warn!(%folder, bytes = kept.bytes, why, "removed records that were set aside");
            }
            Ok(()) if kept.kind == Kind::Undo && kept.bytes > 0 => {
                tracing::info!(%folder, bytes = kept.bytes, why, "removed deleted records for good");
            }
            Ok(()) => {}
        }
    }
}
