//! Checks a saved node that has no list of its files, by comparing the files with each other.
//! Changes nothing.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::{Files, refuse};
use vltava_log::checkpoint;
use vltava_protocol::error::Error;
use vltava_protocol::types::{METADATA_TOPIC, Offset};
use vltava_protocol::wire::records::BatchHeader;

/// Checks that the log directory `dir` is complete: each index has its segment, each segment consists
/// of whole batches, and each log reaches its recovery point.
///
/// `dir` and the names in `files` are relative to `root`.
pub(super) fn check(root: &Path, dir: &Path, files: &Files) -> Result<(), Error> {
    require(files, &dir.join("meta.properties"))?;

    // The files are sorted, so the last segment of a log gives its end offset.
    let mut end_offsets = BTreeMap::new();
    for (name, (size, _)) in files {
        // Skip the files of logs that were deleted or set aside.
        let Some(log) = name.parent().filter(|log| is_live(log)) else { continue };
        match name.extension().and_then(|extension| extension.to_str()) {
            Some("index" | "timeindex") => require(files, &name.with_extension("log"))?,
            Some("log") => {
                let Some(end) = end_offset(&root.join(name), *size) else {
                    return refuse(format!("{} has changed", name.display()));
                };
                end_offsets.insert(log, end);
            }
            _ => {}
        }
    }

    // Each log must reach its recovery point, up to which it was flushed. The metadata log must have
    // at least one record.
    let flushed = recovery_points(&root.join(dir)).filter(|(_, required_end)| *required_end > 0);
    let metadata_log = (format!("{METADATA_TOPIC}-0"), 1);
    for (name, required_end) in flushed.chain([metadata_log]) {
        let log = dir.join(name);
        require(files, &log.join("partition.metadata"))?;
        if end_offsets.get(log.as_path()).is_none_or(|end| *end < required_end) {
            return refuse(format!("{} lacks records", log.display()));
        }
    }
    Ok(())
}

fn require(files: &Files, name: &Path) -> Result<(), Error> {
    if files.contains_key(name) { Ok(()) } else { refuse(format!("{} is missing", name.display())) }
}

/// Whether `log` is the folder of a partition. The name of a log that was deleted or set aside does
/// not end with the partition's number.
fn is_live(log: &Path) -> bool {
    log.to_string_lossy().ends_with(|letter: char| letter.is_ascii_digit())
}

/// Returns the folder name and the recovery point of each partition in the log directory `dir`. An
/// unreadable checkpoint counts as empty.
fn recovery_points(dir: &Path) -> impl Iterator<Item = (String, Offset)> + use<> {
    let bytes = fs::read(dir.join("recovery-point-offset-checkpoint")).unwrap_or_default();
    checkpoint::decode(&bytes, |words| match words {
        [topic, index, offset] => {
            Some((format!("{topic}-{index}"), offset.parse::<Offset>().ok()?))
        }
        _ => None,
    })
    .unwrap_or_default()
    .into_iter()
}

/// Returns the offset after the last record of `segment`, or `None` unless the file consists of
/// whole batches.
fn end_offset(segment: &Path, size: u64) -> Option<Offset> {
    let file = File::open(segment).ok()?;
    let mut position = 0;
    let mut end = segment.file_stem()?.to_str()?.parse().ok()?;
    while position < size {
        let mut bytes = [0; BatchHeader::SIZE];
        file.read_exact_at(&mut bytes, position).ok()?;
        let header = BatchHeader::parse(&bytes).ok()??;
        position += header.size_in_bytes() as u64;
        end = header.next_offset();
    }
    (position == size).then_some(end)
}
