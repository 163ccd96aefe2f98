//! The small files in which a broker notes facts about its store: the ledger of shared objects (`machine::ledger`), the
//! location of the objects, which the next start checks, and the master keys that remote segments need. Each log
//! directory has all of them, so they outlast a lost disk.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

use crate::machine::ledger::Ledger;
use crate::strays::Strays;
use crate::{Tiering, duration};
use vltava_log::files::{Durability, Files, remove_if_there, replace, spare_unreadable};
use vltava_log::reference::ObjectSet;
use vltava_objects::archive::{Archive, SegmentKey};
use vltava_protocol::types::{Millis, TopicIdPartition};
use vltava_replicas::remote_log::{RemoteSegment, RemoteSegmentState};
use vltava_runtime::blocking::spawn_blocking;

/// The file with the ledger.
const LEDGER: &str = "diskless-runs";
/// The file that records the objects' location in the store.
const PLACE: &str = "remote-storage-place";
/// How often the file that records the objects' location in the store is checked against the replicas.
const PLACE_EVERY: Duration = Duration::from_millis(500);
/// The note of the master keys. It is named like the partitions' key files, so that one search finds everything that
/// needs a master key.
const KEYS: &str = "encryption-keys";
/// The longest time between two checks of the master keys of all remote segments.
const KEYS_EVERY_MS: Millis = 5_000;

/// The note files. All functions block on the disks.
pub struct Notes {
    files: Arc<dyn Files>,
    dirs: Vec<PathBuf>,
    /// The ledger; none until it is read. The lock is held while it is written.
    ledger: Mutex<Option<Ledger>>,
    /// The text of the file that records the objects' location in the store, as last read or written.
    place: Mutex<String>,
    /// What the logs that were set aside need, as far as they were read.
    strays: Mutex<Strays>,
}

impl Notes {
    /// Opens the note files in the log directories `dirs`. Fails if the settings of `storage` lead
    /// to another location (the *place*: endpoint, bucket and prefix) than before, and the objects
    /// are not there.
    pub fn open(
        files: Arc<dyn Files>,
        dirs: Vec<PathBuf>,
        storage: &Archive,
    ) -> Result<Self, String> {
        let notes = Self {
            files,
            dirs,
            ledger: Mutex::default(),
            place: Mutex::default(),
            strays: Mutex::default(),
        };

        // Any log directory's copy of the file will do.
        let place = notes.read(PLACE).next().unwrap_or_default();
        let place = String::from_utf8_lossy(&place).into_owned();
        storage.check_place(&place).map_err(|why| {
            format!(
                "the key.prefix, bucket, endpoint or directory of remote storage has changed, and {why}. Go back to \
                 the place that the file {PLACE} in the log directories names, or copy the objects to the new one. To \
                 give up their records, delete that file in each log directory"
            )
        })?;
        *notes.place.lock() = place;
        Ok(notes)
    }

    /// The content of a note file in each log directory where it can be read.
    fn read(&self, name: &str) -> impl Iterator<Item = Vec<u8>> {
        self.dirs.iter().filter_map(move |dir| self.files.read(&dir.join(name)).ok())
    }

    /// Writes a note file to all log directories; empty text removes it. Fails only if all fail: some may be offline.
    fn write(&self, name: &str, text: &str) -> Result<(), String> {
        let write = |dir: &PathBuf| match text {
            "" => remove_if_there(&*self.files, &dir.join(name)),
            _ => replace(&*self.files, &dir.join(name), text.as_bytes(), Durability::All),
        };
        let outcome = self.dirs.iter().map(write).reduce(io::Result::or).unwrap_or(Ok(()));
        outcome.map_err(|error| format!("{name} cannot be written: {error}"))
    }

    /// Keeps a copy of each ledger that cannot be decoded.
    fn spare_ledgers(&self) -> io::Result<()> {
        for path in self.dirs.iter().map(|dir| dir.join(LEDGER)) {
            if let Ok(bytes) = self.files.read(&path)
                && Ledger::decode(&bytes).is_none()
            {
                spare_unreadable(&*self.files, &path, &bytes)?;
            }
        }
        Ok(())
    }

    /// Changes the ledger, which is read on first use. The change counts only once it is durable.
    fn change_ledger<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> Result<T, String> {
        let mut guard = self.ledger.lock();
        if guard.is_none() {
            self.spare_ledgers().map_err(|error| format!("{LEDGER} cannot be copied: {error}"))?;
        }
        let stored = guard.get_or_insert_with(|| {
            // Only what all log directories agree on counts.
            self.read(LEDGER)
                .filter_map(|bytes| Ledger::decode(&bytes))
                .reduce(|merged, other| merged.common(&other))
                .unwrap_or_default()
        });

        let mut changed = stored.clone();
        let outcome = change(&mut changed);
        if changed != *stored {
            self.write(LEDGER, &changed.encode())?;
            *stored = changed;
        }
        Ok(outcome)
    }

    /// Writes the file that records the objects' location.
    fn set_place(&self, text: String) -> Result<(), String> {
        let mut place = self.place.lock();
        self.write(PLACE, &text)?;
        *place = text;
        Ok(())
    }
}

