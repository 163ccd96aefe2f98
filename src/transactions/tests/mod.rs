//! Tests of the transaction machine: golden scripts, random histories, and records of Kafka.

mod addressing;
mod client;
mod fuzz;
mod kafka;
mod scripts;
mod sender;
mod shard;
