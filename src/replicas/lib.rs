//! The replicas of a broker, and the runtime of the coordinators that live in them.

// Diskless topics: collects batches into shared objects, and resolves the references to them.
pub mod diskless;

// The copies of segments in remote storage, as the remote log metadata lists them.
pub mod remote_log;

// The replicas of this node: one actor writes each, and a manager creates and removes them.
pub mod partition;

// Reads records from their copies in remote storage.
pub mod remote_read;

// The replicas that follow other brokers: copies their leaders' records.
pub mod replication;

// The runtime of all coordinators.
pub mod coordinator_runtime;
