//! Kafka's protocol and records as values and bytes, and the few types that all crates share. No input or output.
//!
//! # Files
//!
//! * `wire/messages/`: a file for each API.
//! * `wire/api_key.rs`: versions.
//! * `wire/stored/`: records of internal topics.
//! * `wire/records/validate.rs` checks a batch's size and CRC, and recompresses it; `wire/records/inspect.rs` checks
//!   each record's timestamp and key.
//! * `java/key_partition.rs` hashes a group or transactional id to its coordinator's partition.
//! * `wire/records/header.rs`: a batch's header.
//! * `wire/compression/`: codecs.

// Random numbers, from the system and from seeds.
pub mod random;

// Collects pairs into a map with little machine code.
pub mod collect;

// Identifiers and the few values that all modules share.
pub mod types;

// The protocol's error codes, and our own errors.
pub mod error;

// The wall clock and the monotonic clock. No other module reads the time.
pub mod clock;

// Dates and times of day.
pub mod calendar;

// The delays between retries.
pub mod backoff;

// The token bucket of all quotas and throttles.
pub mod bucket;

// The regular expressions that clients send, in RE2's syntax.
pub mod re2;

// Numbers, durations, lists and regular expressions as Java reads them.
pub mod java;

// Bytes as text: files that people have saved, and hexadecimal.
pub mod encoding;

/// Text for people and from people.
pub mod text;

// The commands and the SQL that messages advise.
pub mod advice;

// The encoding of certificates, of keys, and of Kerberos.
pub mod der;

// Encoding and decoding: messages, record batches, compression. No state, no input or output.
pub mod wire;

// The events of a cluster's history.
pub mod events;

// The list of everything that Vltava adds to Kafka's protocol.
pub mod extensions;

// The JSON in which our own values are sent and stored.
pub mod json;

// The identity of a peer, such as `User:alice`.
pub mod principal;

// The links and states of cluster mirrors, as values and texts.
pub mod mirrors;

// The state of the healer, as values and text.
pub mod healer;

// An ACL as a value.
pub mod acl;

// The problems of a node, as values.
pub mod problems;

// The ends of the logs of partitions without a leader.
pub mod log_ends;

// A deletion of records that a replica has missed.
pub mod ordered_start;

// Destructive changes, and the manifests of what they have destroyed.
pub mod undo;
pub mod unread;

// The fields of streamed replication.
pub mod stream;

// The questions and answers by which replicas are compared.
pub mod comparison;

// What a broker tells about its clients.
pub mod usage;

// When topics were last written and read.
pub mod topic_usage;

// Iceberg tables, as nodes and tools speak of them.
pub mod tables;
pub mod tenants;

// Sizes and spans of time with their units.
pub mod amounts;

// Captures of PostgreSQL databases, as nodes and tools speak of them.
pub mod captures;

// The list of the values above that are JSON.
pub mod json_types;
