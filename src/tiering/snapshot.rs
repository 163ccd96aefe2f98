//! A snapshot of a remote segment catalog in the first log directory, so that a start reads only the newer records.
//!
//! `__remote_log_metadata` is authoritative: the file may be deleted, and is ignored if damaged. Kafka ignores it.
//!
//! ```text
//! crc-32c of all behind it u32 │ version u8 │ the topic's id │ next offset i64 │ for each copy: length u32, its record
//! ```

use std::io;
use std::path::{Path, PathBuf};

use bytes::{Buf, Bytes};

use vltava_log::files::{Durability, Files, replace};
use vltava_protocol::types::{NONE, PartitionId, TopicId};
use vltava_protocol::wire::records::checksum;
use vltava_protocol::wire::stored::remote_log::RemoteLogRecord;
use vltava_replicas::remote_log::Catalog;

const VERSION: u8 = 0;

fn path(dir: &Path, number: PartitionId) -> PathBuf {
    dir.join(format!("remote-log-metadata-{number}.snapshot"))
}

/// Writes the snapshot file of the partition `number` of the metadata topic, whose id is
/// `topic_id`. Its `catalog` has the remote segments that the partition records, and each is stored
/// as one record.
pub(super) fn write(
    files: &dyn Files,
    dir: &Path,
    topic_id: TopicId,
    number: PartitionId,
    catalog: &Catalog,
) -> io::Result<()> {
    // The crc is filled in at the end.
    let mut bytes = vec![0, 0, 0, 0, VERSION];
    bytes.extend(topic_id.as_bytes());
    bytes.extend(catalog.next_offset.to_be_bytes());
    for copies in catalog.iter() {
        for copy in copies.iter() {
            // The record names no broker, and is encoded in its version 0.
            let broker_id = NONE;
            let version = 0;
            let record = RemoteLogRecord::RemoteLogSegmentMetadata(
                copy.record(copies.partition(), broker_id),
            )
            .encode(version)
            .map_err(|error| io::Error::other(error.to_string()))?;
            bytes.extend((record.len() as u32).to_be_bytes());
            bytes.extend_from_slice(&record);
        }
    }

    let crc = checksum(&bytes[4..]);
    bytes[..4].copy_from_slice(&crc.to_be_bytes());
    replace(files, &path(dir, number), &bytes, Durability::Content)
}

/// Reads a catalog's snapshot; none if it is missing, damaged, or of an earlier topic of that name.
pub(super) fn read(
    files: &dyn Files,
    dir: &Path,
    topic_id: TopicId,
    number: PartitionId,
) -> Option<Catalog> {
    let mut bytes = Bytes::from(files.read(&path(dir, number)).ok()?);
    // Each `try_get` consumes its field, so the checksum covers all that follows the crc.
    let is_valid = bytes.try_get_u32().ok()? == checksum(&bytes)
        && bytes.try_get_u8().ok()? == VERSION
        && bytes.try_get_u128().ok()?.to_be_bytes() == *topic_id.as_bytes();
    if !is_valid {
        return None;
    }

    let mut catalog = Catalog::default();
    catalog.next_offset = bytes.try_get_i64().ok()?;
    while !bytes.is_empty() {
        let len = bytes.try_get_u32().ok()? as usize;
        if len > bytes.len() {
            return None;
        }
        match RemoteLogRecord::decode(bytes.split_to(len)).ok()? {
            RemoteLogRecord::RemoteLogSegmentMetadata(record) => catalog.restore(&record),
            _ => return None,
        }
    }
    Some(catalog)
}

#[cfg(test)]
mod tests {
    use super::*;
    use vltava_log::epochs::EpochEntry;
    use vltava_log::files::memory::MemoryFiles;
    use vltava_protocol::types::{TopicIdPartition, Uuid};
    use vltava_replicas::remote_log::{RemoteSegment, RemoteSegmentState};

    #[test]
    fn a_catalog_comes_back_unless_the_file_is_damaged_or_of_another_topic() {
        let files = MemoryFiles::new();
        let dir = Path::new("/data");
        let topic_id = Uuid::random();
        files.create_dir(dir).expect("there is room");
        let id = TopicIdPartition { topic_id: Uuid::random(), partition: 1 };
        let epochs = vec![EpochEntry { epoch: 2, start_offset: 5 }];
        let mut copy = RemoteSegment::new(Uuid::random(), 0..10, epochs).expect("valid");
        copy.state = RemoteSegmentState::Finished;
        copy.set_custom_metadata(Some(b"note"));
        let mut catalog = Catalog::default();
        catalog.restore(&copy.record(("t", id), 1));
        catalog.next_offset = 42;
        write(&files, dir, topic_id, 7, &catalog).expect("there is room");
        let found = read(&files, dir, topic_id, 7).expect("it is sound");
        assert_eq!(found.get(&id).and_then(|copies| copies.get(copy.id)), Some(&copy));
        assert!(found.next_offset == 42 && !found.is_complete());
        assert!(read(&files, dir, Uuid::random(), 7).is_none());
        files.flip_bit(&path(dir, 7), 400).expect("it is that long");
        assert!(read(&files, dir, topic_id, 7).is_none());
    }
}
