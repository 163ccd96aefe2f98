//! Marks logs that were written under a version of the metadata log that an operator has discarded.
//!
//! Replicas compare their logs by leader epochs, but the discarded metadata and the current one may
//! have used the same epoch for different records. So `vltava storage recover` puts the file
//! `abandoned` into each log, and a follower with that file compares the batches themselves
//! (`replicas::replication::follower_log`).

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

/// Puts the file `abandoned` into each log of `log_dir`, except the metadata log. The node must be
/// stopped.
pub fn mark_all(files: &dyn Files, log_dir: &Path) -> io::Result<()> {
    let entries = match files.list(log_dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
        entries => entries?,
    };

    for entry in entries.iter().filter(|entry| entry.is_dir) {
        let (Directory::Partition(partition) | Directory::Future(partition)) =
            names::directory(&entry.name)
        else {
            continue;
        };
        if partition.topic != METADATA_TOPIC {
            let dir = log_dir.join(&entry.name);
            files.create(&dir.join(MARK))?;
            files.fsync_dir(&dir)?;
        }
    }
    Ok(())
}

/// Whether two replicas have the same batch, judged by its headers.
///
/// The checksums cannot always be compared: each replica encrypts with its own keys, and in a
/// compacted topic one replica may have rewritten the batch already.
pub fn is_same_batch(left: &BatchHeader, right: &BatchHeader, is_compacted: bool) -> bool {
    let has_same_origin = left.last_offset() == right.last_offset()
        && left.partition_leader_epoch == right.partition_leader_epoch
        && left.producer_id == right.producer_id
        && left.base_sequence == right.base_sequence;
    let is_rewritten = is_compacted
        && (left.records_count != right.records_count || left.attributes != right.attributes);
    let is_either_encrypted = is_encrypted(left) || is_encrypted(right);
    let has_same_content =
        left.max_timestamp == right.max_timestamp && (is_either_encrypted || left.crc == right.crc);

    has_same_origin && (is_rewritten || has_same_content)
}

impl LogManager {
    /// Whether the partition's log has the file `abandoned`. Blocks on the disk.
    pub fn is_abandoned(&self, log_dir: usize, partition: &TopicPartition) -> bool {
        self.path_of(log_dir, partition).is_ok_and(|dir| self.files().len(&dir.join(MARK)).is_ok())
    }
}

impl Log {
    /// Notes that this log has the file `abandoned`, so that [`Log::unconfirmed`] returns a batch.
    pub fn distrust(&mut self) {
        self.is_abandoned = true;
    }

    /// Returns the header of the last batch, which must match the leader's before this log is
    /// trusted. `None` if the log is not abandoned, or has no readable last batch.
    pub fn unconfirmed(&self) -> Option<BatchHeader> {
        if !self.is_abandoned {
            return None;
        }

        let end = self.log_end_offset();
        let bytes = self.view().read(end - 1, 0, true, end).ok()?.to_vec().ok()?;
        Some(*split(&bytes).next()?.ok()?.header())
    }

    /// Removes the file `abandoned`, if the log has it.
    pub fn trust(&mut self) -> Result<(), Error> {
        if self.is_abandoned {
            remove_if_there(&*self.place.files, &self.dir().join(MARK))?;
            self.is_abandoned = false;
        }
        Ok(())
    }
}
