//! Finds the records on a machine's disks by reading its files, to learn which of them have
//! survived a simulated disaster. It trusts no index and no checkpoint, and asks no node.

use std::path::{Path, PathBuf};

use super::TOPIC;
use super::receipts::Values;
use crate::clients::records;
use crate::home::{DISKS, Machine};
use vltava_log::files::Files;
use vltava_log::names::{self, Directory};
use vltava_protocol::types::{Offset, TopicPartition};
use vltava_protocol::wire::records::split;

/// The records of the topic on some disks.
#[derive(Default)]
pub(super) struct Census {
    /// The records in partition logs, from offset 0 up to the first damaged or missing record.
    pub(super) in_logs: Values,
    /// The intact records in partition logs that come after a damaged or missing record.
    pub(super) behind_damage: Values,
    /// The first missing offset of each gap in those logs.
    pub(super) gaps: Vec<(TopicPartition, Offset)>,
    /// The records that are *set aside*: in stray logs, and in other folders that no node serves.
    pub(super) aside: Values,
}

impl Census {
    /// Reads all segments of the topic on the disks of these machines.
    pub(super) fn read<'a>(machines: impl IntoIterator<Item = &'a Machine>) -> Self {
        let mut census = Self::default();
        for machine in machines {
            for disk in DISKS {
                census.add_disk(machine.files(), disk);
            }
        }
        census
    }

    /// Sorts the records in the topic's segments on one disk into the sets of this census:
    ///
    /// - `in_logs`: those of a partition's log, from offset 0 up to the first gap.
    /// - `behind_damage`: those of such a log after a gap.
    /// - `aside`: those in a folder that no node serves.
    ///
    /// Logs that await deletion do not count.
    fn add_disk(&mut self, files: &dyn Files, disk: &str) {
        let mut last_folder = PathBuf::new();
        let mut next_offset = 0;
        let mut has_gap = false;
        for path in files_below(files, Path::new(disk)) {
            let text = path.to_string_lossy();
            let folder = path.parent().unwrap_or(&path);
            if !text.contains(TOPIC) || !text.ends_with(names::LOG) || text.contains("-delete") {
                continue;
            }
            // The segments of one log come together and in order. Each log must begin at offset 0.
            if last_folder != folder {
                last_folder = folder.to_owned();
                next_offset = 0;
                has_gap = false;
            }

            // Only a partition's folder directly in the log directory is a log that a node serves.
            let name = folder.strip_prefix(disk).unwrap_or(folder).to_string_lossy();
            let records = intact_records(&files.read(&path).unwrap_or_default());
            let tp = match names::directory(&name) {
                Directory::Partition(tp) if !name.contains('/') => tp,
                _ => {
                    self.aside.extend(records.into_iter().map(|(_, value)| value));
                    continue;
                }
            };

            for (offset, value) in records {
                if offset != next_offset {
                    self.gaps.push((tp.clone(), next_offset));
                    has_gap = true;
                }
                next_offset = offset + 1;
                if has_gap {
                    self.behind_damage.insert(value);
                } else {
                    self.in_logs.insert(value);
                }
            }
        }
    }
}

/// The offsets and values of the records in all batches with a right checksum, wherever in `bytes`
/// they begin.
fn intact_records(mut bytes: &[u8]) -> Vec<(i64, String)> {
    let mut intact = Vec::new();
    while !bytes.is_empty() {
        let batch = split(bytes).next().and_then(Result::ok);
        let read = batch.and_then(|batch| {
            Some((records::parse(batch.bytes(), Vec::new(), 0).ok()?.0, batch.bytes().len()))
        });
        // If no valid batch starts here, try the next byte.
        let (records, size) = read.unwrap_or((Vec::new(), 1));
        intact.extend(records);
        bytes = &bytes[size..];
    }
    intact
}

/// All files below a directory. Those of one folder are together, and sorted.
pub(super) fn files_below(files: &dyn Files, directory: &Path) -> Vec<PathBuf> {
    let mut entries = files.list(directory).unwrap_or_default();
    entries.sort_by_key(|entry| (entry.is_dir, entry.name.clone()));

    let mut paths = Vec::new();
    for entry in entries {
        let path = directory.join(entry.name);
        if entry.is_dir {
            paths.extend(files_below(files, &path));
        } else {
            paths.push(path);
        }
    }
    paths
}
