//! Tests of the share coordinator: golden scripts, random histories, records of Kafka, and the way over the network.

mod histories;
mod network;
mod scripts;
