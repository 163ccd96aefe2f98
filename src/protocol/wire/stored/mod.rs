//! The schemas of stored data: records of the internal topics and of the metadata log, control records, the consumer
//! protocol.

pub mod aborted_txn;
pub mod consumer_protocol;
pub mod group;
pub mod metadata;
pub mod principal;
pub mod producer_snapshot;
pub mod raft;
pub mod readable;
pub mod remote_log;
pub mod share;
pub mod transaction;
