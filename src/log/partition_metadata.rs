//! `partition.metadata`: the id of the topic that a partition's directory belongs to.
//!
//! ```text
//! version: 0
//! topic_id: AAAAAAAAAAAAAAAAAAAAAQ
//! ```
//!
//! A topic that was deleted and created again has the same name, but another id. By this file a node that was down
//! meanwhile notices that its records belong to the old topic (KIP-516).

use std::io;
use std::path::Path;

use crate::files::{self, Durability, Files, replace};
use crate::names::PARTITION_METADATA;
use vltava_protocol::error::Error;
use vltava_protocol::types::TopicId;

/// The topic id in the directory `dir`; none if there is no file.
pub fn read(files: &dyn Files, dir: &Path) -> Result<Option<TopicId>, Error> {
    let path = dir.join(PARTITION_METADATA);
    let bytes = match files.read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Error::io(path.display())(error)),
    };
    let id = decode(&bytes)
        .ok_or_else(|| Error::Corrupt(format!("{}: not a topic id", path.display())))?;
    Ok(Some(id))
}

fn decode(bytes: &[u8]) -> Option<TopicId> {
    let text = std::str::from_utf8(bytes).ok()?;
    let mut lines = text.lines();
    let version = lines.next()?.strip_prefix("version:")?;
    if version.trim() != "0" {
        return None;
    }

    let id: TopicId = lines.next()?.strip_prefix("topic_id:")?.trim().parse().ok()?;
    (!id.is_zero()).then_some(id)
}

/// Writes the topic id into the directory `dir`. The file's name is durable after the next flush of the log. If a power
/// loss removes the file before that, it is written again.
pub fn write(files: &dyn Files, dir: &Path, id: TopicId) -> Result<(), Error> {
    let path = dir.join(PARTITION_METADATA);
    replace(files, &path, encode(id).as_bytes(), Durability::Content)
        .map_err(Error::io(path.display()))
}

/// Writes the topic id into a new directory that has no readers yet.
pub(crate) fn write_new(files: &dyn Files, dir: &Path, id: TopicId) -> Result<(), Error> {
    let path = dir.join(PARTITION_METADATA);
    files::write_new(files, &path, encode(id).as_bytes(), Durability::Content)
        .map_err(Error::io(path.display()))
}

fn encode(id: TopicId) -> String {
    format!("version: 0\ntopic_id: {id}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::memory::MemoryFiles;
    use vltava_protocol::types::Uuid;

    #[test]
    fn topic_id_survives_a_round_trip() {
        let files = MemoryFiles::new();
        let dir = Path::new("/d");
        files.create_dir(dir).unwrap();
        assert_eq!(read(&files, dir).unwrap(), None);
        write(&files, dir, Uuid::ONE).unwrap();
        assert_eq!(read(&files, dir).unwrap(), Some(Uuid::ONE));
        assert_eq!(files.read(&dir.join(PARTITION_METADATA)).unwrap().len(), 43);
        files.create(&dir.join(PARTITION_METADATA)).unwrap().write_at(b"version: 1\n", 0).unwrap();
        assert!(read(&files, dir).is_err());
    }

    #[test]
    fn a_power_loss_leaves_the_id_or_nothing() {
        for at in 0..10 {
            let files = MemoryFiles::new();
            let dir = Path::new("/d");
            files.create_dir(dir).unwrap();
            files.fsync_dir(Path::new("/")).unwrap();
            files.crash_at(files.changes() + at);
            let written = write(&files, dir, Uuid::ONE).is_ok();
            for seed in 0..50 {
                let found = read(&files.after_power_loss(seed), dir).unwrap();
                assert!(found.is_none_or(|id| id == Uuid::ONE), "{at} {seed}: {found:?}");
            }
            assert!(!written || read(&files, dir).is_ok_and(|id| id == Some(Uuid::ONE)));
        }
    }
}
