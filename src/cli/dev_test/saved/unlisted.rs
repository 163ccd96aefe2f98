//! Checks a saved node without a list of its files, by the traces that they leave in each other. Changes nothing.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::{Files, refuse};
use vltava_log::checkpoint;
use vltava_protocol::error::Error;
use vltava_protocol::types::{METADATA_TOPIC, Offset};
use vltava_protocol::wire::records::BatchHeader;

/// Checks the `files` of the log directory `dir`. All their names are relative to `root`.
pub(super) fn check(root: &Path, dir: &Path, files: &Files) -> Result<(), Error> {
    let require = |name: &Path| {
        if files.contains_key(name) {
            Ok(())
        } else {
            refuse(format!("{} is missing", name.display()))
        }
    };
    require(&dir.join("meta.properties"))?;
    let mut ends = BTreeMap::new();
    for (name, (size, _)) in files {
        // The folder of a log that was deleted or set aside does not end with its partition.
        let is_live = |log: &&Path| log.to_string_lossy().ends_with(|it: char| it.is_ascii_digit());
        let Some(log) = name.parent().filter(is_live) else { continue };
        match name.extension().and_then(|extension| extension.to_str()) {
            Some("index" | "timeindex") => require(&name.with_extension("log"))?,
            Some("log") => {
                let Some(end) = end_of(&root.join(name), *size) else {
                    return refuse(format!("{} has changed", name.display()));
                };
                ends.insert(log, end);
            }
            _ => {}
        }
    }
    let flushed = fs::read(root.join(dir).join("recovery-point-offset-checkpoint"));
    let flushed = checkpoint::decode(&flushed.unwrap_or_default(), |words| match words {
        [topic, index, offset] => {
            Some((format!("{topic}-{index}"), offset.parse::<Offset>().ok()?))
        }
        _ => None,
    })
    .unwrap_or_default()
    .into_iter()
    .filter(|(_, offset)| *offset > 0);
    for (name, offset) in flushed.chain([(format!("{METADATA_TOPIC}-0"), 1)]) {
        let log = dir.join(name);
        require(&log.join("partition.metadata"))?;
        if ends.get(log.as_path()).is_none_or(|end| *end < offset) {
            return refuse(format!("{} lacks records", log.display()));
        }
    }
    Ok(())
}

/// The offset after a segment; none unless it consists of whole batches.
fn end_of(segment: &Path, size: u64) -> Option<Offset> {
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
