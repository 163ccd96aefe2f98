//! An append to a diskless topic, on its way through the collector.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::diskless::{Diskless, IsLanding, PendingBatch};
use crate::partition::append::Append;
use crate::partition::replica::Replica;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{LeaderEpoch, TopicIdPartition};
use vltava_protocol::wire::records::BatchHeader;

/// An append that waits in the collector until its shared object is uploaded.
struct Pending {
    replica: Arc<Replica>,
    append: Append,
}

impl PendingBatch for Pending {
    fn partition(&self) -> (TopicIdPartition, LeaderEpoch) {
        (self.replica.id, self.replica.led_since())
    }

    fn records(&mut self) -> &mut Bytes {
        &mut self.append.records
    }

    fn refuse(self: Box<Self>) {
        self.replica.note_failed_write();
        // An error means that the caller is gone.
        drop(self.append.reply.send(Err(ErrorCode::KafkaStorageError.into())));
    }

    fn append(mut self: Box<Self>) -> Option<IsLanding> {
        let (written, mut landed) = oneshot::channel();
        self.append.written = Some(written);
        // After an error, the closed channel makes the producer try again.
        self.replica.append(self.append).ok()?;
        Some(Box::new(move || matches!(landed.try_recv(), Err(TryRecvError::Empty))))
    }
}

impl Replica {
    /// Appends one checked batch with this header, by way of a shared object. The answer comes through the channel in
    /// `append`: `KAFKA_STORAGE_ERROR` if the upload fails.
    ///
    /// # Errors
    /// `REQUEST_TIMED_OUT` while the buffer is full; `POLICY_VIOLATION` if the topic or the bucket is encrypted.
    pub fn append_by_reference(
        self: &Arc<Self>,
        diskless: &Arc<Diskless>,
        header: BatchHeader,
        append: Append,
    ) -> Result<(), ErrorCode> {
        if self.settings().log.encryption_key.is_some() {
            return Err(ErrorCode::PolicyViolation);
        }
        diskless.collect(header, Box::new(Pending { replica: self.clone(), append }))
    }
}
