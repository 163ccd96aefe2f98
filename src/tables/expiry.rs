//! Expires old snapshots, and deletes the files that only they or failed commits have left.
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
use crate::retention::ends;
use crate::table::Table;
use vltava_protocol::tables::{file_name, sequence_in, version_in};
use vltava_protocol::types::Millis;
use vltava_runtime::faults::is_planted;

const NOTE_ENDING: &str = ".expired.json";
/// The most snapshots of one expiry, and the most files in its note. Further files stay in the store.
const SNAPSHOTS_MAX: usize = 256;
const FILES_MAX: usize = 50_000;
/// The most folders of data that are listed for one note.
const FOLDERS_MAX: usize = 64;

/// Files that may be unused, each with a sequence number before which no manifest has it.
type Suspects = BTreeMap<String, i64>;

#[derive(Serialize, Deserialize)]
struct Note {
    /// The sequence numbers in the names of the writer's files that are old enough now.
    from: i64,
    to: i64,
    files: Suspects,
}

impl<E: Entries> Table<'_, E> {
    /// The time of the next expiry. It waits for a few snapshots, because it adds one itself.
    pub(crate) fn expiry_due(&self, retention_ms: Millis) -> Option<Millis> {
        let all = ends(&self.metadata, retention_ms).ok()?.snapshots;
        // The files of dropped rows go only with the snapshot that has dropped them, and must not wait for more.
        let drops = |it: &Snapshot| it.summary.get("operation").is_some_and(|it| it == "delete");
        let is_urgent =
            all.first().map(|it| it.0).into_iter().chain(self.metadata.current()).any(drops);
        Some(all.get(usize::from(!is_urgent))?.1.saturating_add(retention_ms / 4))
    }

    pub(crate) async fn expire(&mut self, retention_ms: Millis, at: Moment) -> Result<()> {
        let all = ends(&self.metadata, retention_ms)?;
        let due = self.expiry_due(retention_ms);
        let Some(now) = at.expiry.filter(|now| due.is_some_and(|due| due <= *now)) else {
            return Ok(());
        };
        let mut change = self.no_change();
        let mut files = Suspects::new();
        let current =
            BTreeSet::from_iter(self.manifests().await?.into_iter().map(|it| it.manifest_path));
        let main = BTreeSet::from_iter(self.metadata.history().iter().map(|it| it.snapshot_id));
        change
            .expired_refs
            .extend(all.refs.into_iter().filter(|(_, end)| *end <= now).map(|it| it.0));
        for (snapshot, _) in
            all.snapshots.into_iter().take(SNAPSHOTS_MAX).take_while(|(_, end)| *end <= now)
        {
            let shared = (!main.contains(&snapshot.snapshot_id)).then_some(&current);
            self.suspect(snapshot, shared, &mut files).await?;
            change.expired.push(snapshot.snapshot_id);
            change.mark.expired = change.mark.expired.max(snapshot.sequence_number);
            if files.len() >= FILES_MAX / 2 {
                break;
            }
        }
        files.retain(|url, _| !current.contains(url));
        let note = Note { from: self.mark.expired, to: change.mark.expired, files };
        let url = self.folder.new_url(self.mark.sequence, NOTE_ENDING);
        self.folder.put(&url, serde_json::to_vec(&note)?).await?;
        self.commit(&change, at).await?;
        self.sweep().await
    }

    /// Adds the metadata of a snapshot, and the data files that it has removed from the table. One beside the main
    /// branch has no successor that would name its other files, so all count but those of the `shared` manifests.
    async fn suspect(
        &self,
        snapshot: &Snapshot,
        shared: Option<&BTreeSet<String>>,
        files: &mut Suspects,
    ) -> Result<()> {
        files.insert(snapshot.manifest_list.clone(), i64::MAX);
        for manifest in self.folder.manifests(snapshot).await? {
            let is_apart = shared.is_some_and(|it| !it.contains(&manifest.manifest_path));
            if is_apart
                || (manifest.added_snapshot_id == snapshot.snapshot_id
                    && manifest.deleted_files_count > 0)
            {
                let all = self.folder.files::<AnyFile>(&manifest).await?.into_iter();
                let gone = all.filter(|file| is_apart || file.status == DELETED);
                for file in gone.take(FILES_MAX.saturating_sub(files.len())) {
                    files.insert(
                        file.data_file.file_path,
                        file.sequence_number.filter(|_| !is_apart).unwrap_or(0),
                    );
                }
            }
            files.insert(manifest.manifest_path, i64::MAX);
        }
        Ok(())
    }

    /// Deletes the unused files of all notes, and then the notes.
    pub(crate) async fn sweep(&self) -> Result<()> {
        // A later file may belong to a commit that this version of the table does not show yet.
        let before = |url: &str, end: i64| {
            // Another catalog names its metadata files like ours, and deletes them itself.
            let version = version_in(url).filter(|_| !self.entry.is_external);
            sequence_in(url).or(version).filter(|it| *it < end.min(self.mark.sequence))
        };
        let listed = self.folder.list(&self.folder.metadata()).await?;
        let (notes, others): (Vec<_>, Vec<_>) =
            listed.into_iter().partition(|url| url.ends_with(NOTE_ENDING));
        for url in notes.into_iter().filter(|url| before(url, i64::MAX).is_some()) {
            let Note { from, to, mut files } = self.folder.json(&url).await?;
            let old = others
                .iter()
                .filter(|url| before(url, to).is_some() && !self.has_metadata_file(url));
            files.extend(old.map(|url| (url.clone(), i64::MAX)));
            for number in (from / COMMITS_IN_FOLDER..=to / COMMITS_IN_FOLDER).take(FOLDERS_MAX) {
                let data = self.folder.list(&self.folder.data(number)).await?.into_iter();
                files.extend(data.filter_map(|url| before(&url, to).map(|since| (url, since))));
            }
            self.folder.delete(self.unused(&files).await?).await?;
            self.folder.delete([url]).await?;
        }
        Ok(())
    }

    /// Those of the `suspects` that no snapshot has.
    async fn unused(&self, suspects: &Suspects) -> Result<Vec<String>> {
        let since = suspects.values().copied().min().unwrap_or(i64::MAX);
        let mut unused = BTreeMap::from_iter(suspects.keys().map(|url| (file_name(url), url)));
        let mut searched = BTreeSet::new();
        for snapshot in &self.metadata.snapshots {
            unused.remove(file_name(&snapshot.manifest_list));
            for manifest in self.folder.manifests(snapshot).await? {
                unused.remove(file_name(&manifest.manifest_path));
                if manifest.sequence_number < since
                    || !searched.insert(manifest.manifest_path.clone())
                {
                    continue;
                }
                for file in self.folder.files::<AnyFile>(&manifest).await? {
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
