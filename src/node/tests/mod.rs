//! Tests of whole nodes in this process: the failures that they survive, and their supervision tree.

mod at_rest;
mod bad_requests;
mod builders;
mod closing;
mod cordoned;
mod dead_letters;
mod disk;
mod diskless;
mod encrypting;
mod fairness;
mod hanging;
mod harness;
mod health;
mod heartbeats;
mod lags;
mod listeners;
mod metrics_page;
mod misrouted;
mod moves;
mod own_writes;
mod panics;
mod peer;
mod quotas;
mod recovery;
mod refusals;
mod replication;
mod rights;
mod scrapes;
mod shards;
mod share_groups;
mod share_waiting;

mod slow_clients;
mod split;
mod strays;
mod tiering;
mod tree;
mod undo;
mod vulnerabilities;
mod wide;

use vltava_client::requests;
