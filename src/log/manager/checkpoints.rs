//! Writes the checkpoint files of the log directories.

use super::LogManager;
use crate::checkpoint;
use crate::checkpointed_offsets::FILES;
use crate::log_dir::LogDir;
use vltava_protocol::error::Error;
use vltava_protocol::types::TopicPartition;

impl LogManager {
    /// Writes all checkpoint files of all log directories: see [`LogManager::write_checkpoint`].
    pub fn write_checkpoints(&self) {
        for name in FILES {
            for log_dir in 0..self.dirs.len() {
                self.write_checkpoint(log_dir, name);
            }
        }
    }

    /// Writes a checkpoint file if it has changed. Any error but a resource shortage takes the log directory offline.
    pub fn write_checkpoint(&self, log_dir: usize, name: &'static str) {
        let Some(dir) = self.working_dir(log_dir) else { return };
        match self.write_checkpoint_of(dir, name) {
            Ok(()) => {}
            // A resource shortage is harmless: the old checkpoint file stays, and the write is soon retried.
            Err(error) if error.is_shortage() => {
                tracing::warn!(path = %dir.path.display(), name, %error, "cannot write a checkpoint file; will retry");
            }
            Err(error) => dir.set_offline(&error),
        }
    }

    /// Makes the noted log start offsets durable. Callers that come together share one write.
    pub fn store_starts(&self, log_dir: usize) -> Result<(), Error> {
        let Some(dir) = self.dirs.get(log_dir) else { return Ok(()) };
        self.write_checkpoint_of(dir, checkpoint::LOG_START_OFFSETS)
    }

    /// Writes a checkpoint file. The lock on the offsets is not held during the write.
    pub(super) fn write_checkpoint_of(
        &self,
        dir: &LogDir,
        name: &'static str,
    ) -> Result<(), Error> {
        let _writing = dir.writing.lock();
        let Some(text) = dir.checkpointed.lock().take_text(name) else { return Ok(()) };
        let written = checkpoint::write(&*self.files, &dir.path.join(name), &text);
        dir.checkpointed.lock().written(name, written.is_ok());
        written
    }

    /// Rewrites the checkpoint files without a deleted log, before another log gets its name. One write covers all logs
    /// deleted so far.
    pub(crate) fn purge_from_checkpoints(
        &self,
        dir: &LogDir,
        partition: &TopicPartition,
    ) -> Result<(), Error> {
        if !dir.checkpointed.lock().has_trace(partition) {
            return Ok(());
        }
        for name in FILES {
            self.write_checkpoint_of(dir, name)?;
        }
        Ok(())
    }
}
