//! The part of the regular [`Review`] that looks after deleted records.

use super::settle;
use crate::partition::kept::{Retries, Review};
use vltava_log::kept::{Bounds, Kept};
use vltava_metadata::{Image, undo, unreadable};
use vltava_protocol::extensions::setting::UNDO;
use vltava_protocol::types::Millis;

/// The longest time between two searches for folders with deleted records.
const SEARCH_MS: Millis = 60_000;

/// A search for folders with deleted records.
#[derive(Default)]
pub(in crate::partition) struct Search {
    /// The monotonic time of the search.
    time: Millis,
    /// `undo.window.ms` at that time.
    window_ms: Millis,
}

impl Search {
    /// Returns whether the next search is due, and if so counts it as begun.
    pub(in crate::partition) fn begin_if_due(&mut self, now: Millis, window_ms: Millis) -> bool {
        let is_due = self.window_ms != window_ms
            || (window_ms > 0 && now - self.time >= SEARCH_MS.min(window_ms / 4));
        if is_due {
            *self = Self { time: now, window_ms };
        }
        is_due
    }
}

/// Returns the `folders` without the logs of deleted topics whose records an undo may still need.
pub(in crate::partition) fn removable_folders(image: &Image, folders: &[Kept]) -> Vec<Kept> {
    // A "displaced" topic has given up its name to a restored one, and has not yet returned under
    // its new name. Nobody has asked to delete its records.
    let displaced = undo::displaced(image);
    // A later release may have written entries about restored topics that this one cannot read.
    // Such a topic may need any log whose topic id appears in the entry's text.
    let any_text = "";
    let unreadable_keys = unreadable::mentioning(image, &format!("{UNDO}source:"), any_text);

    let is_needed = |folder: &Kept| {
        let Some(deleted_log) = &folder.whole else { return false };
        let id = deleted_log.topic_id;
        let mut texts = unreadable_keys.iter().filter_map(|key| image.configs.copies().get(*key));
        displaced.contains(&id) || texts.any(|text| text.contains(&id.to_string()))
    };
    folders.iter().filter(|folder| folder.bytes == 0 || !is_needed(folder)).cloned().collect()
}

impl Review {
    /// Lists the folders of all replicas in `log_dir` anew if that `is_due` or the disk lacks space,
    /// since a log adds deleted records to its folders without telling anybody. The space that the
    /// logs are about to free by themselves is subtracted from the space that `bounds` asks to free.
    pub(in crate::partition) fn search_undo_folders(
        &self,
        log_dir: usize,
        is_due: bool,
        bounds: &mut Bounds,
    ) {
        let is_short_of_space = bounds.window_ms > 0 && bounds.lacking_bytes > 0;
        if !is_due && !is_short_of_space {
            return;
        }

        let logs = &self.spec.logs;
        for replica in self.spec.table.filtered(|replica| replica.log_dir() == log_dir) {
            logs.note_folders(log_dir, &replica.name);
            if bounds.lacking_bytes > 0 {
                let leaving = logs.bytes_leaving(log_dir, &replica.name);
                bounds.lacking_bytes = bounds.lacking_bytes.saturating_sub(leaving);
            }
        }
        if is_due {
            // The notes of deleted topics may have been damaged or repaired since they were read.
            logs.review_deleted(log_dir);
        }
    }

    /// Checks and syncs the logs of deleted topics whose last epoch is not known yet, and stores
    /// that epoch.
    pub(in crate::partition) fn check_deleted_logs(
        &self,
        folders: &[Kept],
        retries: &mut Retries<'_>,
    ) {
        for kept in folders {
            let Some(deleted_log) = &kept.whole else { continue };
            if deleted_log.epoch.is_none() && retries.count_and_check(kept) {
                settle(&self.spec.logs, kept, self.spec.clock.now());
            }
        }
    }
}
