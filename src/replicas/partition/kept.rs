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
use super::undo::settle;
use vltava_log::kept::{Bounds, Kept, Kind, Share};
use vltava_metadata::{undo, unreadable};
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::types::Millis;
use vltava_runtime::task;

/// A disk with less free space than this, in percent, is nearly full.
const FREE_MIN: u64 = 15;
/// The longest time between two searches for folders with deleted records.
const SEARCH_MS: Millis = 60_000;

/// The regular review of all folders.
pub(super) struct Review {
    spec: ManagerSpec,
    /// For each log directory, how many reviews have found each folder's replica in sync. Locked while one runs.
    rounds: Vec<Mutex<HashMap<PathBuf, u32>>>,
    last_search: Mutex<Search>,
}

/// A search for folders with deleted records.
#[derive(Default)]
struct Search {
    /// The monotonic time of the search.
    time: Millis,
    /// `undo.window.ms` at that time.
    window_ms: Millis,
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
        let mut last_search = self.last_search.lock();
        let searches = last_search.window_ms != window_ms
            || (window_ms > 0 && now - last_search.time >= SEARCH_MS.min(window_ms / 4));
        if searches {
            *last_search = Search { time: now, window_ms };
        }

        let folders = self.spec.logs.kept();
        let has_losses = !self.spec.logs.journal_losses().is_empty();
        for (log_dir, device) in self.spec.logs.devices().iter().cloned().enumerate() {
            let has_work = searches
                || has_losses
                || window_ms > 0
                || folders.iter().any(|kept| kept.log_dir == log_dir);
            if has_work && self.spec.logs.is_working(log_dir) {
                let review = self.clone();
                task::spawn(async move { device.run(move || review.run(log_dir, searches)).await });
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
    /// the disk. The steps are:
    ///
    /// 1. Update the list of folders. With `searches`, or if the disk lacks space, look on the disk
    ///    for new folders with deleted records.
    /// 2. Remove the records that were set aside and are back in their log.
    /// 3. Remove what exceeds the bounds on age and size.
    /// 4. Check the logs of deleted topics that have not been checked yet.
    fn run(&self, log_dir: usize, searches: bool) {
        let Some(mut rounds) = self.rounds[log_dir].try_lock() else { return };
        let logs = &self.spec.logs;
        let mut bounds = self.bounds(log_dir);
        if let Some(journal) = logs.dirs()[log_dir].journal() {
            // The disk's journal reports the records that it could not replay, until an operator
            // has removed their files. Notice such removals.
            journal.replay().confirm_losses();
        }

        // A log adds deleted records to its folders without telling anybody, so list them anew.
        // `lacking_bytes` is the space that must be freed by removing folders. Space that a log is
        // about to free by itself is subtracted from it.
        if searches || (bounds.window_ms > 0 && bounds.lacking_bytes > 0) {
            for replica in self.spec.table.filtered(|replica| replica.log_dir() == log_dir) {
                logs.note_folders(log_dir, &replica.name);
                if bounds.lacking_bytes > 0 {
                    let leaving = logs.bytes_leaving(log_dir, &replica.name);
                    bounds.lacking_bytes = bounds.lacking_bytes.saturating_sub(leaving);
                }
            }
        }
        if searches {
            // Reread the notes in the directories of deleted topics, which may have been damaged or
            // repaired since.
            logs.review_deleted(log_dir);
        }

        let mut folders = logs.kept();
        folders.retain(|kept| kept.log_dir == log_dir);
        // Forget the folders that an operator has removed. Tails are not checked: one failover may
        // leave thousands, and no alarm depends on them.
        folders.retain(|kept| kept.kind == Kind::Tail || self.spec.logs.confirm_kept(kept));

        // Remove the records that were set aside, once an electable replica has them in its log
        // again. `rounds` counts the reviews of each folder. It is filled anew each time, so that
        // it forgets the folders that this review passes over.
        let rounds_before = std::mem::take(&mut *rounds);
        for kept in folders.iter().filter(|kept| kept.kind == Kind::Aside) {
            let replica = self.spec.table.find(&kept.partition);
            let Some(replica) = replica.filter(|replica| replica.may_be_elected()) else {
                continue;
            };
            let round = rounds_before.get(&kept.path).map_or(1, |round| round + 1);
            rounds.insert(kept.path.clone(), round);
            let files = &**self.spec.logs.files();
            let is_compacted = replica.settings().log.compact;
            // A comparison reads the whole folder, so it is repeated less and less often.
            if let Some(view) = replica.open_view()
                && round.is_power_of_two()
                && kept.is_back_in(files, &view, is_compacted).unwrap_or(false)
            {
                self.remove(kept, "the log has them again");
            }
        }

        self.enforce(bounds, &folders);

        // Check and sync the logs of deleted topics whose last epoch is not known yet. This too is
        // retried less and less often.
        for kept in &folders {
            // `whole` is set if the folder is the whole log of a deleted topic.
            let lacks_epoch = kept.whole.as_ref().is_some_and(|whole| whole.epoch.is_none());
            if !lacks_epoch {
                continue;
            }
            let round = rounds_before.get(&kept.path).map_or(1, |round| round + 1);
            rounds.insert(kept.path.clone(), round);
            if round.is_power_of_two() {
                // Checks and syncs the log, and stores its last epoch.
                settle(logs, kept, self.spec.clock.now());
            }
        }
    }

    /// Removes the `folders`, or their oldest records, that exceed `bounds`. The logs of topics
    /// that an undo may still need are spared.
    fn enforce(&self, bounds: Bounds, folders: &[Kept]) {
        if bounds.exceeded(folders).is_empty() {
            return;
        }

        let image = self.spec.table.image.load();
        // A "displaced" topic has given up its name to a restored one, and has not yet returned
        // under its new name. Nobody has asked to delete its records.
        let displaced = undo::displaced(&image);
        // The keys of those entries about restored topics that this release cannot read. Such a
        // topic may need any log whose topic id appears in the entry's text.
        let sources = unreadable::mentioning(&image, &format!("{UNDO}source:"), "");
        let is_needed = |kept: &Kept| {
            let Some(deleted_log) = &kept.whole else { return false };
            let id = deleted_log.topic_id;
            let mut texts = sources.iter().filter_map(|key| image.configs.copies().get(*key));
            displaced.contains(&id) || texts.any(|text| text.contains(&id.to_string()))
        };
        let removable = Vec::from_iter(
            folders.iter().filter(|kept| kept.bytes == 0 || !is_needed(kept)).cloned(),
        );

        for (kept, share) in bounds.exceeded(&removable) {
            let folder = kept.path.display();
            match share {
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
            .map(|volume| (volume.total / 100 * FREE_MIN).saturating_sub(volume.free))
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
