//! Encoding and decoding of Kafka's messages, headers, stored records, record batches and compression.
//!
//! This module keeps no state, reads no clock, and touches no files or sockets. It never trusts input: invalid bytes
//! give an error and never a panic, and decoding never reserves more memory than the available bytes could fill.

pub mod api_key;
pub mod codec;
pub mod compression;
pub mod exchange;
pub mod header;
pub mod message;
pub mod messages;
pub mod records;
pub mod stored;
pub mod varint;