impl Tiering {
    /// Changes the ledger, on the blocking pool.
    pub(super) async fn change_ledger<T: Send + 'static>(
        &self,
        change: impl FnOnce(&mut Ledger) -> T + Send + 'static,
    ) -> Result<T, String> {
        let notes = self.node.notes.clone();
        spawn_blocking(move || notes.change_ledger(change))
            .await
            .map_err(|error| error.to_string())?
    }

    /// The shared objects that stray logs, which were set aside, still need.
    pub(super) async fn needs_of_strays(&self) -> Result<ObjectSet, String> {
        let notes = self.node.notes.clone();
        let table = self.node.table.clone();
        let reading = spawn_blocking(move || {
            notes.strays.lock().needs(&*notes.files, &notes.dirs, |partition| {
                Some(table.find(partition)?.is_diskless())
            })
        });
        reading.await.map_err(|error| error.to_string())?
    }

    /// Keeps the file that records the objects' location in the store up to date. Never returns.
    pub(super) async fn keep_place_note(&self) {
        let mut copy = None;
        let mut is_caught_up = false;
        loop {
            tokio::time::sleep(PLACE_EVERY).await;
            let Some(note) = self.place_note(&mut copy) else { continue };
            if note == *self.node.notes.place.lock() {
                continue;
            }
            if !is_caught_up {
                // A broker that has just started may not know all topics yet.
                is_caught_up = self.confirm_deleted(Vec::new()).await.is_ok();
                continue;
            }

            let notes = self.node.notes.clone();
            // A failed write of the location file is retried at the next check.
            drop(spawn_blocking(move || notes.set_place(note)).await);
        }
    }

    /// Keeps the file that lists the needed master keys up to date. Returns only if no remote segment is encrypted.
    pub(super) async fn keep_keys_note(&self) {
        let mut written = None;
        let mut is_caught_up = false;
        while self.tier().storage.is_encrypted() {
            let interval_ms = self.tier().config.load().remote_log_manager_task_interval_ms();
            tokio::time::sleep(duration(interval_ms.min(KEYS_EVERY_MS))).await;
            is_caught_up = is_caught_up || self.confirm_deleted(Vec::new()).await.is_ok();
            if let Some(note) = self.keys_note()
                && is_caught_up
                && written.as_ref() != Some(&note)
            {
                let notes = self.node.notes.clone();
                let writing = spawn_blocking(move || notes.write(KEYS, &note).ok().map(|()| note));
                written = writing.await.ok().flatten();
            }
        }
    }

    /// Updates the note files at a graceful stop. The logs are synced right afterwards.
    pub(super) fn finish_notes(&self) {
        let notes = &self.node.notes;
        let unsettled = self.tier().diskless.first_unsettled();
        let mut outcome = Ok(());
        if unsettled.number > 0 {
            outcome = notes.change_ledger(|ledger| ledger.cover_before(unsettled));
        }

        let has_place = !notes.place.lock().is_empty();
        if let Some(note) = self.place_note(&mut None)
            && !has_place
            && !note.is_empty()
        {
            outcome = outcome.and(notes.set_place(note));
        }
        if let Err(why) = outcome {
            tracing::warn!("{why}");
        }
    }

    /// Returns the text of the file that records where the replicas' objects are stored. `None`
    /// while their remote segments are unknown.
    ///
    /// The text names one remote segment, the `witness`, by which the next start can check the
    /// location. The caller keeps it between calls, so that the text changes only when it is gone.
    fn place_note(&self, witness: &mut Option<SegmentKey>) -> Option<String> {
        witness.take_if(|key| !self.has_finished_segment(key));

        let replicas = self.node.table.all();
        if witness.is_none() {
            // `rank` prefers a segment under the configured prefix, and then the one that expires last.
            let mut candidates = Vec::new();
            for replica in replicas.iter().filter(|replica| replica.is_tiered()) {
                // No note is written until the remote log metadata of all replicas is read.
                let segments = self.tier().segments(&replica.id)?;
                let finished =
                    segments.iter().filter(|segment| segment.state == RemoteSegmentState::Finished);
                let best = finished.max_by_key(|segment| rank(segment));
                candidates.extend(best.map(|best| (rank(best), segments.key(best))));
            }
            *witness = candidates.into_iter().max_by_key(|(rank, _)| *rank).map(|(_, key)| key);
        }

        // The shared objects of diskless topics are stored under the cluster's id.
        let is_diskless = replicas.iter().any(|replica| replica.is_diskless());
        let cluster_id = is_diskless.then_some(self.node.cluster_id.as_str());
        Some(self.tier().storage.place_note(cluster_id, witness.as_ref()))
    }

    /// Whether the remote log metadata has the segment `key` as finished.
    fn has_finished_segment(&self, key: &SegmentKey) -> bool {
        let id = TopicIdPartition { topic_id: key.topic_id, partition: key.partition };
        let Some(segments) = self.tier().segments(&id) else { return false };
        segments.get(key.id).is_some_and(|segment| segment.state == RemoteSegmentState::Finished)
    }
}

/// Ranks remote segments for the location file. The best is under the configured prefix and expires last.
fn rank(copy: &RemoteSegment) -> (bool, Millis) {
    (copy.custom_metadata().is_none(), copy.changed_at)
}
