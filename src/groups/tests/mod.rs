//! Tests of the group machine: golden scripts, random histories, and records written by Kafka.

mod consumer;
mod fuzz;
mod gone;
mod kafka;
mod replies;
mod scripts;
mod shard;
mod share;
mod sizes;
mod streams;
mod transactional;
