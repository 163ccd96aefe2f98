//! The producer's transactions, of transaction version 2 and later (KIP-890): brokers add the partitions that they are
//! written to, and each end brings a new epoch. The caller decides when a transaction ends.

use std::time::Instant;

use super::metrics::Transactional;
use super::{Producer, Queue};
use crate::options::Exception;
use crate::tool;
use vltava_client::cluster::CoordinatorKind;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::wire::messages::api_versions::ApiVersionsRequest;
use vltava_protocol::wire::messages::end_txn::EndTxnRequest;
use vltava_protocol::wire::messages::init_producer_id::InitProducerIdRequest;

const COORDINATOR: CoordinatorKind = CoordinatorKind::Transaction;
const FEATURE: &str = "transaction.version";
const LEVEL: i16 = 2;
/// The class of errors that are mistakes of the tool, not of a record.
pub(crate) const ILLEGAL_STATE: &str = "java.lang.IllegalStateException";

impl<T: Send + 'static> Producer<T> {
    /// Asks for the producer's id and epoch. Must come before the first record. An earlier producer with the same
    /// transactional id is fenced.
    pub(crate) async fn init_transactions(&mut self) -> Result<(), Exception> {
        let start = Instant::now();
        self.check_level().await?;
        let id = self.transactional_id();
        let request = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms: self.settings.transaction_timeout_ms,
            producer_id: -1,
            producer_epoch: -1,
            ..Default::default()
        };
        let asked =
            self.cluster.ask_coordinator(COORDINATOR, &id, &request, |answer| answer.error_code);
        let answer = asked.await.map_err(|error| match error.code() {
            Some(ErrorCode::InvalidTransactionTimeout) => Exception::new(
                "org.apache.kafka.common.KafkaException",
                format!("Unexpected error in InitProducerIdResponse; {error}"),
            ),
            _ => error.into(),
        })?;
        self.identity = Some((answer.producer_id, answer.producer_epoch));
        self.metrics.transactional(Transactional::Init, start);
        Ok(())
    }

    /// The error for a record that is sent with a transactional id when the tool has not initialised transactions.
    pub(super) fn uninitialised(&self, partition: usize) -> Exception {
        let topic = &self.topic;
        let why = format!(
            "Cannot add partition {topic}-{partition} to transaction before completing a call to initTransactions"
        );
        Exception::new(ILLEGAL_STATE, why)
    }

    fn transactional_id(&self) -> String {
        self.settings.transactional_id.clone().unwrap_or_default()
    }

    async fn check_level(&mut self) -> Result<(), Exception> {
        let request = ApiVersionsRequest {
            client_software_name: "vltava".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        let answer = self.cluster.ask(&request).await?;
        let level = answer.finalized_features.iter().find(|feature| feature.name == FEATURE);
        if level.is_some_and(|level| level.max_version_level >= LEVEL) {
            return Ok(());
        }
        let why = format!("This tool needs {FEATURE} {LEVEL} for transactions.");
        Err(Exception::new(&tool::exception_class(ErrorCode::UnsupportedVersion), why))
    }

    /// Commits the transaction once all records are acknowledged. Aborts it if one has failed.
    pub(crate) async fn commit(&mut self) -> Result<(), Exception> {
        self.flush().await;
        if let Some(thrown) = self.transaction_error.take() {
            let _ = self.end(false).await;
            return Err(thrown);
        }
        self.end(true).await
    }

    async fn end(&mut self, committed: bool) -> Result<(), Exception> {
        let Some((producer_id, producer_epoch)) = self.identity.filter(|_| self.in_transaction)
        else {
            return Ok(());
        };
        let start = Instant::now();
        let id = self.transactional_id();
        let request = EndTxnRequest {
            transactional_id: id.clone(),
            producer_id,
            producer_epoch,
            committed,
            ..Default::default()
        };
        let asked =
            self.cluster.ask_coordinator(COORDINATOR, &id, &request, |answer| answer.error_code);
        let answer = asked.await?;
        self.identity = Some((answer.producer_id, answer.producer_epoch));
        self.in_transaction = false;
        let what = if committed { Transactional::Commit } else { Transactional::Abort };
        self.metrics.transactional(what, start);
        self.queues.iter_mut().for_each(Queue::restart);
        Ok(())
    }
}
