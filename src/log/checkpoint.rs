//! Kafka's checkpoint files: a version, a count, and a line for each entry.
//!
//! ```text
//! 0
//! 2
//! orders 0 4711
//! orders 1 12
//! ```
//!
//! A checkpoint file is always replaced as a whole.
//!
//! Two kinds of files have this format: the four files of a log directory, with an offset for each partition, and a
//! partition's own file of leader epochs ([`crate::epochs`]). They only save work: a damaged one is ignored
//! (`log::manager`) or rebuilt.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::io;
use std::path::Path;

use crate::files::{Durability, Files, replace};
use vltava_protocol::error::Error;
use vltava_protocol::types::{Offset, TopicPartition};

/// The recovery point of each log: all records below it are synced.
pub const RECOVERY_POINTS: &str = "recovery-point-offset-checkpoint";
/// The high watermark of each log.
pub const HIGH_WATERMARKS: &str = "replication-offset-checkpoint";
/// The log start offset of each log, if it is not that of the first segment.
pub const LOG_START_OFFSETS: &str = "log-start-offset-checkpoint";
/// For each log, the offset below which all records are compacted.
pub const CLEANER_OFFSETS: &str = "cleaner-offset-checkpoint";

pub type Offsets = BTreeMap<TopicPartition, Offset>;

/// The text of a checkpoint of version 0 with these lines.
pub fn encode<T: Display>(lines: impl ExactSizeIterator<Item = T>) -> String {
    let mut text = format!("0\n{}\n", lines.len());
    for line in lines {
        writeln!(text, "{line}").expect("writing to a String cannot fail");
    }
    text
}

/// Parses a checkpoint file: a line with the version, a line with the number of entries, and the
/// entries. `parse_entry` gets the words of each entry's line, and returns `None` if they are
/// malformed. The error describes the damage.
pub fn decode<T>(
    bytes: &[u8],
    parse_entry: impl Fn(&[&str]) -> Option<T>,
) -> Result<Vec<T>, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "not text")?;
    let mut lines = text.lines();
    match lines.next().map(str::trim) {
        Some("0") => {}
        Some(version) => return Err(format!("version {version:?} is unknown")),
        None => return Err("empty".into()),
    }
    let count: usize = lines.next().and_then(|line| line.trim().parse().ok()).ok_or("no count")?;

    let entries = lines
        .filter(|line| !line.trim().is_empty())
        .map(|line| {
            let words: Vec<_> = line.split_whitespace().collect();
            parse_entry(&words).ok_or_else(|| format!("malformed line {line:?}"))
        })
        .collect::<Result<Vec<_>, _>>()?;

    if entries.len() == count {
        Ok(entries)
    } else {
        Err(format!("{} lines instead of {count}", entries.len()))
    }
}

/// Reads the offsets in `path`. A missing file has none, and neither has an empty one, as Kafka creates it.
pub fn read(files: &dyn Files, path: &Path) -> Result<Offsets, Error> {
    let bytes = match files.read(path) {
        Ok(bytes) if bytes.is_empty() => return Ok(Offsets::new()),
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Offsets::new()),
        Err(error) => return Err(Error::io(path.display())(error)),
    };

    let entries = decode(&bytes, |words| match words {
        [topic, partition, offset] => {
            Some((TopicPartition::new(*topic, partition.parse().ok()?), offset.parse().ok()?))
        }
        _ => None,
    })
    .map_err(|what| Error::Corrupt(format!("{}: {what}", path.display())))?;
    Ok(entries.into_iter().collect())
}

/// The text of a checkpoint of offsets.
pub(crate) fn text<'a>(offsets: impl IntoIterator<Item = (&'a TopicPartition, Offset)>) -> String {
    let lines: Vec<_> = offsets
        .into_iter()
        .map(|(id, offset)| format!("{} {} {offset}", id.topic, id.partition))
        .collect();
    encode(lines.iter())
}

/// Replaces the text in `path`, durably.
pub(crate) fn write(files: &dyn Files, path: &Path, text: &str) -> Result<(), Error> {
    replace(files, path, text.as_bytes(), Durability::All).map_err(Error::io(path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::memory::MemoryFiles;

    #[test]
    fn offsets_survive_a_round_trip() {
        let files = MemoryFiles::new();
        files.create_dir(Path::new("/d")).unwrap();
        let path = Path::new("/d/recovery");
        assert_eq!(read(&files, path).unwrap(), Offsets::new());
        files.create(path).unwrap();
        assert_eq!(read(&files, path).unwrap(), Offsets::new(), "as Kafka creates it");
        let offsets: Offsets =
            [(TopicPartition::new("b", 0), 7), (TopicPartition::new("a", 11), 1 << 40)]
                .into_iter()
                .collect();
        let text = text(offsets.iter().map(|(at, offset)| (at, *offset)));
        write(&files, path, &text).unwrap();
        assert_eq!(files.read(path).unwrap(), b"0\n2\na 11 1099511627776\nb 0 7\n");
        assert_eq!(read(&files, path).unwrap(), offsets);
    }

    #[test]
    fn malformed_checkpoints_are_rejected() {
        for text in ["1\n0\n", "0\n", "0\n1\n", "0\n0\na 0 1\n", "0\n1\na b 1\n", "0\n1\na 1\n"] {
            let files = MemoryFiles::new();
            files.create_dir(Path::new("/d")).unwrap();
            files.create(Path::new("/d/x")).unwrap().write_at(text.as_bytes(), 0).unwrap();
            assert!(read(&files, Path::new("/d/x")).is_err(), "{text:?}");
        }
    }
}
