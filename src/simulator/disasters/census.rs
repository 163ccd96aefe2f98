//! Finds the records on a machine's disks by reading its files. It trusts no index and no checkpoint, and asks no node.

use std::path::{Path, PathBuf};

use super::TOPIC;
use super::receipts::Values;
use crate::clients::records;
use crate::home::{DISKS, Home};
use vltava_log::files::Files;
use vltava_log::names::{self, Directory};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::records::split;

/// The records of the topic on some disks.
#[derive(Default)]
pub(super) struct Census {
    /// The records of logs, from offset 0 up to the first damaged or missing one.
    pub(super) in_logs: Values,
    /// The intact records of logs after that.
    pub(super) behind_damage: Values,
    /// The first missing offset of each gap in those logs.
    pub(super) gaps: Vec<(TopicPartition, Offset)>,
    /// The records in strays, and in other folders beside the logs.
    pub(super) aside: Values,
}

impl Census {
    pub(super) fn of<'a>(homes: impl IntoIterator<Item = &'a Home>) -> Self {
        let mut census = Self::default();
        for (home, disk) in homes.into_iter().flat_map(|home| DISKS.map(|disk| (home, disk))) {
            let mut last_folder = PathBuf::new();
            let mut next = 0;
            let mut is_whole = true;
            for path in files_below(home.files(), Path::new(disk)) {
                let text = path.to_string_lossy();
                let folder = path.parent().unwrap_or(&path);
                if !text.contains(TOPIC) || !text.ends_with(names::LOG) || text.contains("-delete")
                {
                    continue;
                }
                if last_folder != folder {
                    last_folder = folder.to_owned();
                    next = 0;
                    is_whole = true;
                }
                let name = folder.strip_prefix(disk).unwrap_or(folder).to_string_lossy();
                let records = intact(&home.files().read(&path).unwrap_or_default());
                let (false, Directory::Partition(place)) =
                    (name.contains('/'), names::directory(&name))
                else {
                    census.aside.extend(records.into_iter().map(|(_, value)| value));
                    continue;
                };
                for (offset, value) in records {
                    if offset != next {
                        census.gaps.push((place.clone(), next));
                        is_whole = false;
                    }
                    next = offset + 1;
                    if is_whole {
                        census.in_logs.insert(value)
                    } else {
                        census.behind_damage.insert(value)
                    };
                }
            }
        }
        census
    }
}

/// The records of all batches with a right checksum, wherever in `bytes` they begin.
fn intact(mut bytes: &[u8]) -> Vec<(i64, String)> {
    let mut found = Vec::new();
    while !bytes.is_empty() {
        let batch = split(bytes).next().and_then(Result::ok);
        let read = batch.and_then(|batch| {
            Some((records::parse(batch.bytes(), Vec::new(), 0).ok()?.0, batch.bytes().len()))
        });
        let (records, size) = read.unwrap_or((Vec::new(), 1));
        found.extend(records);
        bytes = &bytes[size..];
    }
    found
}

/// All files below a directory. Those of one folder are together, and sorted.
pub(super) fn files_below(files: &dyn Files, directory: &Path) -> Vec<PathBuf> {
    let mut entries = files.list(directory).unwrap_or_default();
    entries.sort_by_key(|entry| (entry.is_dir, entry.name.clone()));
    let below = entries.into_iter().flat_map(|entry| {
        if entry.is_dir {
            files_below(files, &directory.join(entry.name))
        } else {
            vec![directory.join(entry.name)]
        }
    });
    below.collect()
}
