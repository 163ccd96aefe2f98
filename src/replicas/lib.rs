//! The replicas of a broker, and the runtime of the coordinators that live in them.

// Whether the broker may delete expired data, and which clock decides what has expired.
pub mod deletions;

// Whether a copy of a compacted log may have missed a tombstone or a marker.
pub mod tombstones;

// The rules for a follower whose log starts elsewhere than its leader's.
mod starts;

// Diskless topics: collects batches into shared objects, and resolves the references to them.
pub mod diskless;

// The remote segments of tiered topics, as the remote log metadata lists them.
pub mod remote_log;

// The replicas of this node: one actor writes each, and a manager creates and removes them.
pub mod partition;

// Reads records from remote segments.
pub mod remote_read;

// Replication: followers fetch their leaders' records.
pub mod replication;

// The runtime of all coordinators.
pub mod coordinator_runtime;

// Compares the replicas of a partition with each other.
pub mod comparison;

#[cfg(test)]
mod diskless_tests;
