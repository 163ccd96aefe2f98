//! Tests of the group machine: golden scripts, random histories, and records written by Kafka.

mod builders;
mod consumer;
mod deleted_topics;
mod fuzz;
mod kafka;
mod replies;
mod scripts;
mod shard;
mod share;
mod sizes;
mod streams;
mod transactional;
