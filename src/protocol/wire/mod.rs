//! Encoding and decoding of Kafka's messages, headers, stored records, record batches and compression.
//!
//! This module keeps no state, reads no clock, and touches no files or sockets. It never trusts input: invalid bytes
//! give an error and never a panic, and decoding never reserves more memory than the available bytes could fill.

// The table of APIs: numbers, versions, headers, listeners.
pub mod api_key;

// Single values: integers, strings, arrays, tagged fields.
pub mod codec;

// The codecs of record batches.
pub mod compression;

// Requests and responses with their headers.
pub mod exchange;

// The headers of requests and responses.
pub mod header;

// The traits of messages, and the language of their schemas.
pub mod message;

// The messages of every API.
pub mod messages;

// Record batches.
pub mod records;

// Records and files of the internal topics and of the metadata log.
pub mod stored;

// Numbers of variable length.
pub mod varint;
