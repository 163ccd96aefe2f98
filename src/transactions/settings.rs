//! The settings of the transaction coordinator.
//!
//! A change takes effect with the next decision. Timers that are already set stay.

use vltava_config::Config;
use vltava_protocol::types::Millis;

/// The transaction coordinator's part of the broker's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`: the interval between searches for transactions
    /// beyond their time limit.
    pub abort_interval_ms: Millis,
    /// `transactional.id.expiration.ms`: the time after which an unused id is removed.
    pub id_expiration_ms: Millis,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`: the interval between searches for unused ids.
    pub expiration_interval_ms: Millis,
    /// `message.max.bytes`: the limit of one batch.
    pub batch_bytes_max: usize,
    /// `add.partitions.to.txn.retry.backoff.max.ms`: how long after its end the next transaction waits for the markers.
    pub early_wait_ms: Millis,
}

impl Settings {
    /// The settings in a node's configuration.
    pub fn from_config(config: &Config) -> Self {
        let abort = config.transaction_abort_timed_out_transaction_cleanup_interval_ms();
        let expire = config.transaction_remove_expired_transaction_cleanup_interval_ms();
        Self {
            abort_interval_ms: Millis::from(abort),
            id_expiration_ms: Millis::from(config.transactional_id_expiration_ms()),
            expiration_interval_ms: Millis::from(expire),
            batch_bytes_max: usize::try_from(config.message_max_bytes()).unwrap_or(0),
            early_wait_ms: config.add_partitions_to_txn_retry_backoff_max_ms().into(),
        }
    }
}

impl Default for Settings {
    /// Kafka's defaults. Its coordinator lets no request wait.
    fn default() -> Self {
        Self {
            abort_interval_ms: 10_000,
            id_expiration_ms: 7 * 24 * 60 * 60 * 1_000,
            expiration_interval_ms: 60 * 60 * 1_000,
            batch_bytes_max: 1_048_588,
            early_wait_ms: 0,
        }
    }
}
