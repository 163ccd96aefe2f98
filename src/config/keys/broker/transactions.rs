//! The keys of `server.properties` for transactions and idempotent producers.

use crate::keys::Validator::*;
use crate::keys::{Key, keys};

pub(super) const TRANSACTIONS: &[Key] = keys! {
    "add.partitions.to.txn.retry.backoff.max.ms": Int = "100", AtLeast(0), High, ReadOnly,
        "Maximum backoff before the server retries adding a partition to a transaction.";
    "add.partitions.to.txn.retry.backoff.ms": Int = "20", AtLeast(1), High, ReadOnly,
        "Initial backoff before the server retries adding a partition to a transaction.";
    "producer.id.expiration.check.interval.ms": Int = "600000", AtLeast(1), Internal, ReadOnly,
        "How often expired producer ids are looked for.";
    "producer.id.expiration.ms": Int = "86400000", AtLeast(1), Low, ClusterWide,
        "How long a partition remembers an idle producer.";
    "producer.purgatory.purge.interval.requests": Int = "1000", Any, Medium, ReadOnly,
        "Number of requests between purges of the produce purgatory.";
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": Int = "10000", AtLeast(1), Low, ReadOnly,
        "How often transactions that took too long are looked for.";
    "transaction.max.timeout.ms": Int = "900000", AtLeast(1), High, ReadOnly,
        "Longest timeout that a transaction may ask for.";
    "transaction.partition.verification.enable": Boolean = "true", Any, Low, ClusterWide,
        "Whether a partition asks the coordinator before it takes part in a transaction.";
    "transaction.remove.expired.transaction.cleanup.interval.ms": Int = "3600000", AtLeast(1), Low, ReadOnly,
        "How often expired transactional ids are looked for.";
    "transaction.state.log.load.buffer.size": Int = "5242880", AtLeast(1), High, ReadOnly,
        "Bytes read at once when transactions are loaded.";
    "transaction.state.log.min.isr": Int = "2", AtLeast(1), High, ReadOnly,
        "min.insync.replicas of the transaction topic.";
    "transaction.state.log.num.partitions": Int = "50", AtLeast(1), High, ReadOnly,
        "Partitions of the transaction topic. Never to be changed after it exists.";
    "transaction.state.log.replication.factor": Short = "3", AtLeast(1), High, ReadOnly,
        "Replicas of each partition of the transaction topic.";
    "transaction.state.log.segment.bytes": Int = "104857600", AtLeast(1), High, ReadOnly,
        "Size at which a segment of the transaction topic is closed.";
    "transaction.two.phase.commit.enable": Boolean = "false", Any, Low, ReadOnly,
        "Whether transactions may stay open until their owner decides, without a timeout.";
    "transactional.id.expiration.ms": Int = "604800000", AtLeast(1), High, ReadOnly,
        "How long an idle transactional id is remembered.";
};
