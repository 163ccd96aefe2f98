//! The daily work of an operator: brokers are emptied and filled, nodes restart in turn, and causes are found.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::cluster::{Cluster, text};
use super::live::until;

/// The replicas of all partitions of a topic, together.
fn hosts(cluster: &Cluster, topic: &str) -> BTreeSet<i32> {
    let said = cluster.tool("topics", &["--describe", "--topic", topic], "");
    let lists = said.lines().filter_map(|line| line.split_once("\tReplicas: "));
    let ids = lists.flat_map(|(_, rest)| rest.split('\t').next().unwrap_or_default().split(','));
    ids.map(|id| id.parse().expect("an id")).collect()
}

#[test]
fn a_broker_is_drained_under_load_and_gets_its_share_back() {
    let twofold = [
        "default.replication.factor=2",
        "offsets.topic.replication.factor=2",
        "transaction.state.log.replication.factor=2",
        "min.insync.replicas=1",
    ];
    let cluster = Cluster::combined(3, &twofold);
    cluster.create("t", 6, 2);
    cluster.await_healthy();
    let load = cluster.load("t");
    until("there are records", || {
        !cluster.tool("get-offsets", &["--topic", "t"], "").contains(":0\n")
    });

    let said = cluster.tool("drain", &["2"], "");
    assert!(said.contains("broker 2 leads 0 partitions") && said.contains("it is safe"), "{said}");
    assert!(!cluster.leaders("t").contains(&2), "{:?}", cluster.leaders("t"));
    assert!(hosts(&cluster, "t").contains(&2));
    // The controller hears of the cordon with a heartbeat.
    let mut topics = 0;
    until("new topics avoid it", || {
        topics += 1;
        let name = format!("new-{topics}");
        cluster.create(&name, 6, 2);
        !hosts(&cluster, &name).contains(&2)
    });

    let said = cluster.tool("drain", &["2", "--replicas", "--throttle", "100000000"], "");
    assert!(said.contains("broker 2 leads 0 partitions and has 0 replicas"), "{said}");
    let said = cluster.tool("rebalance", &["--add", "2"], "");
    assert!(said.contains("--execute carries this out"), "{said}");
    assert_eq!(hosts(&cluster, "t"), BTreeSet::from([1, 3]), "a plan changes nothing");

    let said = cluster.tool("drain", &["2", "--replicas", "--undo"], "");
    assert!(said.contains("broker 2 leads ") && !said.contains("leads 0 "), "{said}");
    let said = cluster.tool("rebalance", &["--execute"], "");
    assert!(said.contains("done") || said.contains("nothing to do"), "{said}");
    until("the load is even", || cluster.tool("rebalance", &[], "").contains("nothing to do"));

    let produced = load.finish();
    assert!(produced.acked.len() > 20, "only {}: {:?}", produced.acked.len(), produced.errors);
    cluster.assert_has("t", &produced);
}

#[test]
fn nodes_restart_in_turn_and_a_problem_stops_that() {
    let mut cluster = Cluster::combined(3, &["min.insync.replicas=2"]);
    cluster.create("t", 3, 3);
    cluster.await_healthy();
    let load = cluster.load("t");
    let active = cluster.active_controller();
    let asked = cluster.dir(1).join("asked");
    // The command returns at once: the node restarts later, as with some service managers.
    let command = format!("echo {{id}} >> {}", asked.display());
    let rolling = cluster.spawn("roll", &["--restart", &command]);
    let read = || std::fs::read_to_string(&asked).unwrap_or_default();
    let mut order = Vec::new();
    while order.len() < 3 {
        until("the next node is to restart", || read().lines().count() > order.len());
        let id = read().lines().last().and_then(|id| id.parse().ok()).expect("an id");
        cluster.stop(id);
        cluster.start(id);
        order.push(id);
    }
    let output = rolling.wait_with_output().expect("an end");
    assert!(output.status.success(), "{}", text(&output));
    assert_eq!(order.iter().collect::<BTreeSet<_>>().len(), 3, "{order:?}");
    assert_eq!(order.last(), Some(&active), "the active controller is last");
    let produced = load.finish();
    cluster.assert_has("t", &produced);

    let output = cluster.spawn("roll", &["--restart", "exit 7", "--nodes", "2,3"]);
    let output = output.wait_with_output().expect("an end");
    let said = text(&output);
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(said.contains("exit status: 7") && said.contains("--nodes 2,3"), "{said}");
}

#[test]
fn causes_are_found_from_outside() {
    let mut cluster = Cluster::combined(3, &["min.insync.replicas=2"]);
    cluster.create("t", 1, 3);
    cluster.await_healthy();
    let why = |cluster: &Cluster, question: &[&str]| {
        let output = cluster.spawn("why", question).wait_with_output().expect("an end");
        (output.status.code(), text(&output))
    };
    let (code, said) = why(&cluster, &["isr", "t"]);
    assert_eq!(code, Some(0));
    assert!(said.starts_with("all replicas of t are in sync\nnothing is wrong\n"), "{said}");
    let (code, said) = why(&cluster, &["acl", "User:ann", "Read", "topic:t"]);
    assert!(code == Some(0) && said.contains("no authorizer"), "{said}");

    cluster.tool("console-producer", &["--topic", "t"], "a\nb\n");
    let read = ["--topic", "t", "--group", "g", "--from-beginning", "--max-messages", "1"];
    cluster.tool("console-consumer", &read, "");
    let (code, said) = why(&cluster, &["lag", "g", "--seconds", "1"]);
    assert!(code == Some(1) && said.contains("cause: the group has no members"), "{said}");
    let (_, said) = why(&cluster, &["group", "g"]);
    assert!(said.contains("has left; it was there for"), "{said}");

    let id = ["--topic", "t", "--transactional-id", "pay", "--transaction-duration-ms", "600000"];
    let slow = ["--num-records", "100000", "--record-size", "10", "--throughput", "20"];
    let mut producer = cluster.spawn("producer-perf-test", &[&id[..], &slow].concat());
    let lso = || why(&cluster, &["lso", "t-0", "--seconds", "1"]);
    until("its transaction is open", || {
        lso().1.contains("cause: the transaction of 'pay' is open")
    });
    producer.kill().and_then(|()| producer.wait()).expect("gone");
    let offer = "discard its records now: vltava ";
    until("its producer counts as gone", || lso().1.contains(offer));
    let (_, said) = lso();
    let end = said.lines().find_map(|line| line.split_once(offer)).expect("a command").1;
    let end: Vec<_> = end.split(' ').skip(3).collect();
    cluster.tool("transactions", &end, "");
    until("nothing holds the offset", || lso().0 == Some(0));

    let leader = cluster.leaders("t")[0];
    cluster.kill(leader);
    let began = Instant::now();
    until("the cause is known", || {
        let (_, said) = why(&cluster, &["isr", "t-0"]);
        said.contains(&format!("cause: broker {leader} does not serve"))
    });
    assert!(began.elapsed() < Duration::from_secs(60));
    let (_, said) = why(&cluster, &["leader", "t-0"]);
    assert!(
        said.contains(&format!("the preferred leader, broker {leader}, does not serve")),
        "{said}"
    );
    let (code, _) = why(&cluster, &["weather"]);
    assert_eq!(code, Some(2));
}
