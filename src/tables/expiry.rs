//! Expires old snapshots of an Iceberg table, and deletes the files that only they or failed
//! commits have left.
//!
//! Before the commit, a note in the store lists the files of these snapshots, so that a crash forgets none. The note is
//! no proof: each file is looked for in the snapshots that remain, and any failure to read these deletes nothing.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::Result;
use crate::catalog::Entries;
use crate::commit::Moment;
use crate::folder::COMMITS_IN_FOLDER;
use crate::iceberg::manifest::{AnyFile, DELETED};
use crate::iceberg::metadata::Snapshot;
use crate::retention::expiry_times;
use crate::table::Table;
use vltava_protocol::tables::{file_name, sequence_in, version_in};
use vltava_protocol::types::Millis;
use vltava_runtime::faults::is_planted;

const NOTE_ENDING: &str = ".expired.json";
/// The most snapshots of one expiry.
const SNAPSHOTS_MAX: usize = 256;
/// The most files in the note of one expiry. Further files stay in the store.
const FILES_MAX: usize = 50_000;
/// The most folders of data that are listed for one note.
const FOLDERS_MAX: usize = 64;

/// Files that may be unused, each with a sequence number before which no manifest has it.
type DeletionCandidates = BTreeMap<String, i64>;

/// The note of one expiry, which is stored as JSON.
#[derive(Serialize, Deserialize)]
struct Note {
    /// The range of sequence numbers, from `from` up to `to`, in the names of the writer's files
    /// that are old enough now.
    from: i64,
    to: i64,
    files: DeletionCandidates,
}

