//! The keys of `server.properties`: every broker and controller setting of Kafka 4.4.0. Each file holds the table of
//! one subject: `name: type = default, allowed values, importance, how it may change, documentation`.

mod cluster;
mod groups;
mod log;
mod monitoring;
mod network;
mod remote;
mod replication;
mod security;
mod transactions;

use cluster::CLUSTER;
use groups::GROUPS;
use log::LOG;
use monitoring::MONITORING;
use network::NETWORK;
use remote::REMOTE;
use replication::REPLICATION;
use security::SECURITY;
use transactions::TRANSACTIONS;

use super::{Key, precedes};

const TABLES: [&[Key]; 9] =
    [CLUSTER, GROUPS, LOG, MONITORING, NETWORK, REMOTE, REPLICATION, SECURITY, TRANSACTIONS];

/// The keys of `server.properties`: every broker and controller setting of Kafka 4.4.0, sorted by name.
pub static BROKER: &[Key] = &merged::<{ count() }>();

const fn count() -> usize {
    let mut count = 0;
    let mut table = 0;
    while table < TABLES.len() {
        count += TABLES[table].len();
        table += 1;
    }
    count
}

/// Merges the sorted tables into one sorted array.
const fn merged<const COUNT: usize>() -> [Key; COUNT] {
    let mut merged = [TABLES[0][0]; COUNT];
    // For each key table, the number of keys already merged.
    let mut taken = [0; TABLES.len()];
    let mut at = 0;
    while at < COUNT {
        // The table whose next key comes first, and the name of that key.
        let mut smallest = None;
        let mut table = 0;
        while table < TABLES.len() {
            if taken[table] < TABLES[table].len() {
                let key = &TABLES[table][taken[table]];
                smallest = match smallest {
                    Some((best_table, name)) if precedes(name, key.name) => {
                        Some((best_table, name))
                    }
                    _ => Some((table, key.name)),
                };
            }
            table += 1;
        }
        if let Some((table, _)) = smallest {
            merged[at] = TABLES[table][taken[table]];
            taken[table] += 1;
        }
        at += 1;
    }
    merged
}
