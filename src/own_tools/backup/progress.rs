//! The files that a backup has written so far. If it fails or is killed, the next backup reuses them.
//!
//! A failed backup's files are reused only if the partition still has their last record, as with a finished backup.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::manifest::File;
use super::place::Place;

const NAME: &str = "unfinished.json";
/// The progress file is written after this many bytes of records, or after a hundred times its own
/// size if that is more, because a bucket may keep each version.
const BYTES_BETWEEN: u64 = 256 << 20;
/// How long a failed backup tries to write the progress file.
const LAST_WRITE_MAX: Duration = Duration::from_secs(10);

/// The contents of the progress file.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Progress {
    /// The last finished backup. This progress is obsolete when another one finishes.
    after: Option<String>,
    /// All files of each partition that has new ones, by `TOPIC_ID/PARTITION`.
    partitions: BTreeMap<String, Vec<File>>,
    /// The bytes of records backed up since the progress file was last written. `stored_bytes` is that file's size.
    #[serde(skip)]
    unnoted_bytes: u64,
    #[serde(skip)]
    stored_bytes: u64,
}

impl Progress {
    /// Reads the progress of failed backups since backup `after`. If unreadable, their records are copied again.
    pub(super) async fn read(place: &Place, after: Option<String>) -> Self {
        let bytes = place.get(NAME).await.ok().flatten().unwrap_or_default();
        let progress =
            serde_json::from_slice::<Self>(&bytes).ok().filter(|progress| progress.after == after);
        progress.unwrap_or_else(|| Self { after, ..Self::default() })
    }

    /// The files of a partition, if a failed backup has added some.
    pub(super) fn files(&self, partition: &str) -> Option<Vec<File>> {
        self.partitions.get(partition).cloned()
    }

    /// Forgets a partition whose files no later backup may reuse.
    pub(super) fn forget(&mut self, partition: &str) {
        self.partitions.remove(partition);
    }

    /// Notes that the last of a partition's files is new.
    pub(super) async fn add(&mut self, place: &Place, partition: &str, files: &[File]) {
        let Some((new, old)) = files.split_last() else { return };
        let noted = self.partitions.entry(partition.to_owned()).or_default();
        if noted.len() != old.len() || noted.last() != old.last() {
            *noted = old.to_vec();
        }
        noted.push(new.clone());
        self.unnoted_bytes += new.bytes;
        if self.unnoted_bytes >= BYTES_BETWEEN.max(100 * self.stored_bytes) {
            self.write(place).await;
        }
    }

    /// Saves the unwritten progress after a failure. The storage itself may be what failed.
    pub(super) async fn keep(&mut self, place: &Place) {
        if self.unnoted_bytes > 0 {
            let _ = tokio::time::timeout(LAST_WRITE_MAX, self.write(place)).await;
        }
    }

    async fn write(&mut self, place: &Place) {
        let bytes = serde_json::to_vec(self).expect("strings and numbers always serialise to JSON");
        self.unnoted_bytes = 0;
        self.stored_bytes = bytes.len() as u64;
        // Ignore errors: the progress file is optional. If the storage refuses all writes, the next record file fails.
        let _ = place.put(NAME, &bytes).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_files_of_a_failed_backup_count_until_one_is_finished() {
        let folder = tempfile::tempdir().expect("a folder");
        let place = Place::new(&folder.path().display().to_string(), true).expect("a directory");
        let read = async |after: &str| Progress::read(&place, Some(after.to_owned())).await;
        let files = [(1, 1), (2, BYTES_BETWEEN), (3, 1)].map(|(until, bytes)| File {
            until,
            bytes,
            ..File::default()
        });
        let mut progress = read("monday").await;
        progress.add(&place, "t/0", &files[..2]).await;
        progress.add(&place, "t/0", &files).await;
        assert_eq!(read("monday").await.files("t/0").as_deref(), Some(&files[..2]), "it is killed");
        progress.keep(&place).await;
        assert_eq!(read("monday").await.files("t/0").as_deref(), Some(&files[..]), "it fails");
        assert_eq!(read("tuesday").await.files("t/0"), None);
        // The log was truncated, and is copied again.
        progress.add(&place, "t/0", &files[2..]).await;
        assert_eq!(progress.files("t/0").as_deref(), Some(&files[2..]));
    }
}
