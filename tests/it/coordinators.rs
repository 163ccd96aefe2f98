//! Coordinators of groups and transactions on several brokers: their members and partitions are on others, and a
//! coordinator may die in the middle of its work.

use std::collections::BTreeSet;

use super::cluster::{Cluster, text};
use super::live::until;

const SINGLE: [&str; 3] = [
    "default.replication.factor=1",
    "offsets.topic.replication.factor=1",
    "transaction.state.log.replication.factor=1",
];

/// The arguments of a producer that writes `count` records in transactions of a few ms.
fn transactional<'a>(topic: &'a str, id: &'a str, count: &'a str, rate: &'a str) -> Vec<&'a str> {
    let work = ["--topic", topic, "--transactional-id", id];
    let size = ["--num-records", count, "--throughput", rate, "--record-size", "20"];
    [&work[..], &size, &["--transaction-duration-ms", "5"]].concat()
}

/// The coordinator and the state of each transactional id.
fn transactions(cluster: &Cluster) -> Vec<(String, i32, String)> {
    let said = cluster.tool("transactions", &["list"], "");
    let row = |line: &str| {
        let mut words = line.split_whitespace();
        let id = words.next()?.to_owned();
        let coordinator = words.next()?.parse().ok()?;
        Some((id, coordinator, words.nth(1)?.to_owned()))
    };
    said.lines().filter_map(row).collect()
}

/// Reads `count` committed records as a member of `group`.
fn consume(cluster: &Cluster, topic: &str, group: &str, count: usize) -> usize {
    let isolation = ["--isolation-level", "read_committed"];
    let count = count.to_string();
    let arguments =
        ["--topic", topic, "--group", group, "--from-beginning", "--timeout-ms", "60000"];
    let arguments = [&arguments[..], &isolation, &["--max-messages", &count]].concat();
    let said = cluster.tool("console-consumer", &arguments, "");
    // The records are capital letters; other lines are messages of the tool.
    let is_record = |line: &&str| line.len() == 20 && line.bytes().all(|b| b.is_ascii_uppercase());
    said.lines().filter(is_record).count()
}

#[test]
fn groups_and_transactions_span_the_brokers() {
    let cluster = Cluster::combined(3, &SINGLE);
    cluster.create("t", 6, 1);
    let ids = ["a", "b", "c", "d", "e", "f"];
    for id in ids {
        let said = cluster.tool("producer-perf-test", &transactional("t", id, "50", "-1"), "");
        assert!(said.contains("50 records sent"), "{said}");
    }
    until("every transaction is complete", || {
        let all = transactions(&cluster);
        all.len() == ids.len() && all.iter().all(|(_, _, state)| state == "CompleteCommit")
    });
    let coordinators: BTreeSet<_> = transactions(&cluster).into_iter().map(|one| one.1).collect();
    assert!(coordinators.len() > 1, "{coordinators:?}");
    for group in ids {
        assert_eq!(consume(&cluster, "t", group, 300), 300);
    }
    let said = cluster.tool("consumer-groups", &["--list"], "");
    let listed: BTreeSet<_> = said.split_whitespace().collect();
    assert_eq!(listed, BTreeSet::from(ids));
}

#[test]
fn a_transaction_outlives_its_coordinator() {
    let mut cluster = Cluster::combined(3, &[]);
    cluster.create("t", 6, 3);
    let said = cluster.tool("producer-perf-test", &transactional("t", "id", "10", "-1"), "");
    assert!(said.contains("10 records sent"), "{said}");
    let coordinator = transactions(&cluster)[0].1;
    let producer = cluster.spawn("producer-perf-test", &transactional("t", "id", "2000", "400"));
    std::thread::sleep(std::time::Duration::from_secs(1));
    cluster.kill(coordinator);
    let said = text(&producer.wait_with_output().expect("an end"));
    assert!(said.contains("2000 records sent"), "{said}");
    until("the last transaction is complete", || {
        transactions(&cluster).iter().any(|(id, other, state)| {
            id == "id" && *other != coordinator && state == "CompleteCommit"
        })
    });
    assert_eq!(consume(&cluster, "t", "g", 2010), 2010);
    cluster.start(coordinator);
}
