//! The producer's transactions, of transaction version 2 and later (KIP-890): brokers add the partitions that they are
//! written to, and each end brings a new epoch. The caller decides when a transaction ends.

use std::time::Instant;

use super::{Producer, ProducerError, Queue, metrics};
use crate::ClientError;
use crate::cluster::CoordinatorKind;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::api_versions::ApiVersionsRequest;
use vltava_protocol::wire::messages::end_txn::EndTxnRequest;
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;

const COORDINATOR: CoordinatorKind = CoordinatorKind::Transaction;
const FEATURE: &str = "transaction.version";
const LEVEL: i16 = 2;

impl<T: Send + 'static> Producer<T> {
    /// Asks for the producer's id and epoch. Must come before the first record. An earlier producer with the same
    /// transactional id is fenced.
    pub async fn init_transactions(&mut self) -> Result<(), ProducerError> {
        let start = Instant::now();
        self.require_transaction_version().await?;

        let id = self.transactional_id();
        let request = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: self.settings.transaction_timeout_ms,
            ..Default::default()
        };
        let response = self
            .cluster
            .ask_coordinator(COORDINATOR, &id, &request, |response| response.error_code)
            .await
            .map_err(|error| match error.code() {
                Some(ErrorCode::InvalidTransactionTimeout) => {
                    ProducerError::TransactionTimeout(error)
                }
                _ => error.into(),
            })?;

        self.id_and_epoch = Some((response.producer_id, response.producer_epoch));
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

    /// Fails unless the cluster has enabled transaction version 2 or later.
    async fn require_transaction_version(&mut self) -> Result<(), ProducerError> {
        let request = ApiVersionsRequest {
            client_software_name: "vltava".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };

        let response = self.cluster.ask(&request).await?;
        let level = response.finalized_features.iter().find(|feature| feature.name == FEATURE);
        if level.is_some_and(|level| level.max_version_level >= LEVEL) {
            return Ok(());
        }
        let why = format!(
            "This tool needs {FEATURE} {LEVEL} or later for transactions. Upgrade that feature \
             of the cluster."
        );
        Err(ClientError::Unsupported(why).into())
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
        let Some((producer_id, producer_epoch)) = self.id_and_epoch else { return Ok(()) };

        let start = Instant::now();
        let id = self.transactional_id();
        let request = EndTxnRequest {
            transactional_id: id.clone(),
            producer_id,
            producer_epoch,
            committed,
            ..Default::default()
        };
        let response = self
            .cluster
            .ask_coordinator(COORDINATOR, &id, &request, |response| response.error_code)
            .await?;

        self.id_and_epoch = Some((response.producer_id, response.producer_epoch));
        self.in_transaction = false;
        let meters = &mut self.metrics.meters;
        metrics::time(if committed { &mut meters.commit_ns } else { &mut meters.abort_ns }, start);
        self.queues.iter_mut().for_each(Queue::restart);
        Ok(())
    }
}
