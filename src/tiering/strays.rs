//! The shared objects that stray logs refer to. The metadata does not list such a log, but the metadata may be older
//! than the log, or come from new controllers. So the objects stay for as long as the directory does. The same
//! holds for references that were cut from a log, and may have been acknowledged.
//!
//! A *stray* is a log directory that no replica uses any more, and that was *set aside* under
//! another name. *Shared objects* hold the batches of diskless topics, whose logs have only
//! references to them.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use vltava_log::files::Files;
use vltava_log::kept::Kind;
use vltava_log::names::{self, Directory};
use vltava_log::reference::{ObjectSet, Reference};
use vltava_protocol::types::{METADATA_TOPIC, TopicPartition};
use vltava_protocol::wire::records::split;

/// A larger segment has no references to shared objects: a segment that has any is closed at half of this size.
const SEGMENT_BYTES_MAX: u64 = 16 << 20;

/// The shared objects that each stray directory refers to, cached because these directories never change.
#[derive(Default)]
pub(super) struct Strays(BTreeMap<PathBuf, ObjectSet>);

impl Strays {
    /// Returns the shared objects that the stray logs and the folders of cut records in the log
    /// directories `dirs` refer to. Blocks on the disks.
    ///
    /// `is_diskless` gives `None` for a partition of which this node has no replica. Such a log is
    /// not set aside yet, and makes the call fail.
    pub(super) fn needs(
        &mut self,
        files: &dyn Files,
        dirs: &[PathBuf],
        is_diskless: impl Fn(&TopicPartition) -> Option<bool>,
    ) -> Result<ObjectSet, String> {
        let mut present = find_set_aside(files, dirs, is_diskless)?;
        // Update the cache: forget the directories that are gone, and read the new ones.
        self.0.retain(|path, _| present.contains(path));

        present.sort();
        for path in present {
            if self.0.contains_key(&path) {
                continue;
            }
            let needs = needs_in(files, &path)
                .map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
            if needs.newest().next().is_some() {
                tracing::warn!(path = %path.display(),
                    "a log that is set aside refers to shared objects: they stay until the directory is removed");
            }
            self.0.insert(path, needs);
        }

        let mut total = ObjectSet::default();
        for needs in self.0.values() {
            total.join(needs);
        }
        Ok(total)
    }
}

/// Lists the stray directories in the log directories `dirs`, and the folders of truncated records
/// in them and in diskless logs. Fails if a partition's directory belongs to no replica, for which
/// `is_diskless` returns `None`.
fn find_set_aside(
    files: &dyn Files,
    dirs: &[PathBuf],
    is_diskless: impl Fn(&TopicPartition) -> Option<bool>,
) -> Result<Vec<PathBuf>, String> {
    let mut paths = Vec::new();
    for dir in dirs {
        // An offline directory can be skipped: its replicas block the sweep anyway.
        for entry in files.list(dir).unwrap_or_default().iter().filter(|entry| entry.is_dir) {
            let path = dir.join(&entry.name);
            match names::directory(&entry.name) {
                Directory::Stray(_) => paths.push(path.clone()),
                Directory::Partition(partition) if partition.topic != METADATA_TOPIC => {
                    let Some(is_diskless) = is_diskless(&partition) else {
                        return Err(format!(
                            "the log directory has a folder for {partition}, but this broker \
                             has no replica of that partition"
                        ));
                    };
                    if !is_diskless {
                        continue;
                    }
                }
                _ => continue,
            }

            // Both a stray and a diskless log may have folders with truncated records.
            let inside =
                files.list(&path).map_err(|error| format!("{}: {error}", path.display()))?;
            let cuts = inside
                .iter()
                .filter(|entry| entry.is_dir && entry.name.starts_with(Kind::Aside.name()));
            paths.extend(cuts.map(|folder| path.join(&folder.name)));
        }
    }
    Ok(paths)
}

/// The shared objects that the segments in `dir` refer to. Damaged references are skipped.
fn needs_in(files: &dyn Files, dir: &Path) -> io::Result<ObjectSet> {
    let mut needs = ObjectSet::default();
    let mut entries = files.list(dir)?;
    entries.sort();
    for entry in entries.iter().filter(|entry| entry.name.ends_with(names::LOG)) {
        let path = dir.join(&entry.name);
        if files.len(&path)? <= SEGMENT_BYTES_MAX {
            for batch in split(&files.read(&path)?).map_while(Result::ok) {
                if let Ok(Some(reference)) = Reference::parse(&batch) {
                    needs.add(reference.object);
                }
            }
        }
    }
    Ok(needs)
}
