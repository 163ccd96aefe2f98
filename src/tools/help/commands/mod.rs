//! The declarations of all tools, by subject. Each text says in our own words what our code does.


#[rustfmt::skip]
pub mod captures;
pub mod cluster;
pub mod copies;
#[rustfmt::skip]
pub mod platform;
pub mod files;
pub mod groups;
pub mod measuring;
pub mod metadata;
pub mod nodes;
pub mod records;
pub mod replicas;
pub mod schemas;
pub mod security;
mod shared;
pub mod topics;
pub mod transactions;
pub mod verifying;

use super::Program;

/// Every tool.
pub static ALL: &[Program] = &[
    cluster::BROKER_API_VERSIONS,
    cluster::CLIENT_METRICS,
    cluster::EVENTS,
    platform::EXPORT,
    platform::PLAN,
    platform::APPLY,
    platform::TENANTS,
    cluster::CLIENTS,
    cluster::TABLES,
    captures::CAPTURES,
    cluster::CLUSTER,
    cluster::LOG_DIRS,
    cluster::PROFILES,
    cluster::WHY,
    copies::BACKUP,
    copies::CLUSTER_MIRRORS,
    copies::LINK,
    copies::RESTORE,
    files::DUMP_LOG,
    files::METADATA_SHELL,
    groups::CONSUMER_GROUPS,
    groups::GROUPS,
    groups::SHARE_GROUPS,
    groups::STREAMS_APPLICATION_RESET,
    groups::STREAMS_GROUPS,
    measuring::CONSUMER_PERF_TEST,
    measuring::E2E_LATENCY,
    measuring::PRODUCER_PERF_TEST,
    measuring::SHARE_CONSUMER_PERF_TEST,
    metadata::FEATURES,
    metadata::METADATA_QUORUM,
    nodes::KUBERNETES,
    nodes::ROLL,
    nodes::TAKEOVER,
    records::CONSOLE_CONSUMER,
    records::CONSOLE_PRODUCER,
    records::CONSOLE_SHARE_CONSUMER,
    records::DEAD_LETTERS,
    records::REPLAY,
    replicas::DRAIN,
    replicas::LEADER_ELECTION,
    replicas::REASSIGN_PARTITIONS,
    replicas::REBALANCE,
    replicas::REPLICA_VERIFICATION,
    schemas::SCHEMAS,
    security::ACLS,
    security::DELEGATION_TOKENS,
    security::MASTER_KEYS,
    topics::CONFIGS,
    topics::DELETE_RECORDS,
    topics::GET_OFFSETS,
    topics::KEYS,
    topics::TOPICS,
    topics::TOPIC_USAGE,
    topics::UNDO,
    transactions::TRANSACTIONS,
    verifying::CLIENT_COMPATIBILITY_TEST,
    verifying::VERIFIABLE_CONSUMER,
    verifying::VERIFIABLE_PRODUCER,
    verifying::VERIFIABLE_SHARE_CONSUMER,
];
