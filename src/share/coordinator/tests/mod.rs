//! Tests of the share coordinator: golden scripts, random histories, records of Kafka, and requests over the network.

mod histories;
mod network;
mod scripts;
