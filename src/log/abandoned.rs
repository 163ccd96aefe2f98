//! Logs that were written under a history of the metadata that an operator has given up.
//!
//! Replicas compare their logs by leader epochs, and two histories may have used one epoch for different records. So
//! `vltava storage recover` puts the file `abandoned` into each log, and a follower with that file compares the batches
//! themselves (`replicas::replication::follower_log`).

use std::io;
use std::path::Path;

use crate::Log;
use crate::encryption::is_encrypted;
use crate::files::{Files, remove_if_there};
use crate::manager::LogManager;
use crate::names::{self, Directory};
use vltava_protocol::error::Error;
use vltava_protocol::types::{METADATA_TOPIC, TopicPartition};
use vltava_protocol::wire::records::{BatchHeader, split};

const MARK: &str = "abandoned";

/// Marks all logs in a log directory of a stopped node.
pub fn mark_all(files: &dyn Files, log_dir: &Path) -> io::Result<()> {
    let entries = match files.list(log_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?,
    };
    for entry in entries.iter().filter(|entry| entry.is_dir) {
        let (Directory::Partition(at) | Directory::Future(at)) = names::directory(&entry.name)
        else {
            continue;
        };
        if at.topic != METADATA_TOPIC {
            let dir = log_dir.join(&entry.name);
            files.create(&dir.join(MARK))?;
            files.fsync_dir(&dir)?;
        }
    }
    Ok(())
}

/// Whether two replicas have the same batch. Each encrypts with its own keys, and compaction rewrites a batch.
pub fn is_same_batch(one: &BatchHeader, other: &BatchHeader, is_compacted: bool) -> bool {
    let origin = |it: &BatchHeader| {
        (it.last_offset(), it.partition_leader_epoch, it.producer_id, it.base_sequence)
    };
    let is_rewritten = is_compacted
        && (one.records_count, one.attributes) != (other.records_count, other.attributes);
    let is_sealed = is_encrypted(one) || is_encrypted(other);
    origin(one) == origin(other)
        && (is_rewritten
            || (one.max_timestamp == other.max_timestamp && (is_sealed || one.crc == other.crc)))
}

impl LogManager {
    /// Whether a log has the mark. Waits for the disk.
    pub fn is_abandoned(&self, log_dir: usize, at: &TopicPartition) -> bool {
        self.path_of(log_dir, at).is_ok_and(|dir| self.files().len(&dir.join(MARK)).is_ok())
    }
}

impl Log {
    /// Notes that this log has the mark.
    pub fn distrust(&mut self) {
        self.is_abandoned = true;
    }

    /// The batch that must be compared with the leader's before this log is trusted: its last one.
    pub fn unconfirmed(&self) -> Option<BatchHeader> {
        let end = Some(self.log_end_offset()).filter(|_| self.is_abandoned)?;
        let bytes = self.view().read(end - 1, 0, true, end).ok()?.to_vec().ok()?;
        Some(*split(&bytes).next()?.ok()?.header())
    }

    /// Removes the mark, if the log has one.
    pub fn trust(&mut self) -> Result<(), Error> {
        if self.is_abandoned {
            remove_if_there(&*self.place.files, &self.dir().join(MARK))?;
            self.is_abandoned = false;
        }
        Ok(())
    }
}
