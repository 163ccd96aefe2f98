//! Random histories from seeds, with members of both protocols. After each step the invariants hold, and the log alone
//! leads to the same state. In the end all members have their assignments.

use super::super::shard::Shard;
use super::classic::Classic;
use super::client::{Client, ask, change, cluster};
use super::invariants::{Seen, check, settled};
use vltava_protocol::random::Random;
use vltava_testing::for_seeds;

const TOPICS: [&[&str]; 5] = [&["a"], &["a", "b"], &["b"], &["a", "b", "c"], &[]];
const REGEXES: [&str; 4] = ["a|b", ".*", "", "c"];

fn act(dice: &mut Random, shard: &mut Shard, clients: &mut Vec<Client>) {
    let which = |dice: &mut Random, clients: &[Client]| dice.below(clients.len().max(1));
    match dice.below(20) {
        0 | 1 if clients.len() < 7 => {
            let mut client = Client::new(&format!("m{}", dice.below(12)), TOPICS[dice.below(4)]);
            if dice.below(4) == 0 {
                client.instance_id = Some(format!("i{}", dice.below(2)));
            }
            if dice.below(3) == 0 {
                client.regex = Some(REGEXES[dice.below(4)].into());
            }
            if !clients.iter().any(|known| known.id == client.id) && client.beat("g", shard) {
                clients.push(client);
            }
        }
        2 if !clients.is_empty() => {
            let mut client = clients.remove(which(dice, clients));
            client.epoch = if client.instance_id.is_some() && dice.below(2) == 0 { -2 } else { -1 };
            client.owned.clear();
            shard.ask(ask(client.heartbeat("g")));
        }
        3 if !clients.is_empty() => {
            let at = which(dice, clients);
            clients[at].topics =
                TOPICS[dice.below(5)].iter().map(|topic| (*topic).into()).collect();
        }
        4 => {
            let images: [&[_]; 3] = [
                &[("a", 3), ("b", 2)],
                &[("a", 3), ("b", 4), ("c", 1)],
                &[("a", 3), ("b", 2), ("c", 5)],
            ];
            change(shard, cluster(images[dice.below(3)]));
        }
        5 => {
            shard.advance(dice.below(20_000) as i64);
        }
        6 => shard.reload(),
        7 if !clients.is_empty() => {
            // A response is lost.
            let at = which(dice, clients);
            shard.ask(ask(clients[at].heartbeat("g")));
        }
        8 if !clients.is_empty() => {
            // A client disappears.
            clients.remove(which(dice, clients));
        }
        _ if !clients.is_empty() => {
            let at = which(dice, clients);
            clients[at].beat("g", shard);
            shard.advance(dice.below(300) as i64);
        }
        _ => {}
    }
}

/// One step of a classic client.
fn act_classic(dice: &mut Random, shard: &mut Shard, olds: &mut Vec<Classic>) {
    let which = |dice: &mut Random, olds: &[Classic]| dice.below(olds.len().max(1));
    match dice.below(12) {
        0 | 1 if olds.len() < 4 => olds.push(Classic::new(TOPICS[dice.below(4)])),
        2 if !olds.is_empty() => {
            let old = olds.remove(which(dice, olds));
            // One in three clients disappears without leaving the group.
            if dice.below(3) > 0 {
                old.leave(shard);
            }
        }
        3 => {
            shard.advance(dice.below(3_000) as i64);
        }
        _ if !olds.is_empty() => {
            let at = which(dice, olds);
            olds[at].go_on(shard);
        }
        _ => {}
    }
}

/// A history of a hundred steps with `classic` clients of the classic protocol.
fn run(seed: u64, classic: usize) {
    let mut dice = Random::new(seed);
    let mut shard = Shard::with_topics(&[("a", 3), ("b", 2)]);
    let mut clients = Vec::new();
    let mut olds = Vec::new();
    let mut seen = Seen::default();
    for _ in 0..80 + 2 * classic {
        if dice.below(100) < classic {
            act_classic(&mut dice, &mut shard, &mut olds);
        } else {
            act(&mut dice, &mut shard, &mut clients);
        }
        check(&shard, &clients, &mut seen);
    }
    for _ in 0..90 {
        for client in &mut clients {
            client.beat("g", &mut shard);
        }
        for old in &mut olds {
            old.go_on(&mut shard);
        }
        shard.advance(1_000);
        check(&shard, &clients, &mut seen);
    }
    settled(&shard, &clients);
}

fn histories(classic: usize) {
    for_seeds("GROUP_FUZZ_", 25, |seed| run(seed, classic));
}

#[test]
fn random_histories_keep_the_invariants() {
    histories(0);
}

#[test]
fn random_histories_of_both_protocols_keep_the_invariants() {
    histories(45);
}
