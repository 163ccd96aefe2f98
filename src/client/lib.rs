//! Outbound connections: to other nodes, and from the tools to a cluster.
//!
//! Connects to nodes, sends requests, and finds leaders and coordinators. Decides nothing about Kafka's state, and
//! prints nothing.
//!
//! [`Connection`] is one socket: it numbers requests and matches responses to them. [`Pool`] is for nodes: one
//! connection to each address, opened again when lost, without retries. [`Cluster`] is for tools: it finds nodes,
//! leaders and coordinators by metadata, and retries transient errors. [`produce`], [`fetch`] and [`offsets`] have the
//! single requests to a partition's leader, and [`internal_topic`] reads the brokers' own topics with them.
//! [`read`] is one step through a range of offsets, past gaps.
//! [`producer`] writes a stream of records, and [`consumer`] reads topics, also as a member of a group.
//! [`transactions`] writes to several topics at once. Every writer that numbers its batches does so with
//! [`idempotence`]. [`admin`] has the calls of administration.
//!
//! # What must stay true
//!
//! - A response goes to the request with its correlation id, or is dropped.
//! - Every waiting caller gets an error at once when the connection is lost.
//! - The memory for a response grows with the bytes received, not with the announced length.
//!
//! # Other files
//!
//! * `connection.rs`: one socket.
//! * `security.rs`: its TLS and login.
//! * `cluster.rs` finds leaders and coordinators, and retries.
//! * `admin/`: typed administration, a file for each subject, such as `admin/topics.rs`.

pub mod admin;
pub mod captures;
pub mod cluster;
pub mod connection;
pub mod consumer;
mod controllers;
pub mod events;
mod failure;
pub mod fetch;
pub mod healer;
pub mod idempotence;
pub mod identity;
pub mod internal_topic;
pub mod membership;
pub mod meter;
pub mod mirrors;
pub mod offsets;
pub mod partition;
pub mod partitioner;
pub mod pool;
pub mod problems;
pub mod produce;
pub mod producer;
pub mod read;
pub mod release;
pub mod requests;
mod security;
pub mod survey;
pub mod tables;
pub mod tenants;
pub mod traffic;
pub mod transactions;
pub mod usage;

pub mod testing;
#[cfg(test)]
mod tests;

pub use cluster::Cluster;
pub use connection::{Connection, Settings};
pub use failure::ClientError;
pub use pool::Pool;
pub use security::{Protection, Route, Security};