impl<E: Entries> Table<'_, E> {
    /// The time of the next expiry. It waits for a few snapshots, because it adds one itself: until
    /// a quarter of the retention after the end of the second snapshot.
    pub(crate) fn expiry_due(&self, retention_ms: Millis) -> Option<Millis> {
        let snapshots = expiry_times(&self.metadata, retention_ms).ok()?.snapshots;

        // The files of dropped rows go only with the snapshot that has dropped them, and must not
        // wait for a second one.
        let oldest = snapshots.first().map(|(snapshot, _)| *snapshot);
        let is_urgent = oldest.into_iter().chain(self.metadata.current()).any(|snapshot| {
            snapshot.summary.get("operation").is_some_and(|operation| operation == "delete")
        });
        let (_, end) = snapshots.get(if is_urgent { 0 } else { 1 })?;
        Some(end.saturating_add(retention_ms / 4))
    }

    /// If an expiry is due, commits the removal of the snapshots, branches and tags whose time has
    /// ended, and then deletes the files that only they have used.
    ///
    /// `retention_ms` is the maximum age of snapshots, unless their branch or the table sets one.
    pub(crate) async fn expire(&mut self, retention_ms: Millis, moment: Moment) -> Result<()> {
        let expiry = expiry_times(&self.metadata, retention_ms)?;
        // There is no such time while deletions are paused.
        let Some(now) = moment.expiry else { return Ok(()) };
        if self.expiry_due(retention_ms).is_none_or(|due| due > now) {
            return Ok(());
        }

        let mut change = self.no_change();
        let current_manifests: BTreeSet<_> =
            self.manifests().await?.into_iter().map(|manifest| manifest.manifest_path).collect();
        // The snapshots of the main branch: the current one and its ancestors.
        let main_snapshot_ids: BTreeSet<_> =
            self.metadata.history().iter().map(|snapshot| snapshot.snapshot_id).collect();
        change
            .expired_refs
            .extend(expiry.refs.into_iter().filter(|(_, end)| *end <= now).map(|(name, _)| name));

        let mut files = DeletionCandidates::new();
        let expired =
            expiry.snapshots.into_iter().take(SNAPSHOTS_MAX).take_while(|(_, end)| *end <= now);
        for (snapshot, _) in expired {
            let is_on_main = main_snapshot_ids.contains(&snapshot.snapshot_id);
            let shared = if is_on_main { None } else { Some(&current_manifests) };
            self.collect_deletion_candidates(snapshot, shared, &mut files).await?;
            change.expired.push(snapshot.snapshot_id);
            change.mark.expired = change.mark.expired.max(snapshot.sequence_number);
            // Leave the other snapshots to the next expiry, so that the note has room for all
            // files.
            if files.len() >= FILES_MAX / 2 {
                break;
            }
        }
        // The manifests of the current snapshot are certainly still needed.
        files.retain(|url, _| !current_manifests.contains(url));

        // The note is written before the commit, so that a crash in between forgets no file. It
        // also has the range of sequence numbers that expire now (`mark.expired` before and after),
        // in which `sweep` looks for the files of failed commits.
        let note = Note { from: self.mark.expired, to: change.mark.expired, files };
        let url = self.folder.new_url(self.mark.sequence, NOTE_ENDING);
        self.folder.put(&url, serde_json::to_vec(&note)?).await?;
        self.commit(&change, moment).await?;
        self.sweep().await
    }

    /// Stores notes with which [`Self::sweep`], after the next commit, looks at all of the writer's files.
    pub(crate) async fn note_all_files(&self) -> Result<()> {
        let end = self.mark.sequence + 1;
        let commits_in_note = FOLDERS_MAX as i64 * COMMITS_IN_FOLDER;
        for from in (0..end).step_by(commits_in_note as usize) {
            let to = end.min(from + commits_in_note);
            let note = Note { from, to, files: DeletionCandidates::new() };
            let url = self.folder.new_url(self.mark.sequence, NOTE_ENDING);
            self.folder.put(&url, serde_json::to_vec(&note)?).await?;
        }
        Ok(())
    }

    /// Collects the files that may become unused when `snapshot` expires: its manifest list, its
    /// manifests, and the data files that it removed from the table.
    ///
    /// On the main branch, a later snapshot records the removal of each remaining data file. A
    /// snapshot on another branch has no such successor, so all its data files are collected,
    /// except those in manifests that the current snapshot also uses. `shared` lists these
    /// manifests, and is `None` on the main branch.
    async fn collect_deletion_candidates(
        &self,
        snapshot: &Snapshot,
        shared: Option<&BTreeSet<String>>,
        files: &mut DeletionCandidates,
    ) -> Result<()> {
        // Each candidate has the lowest sequence number of a manifest that could list it, so that
        // `unused` need not read older manifests. No manifest lists a manifest or a manifest list,
        // hence `i64::MAX` for these.
        files.insert(snapshot.manifest_list.clone(), i64::MAX);
        for manifest in self.folder.manifests(snapshot).await? {
            let is_branch_only =
                shared.is_some_and(|shared| !shared.contains(&manifest.manifest_path));
            let has_removals = manifest.added_snapshot_id == snapshot.snapshot_id
                && manifest.deleted_files_count > 0;
            if is_branch_only || has_removals {
                let listed = self.folder.files::<AnyFile>(&manifest).await?;
                let candidates =
                    listed.into_iter().filter(|file| is_branch_only || file.status == DELETED);
                // A note has room for only `FILES_MAX` files. Further ones stay in the store.
                for file in candidates.take(FILES_MAX.saturating_sub(files.len())) {
                    let since = if is_branch_only { 0 } else { file.sequence_number.unwrap_or(0) };
                    files.insert(file.data_file.file_path, since);
                }
            }
            files.insert(manifest.manifest_path, i64::MAX);
        }
        Ok(())
    }

    /// Deletes the files in the notes of earlier expiries that no snapshot uses any more, and then
    /// the notes themselves.
    ///
    /// A note also has a range of sequence numbers. The writer's files with those numbers in their
    /// names are candidates too, because failed commits may have left some.
    pub(crate) async fn sweep(&self) -> Result<()> {
        let listed = self.folder.list(&self.folder.metadata()).await?;
        let (notes, others): (Vec<_>, Vec<_>) =
            listed.into_iter().partition(|url| url.ends_with(NOTE_ENDING));

        for url in notes {
            // Skip a note whose commit this version of the table does not show yet.
            let is_committed = self.sequence_if_below(&url, i64::MAX).is_some();
            if !is_committed {
                continue;
            }

            let Note { from, to, mut files } = self.folder.json(&url).await?;
            // Old manifests become candidates too, and old metadata files that the table no longer
            // lists. `i64::MAX` says that no manifest can list such a file.
            for other in &others {
                if self.sequence_if_below(other, to).is_some() && !self.has_metadata_file(other) {
                    files.insert(other.clone(), i64::MAX);
                }
            }
            // So do old data files. They are in numbered folders, one for each `COMMITS_IN_FOLDER`
            // commits, so only the folders of the note's range are listed.
            for number in (from / COMMITS_IN_FOLDER..=to / COMMITS_IN_FOLDER).take(FOLDERS_MAX) {
                for data_url in self.folder.list(&self.folder.data(number)).await? {
                    if let Some(since) = self.sequence_if_below(&data_url, to) {
                        files.insert(data_url, since);
                    }
                }
            }

            self.folder.delete(self.unused(&files).await?).await?;
            self.folder.delete([url]).await?;
        }
        Ok(())
    }

    /// The sequence number or metadata version in the name of one of our own files, if it is below
    /// `end`. It must also be below the writers' last commit: a later file may belong to a commit
    /// that this version of the table does not show yet.
    fn sequence_if_below(&self, url: &str, end: i64) -> Option<i64> {
        // Another catalog names its metadata files like ours, and deletes them itself.
        let version = if self.entry.is_external { None } else { version_in(url) };
        sequence_in(url).or(version).filter(|number| *number < end.min(self.mark.sequence))
    }

    /// Returns the URLs of those `candidates` that no snapshot uses. Each manifest is read at most
    /// once, and only if it is recent enough to have one of them.
    async fn unused(&self, candidates: &DeletionCandidates) -> Result<Vec<String>> {
        // Each candidate comes with the lowest sequence number of a manifest that could list it.
        let oldest_sequence = candidates.values().copied().min().unwrap_or(i64::MAX);
        // Begin with all candidates, and strike out each one that is found. They are compared by
        // name.
        let mut unused = BTreeMap::from_iter(candidates.keys().map(|url| (file_name(url), url)));
        let mut searched = BTreeSet::new();

        for snapshot in &self.metadata.snapshots {
            unused.remove(file_name(&snapshot.manifest_list));
            for manifest in self.folder.manifests(snapshot).await? {
                unused.remove(file_name(&manifest.manifest_path));
                if manifest.sequence_number < oldest_sequence {
                    continue;
                }
                let is_new = searched.insert(manifest.manifest_path.clone());
                if !is_new {
                    continue;
                }

                for file in self.folder.files::<AnyFile>(&manifest).await? {
                    // A deliberate bug, which the simulator must find: files of earlier commits are
                    // missed.
                    let is_overlooked = is_planted("table-living-file-deleted")
                        && file.snapshot_id != Some(snapshot.snapshot_id);
                    if file.status != DELETED && !is_overlooked {
                        unused.remove(file_name(&file.data_file.file_path));
                    }
                }
            }
        }
        Ok(unused.into_values().cloned().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_protocol::json::{encode, has_all};

    #[test]
    fn the_samples_of_all_releases_are_read_without_loss() {
        let again = |json: &str| encode(&serde_json::from_str::<Note>(json).unwrap());
        vltava_testing::json::check_json("iceberg-expired", again, has_all);
    }
}
