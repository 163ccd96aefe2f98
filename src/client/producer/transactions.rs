//! The producer's transactions. The caller decides when a transaction ends.

use std::time::Instant;

use super::{Producer, ProducerError, Queue, metrics};
use crate::idempotence::Identity;
use vltava_protocol::error::ErrorCode;

impl<T: Send + 'static> Producer<T> {
    /// Asks for the producer's id and epoch. Must come before the first record. An earlier producer with the same
    /// transactional id is fenced.
    pub async fn init_transactions(&mut self) -> Result<(), ProducerError> {
        let start = Instant::now();
        let id = self.transactional_id();
        let identity =
            Identity::begin(&mut self.cluster, &id, self.settings.transaction_timeout_ms)
                .await
                .map_err(|error| match error.code() {
                    Some(ErrorCode::InvalidTransactionTimeout) => {
                        ProducerError::TransactionTimeout(error)
                    }
                    _ => error.into(),
                })?;

        self.identity = Some(identity);
        metrics::time(&mut self.metrics.meters.init_ns, start);
        Ok(())
    }

    /// The error for a record that is sent with a transactional id when the caller has not initialised transactions.
    pub(super) fn uninitialised(&self, partition: usize) -> ProducerError {
        let topic = &self.topic;
        let why = format!(
            "{topic}-{partition} cannot join a transaction: the producer is not initialized"
        );
        ProducerError::Uninitialised(why)
    }

    fn transactional_id(&self) -> String {
        self.settings.transactional_id.clone().unwrap_or_default()
    }

    /// Commits the transaction once all records are acknowledged. Aborts it if one has failed.
    pub async fn commit(&mut self) -> Result<(), ProducerError> {
        self.flush().await;
        if let Some(error) = self.transaction_error.take() {
            let _ = self.end(false).await;
            return Err(error);
        }
        self.end(true).await
    }

    /// Commits or aborts the open transaction, if there is one. The response brings a new epoch, in
    /// which the sequences start at 0 again.
    async fn end(&mut self, committed: bool) -> Result<(), ProducerError> {
        if !self.in_transaction {
            return Ok(());
        }
        let Some(identity) = self.identity else { return Ok(()) };

        let start = Instant::now();
        let transactional_id = self.transactional_id();
        self.identity = Some(identity.end(&mut self.cluster, &transactional_id, committed).await?);

        self.in_transaction = false;
        let meters = &mut self.metrics.meters;
        metrics::time(if committed { &mut meters.commit_ns } else { &mut meters.abort_ns }, start);
        self.queues.iter_mut().for_each(Queue::restart);
        Ok(())
    }
}
