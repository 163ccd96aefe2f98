//! Tests of the verdict and the report.

use std::collections::BTreeMap;

use vltava_protocol::problems::Code;
use vltava_protocol::wire::messages::describe_cluster::DescribeClusterBroker;
use vltava_protocol::wire::messages::describe_quorum::{PartitionDataResponse, ReplicaState};
use vltava_protocol::wire::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};

use super::{ClusterState, Level};

fn seen() -> ClusterState {
    let voter = |replica_id, log_end_offset, last_fetch_timestamp| ReplicaState {
        replica_id,
        log_end_offset,
        last_fetch_timestamp,
        ..Default::default()
    };
    let broker = |broker_id| DescribeClusterBroker {
        broker_id,
        host: "h".to_owned(),
        port: 9092,
        ..Default::default()
    };
    let partition = |partition_index| MetadataResponsePartition {
        partition_index,
        leader_id: 1,
        replica_nodes: vec![1, 2, 3],
        isr_nodes: vec![1, 2, 3],
        ..Default::default()
    };
    ClusterState {
        cluster_id: "c".to_owned(),
        quorum: Some(PartitionDataResponse {
            leader_id: 1,
            current_voters: vec![voter(1, 9, 90_000), voter(2, 9, 89_900), voter(3, 8, 89_000)],
            ..Default::default()
        }),
        brokers: vec![broker(1), broker(2), broker(3)],
        topics: vec![MetadataResponseTopic {
            name: Some("t".to_owned()),
            partitions: vec![partition(0), partition(1)],
            ..Default::default()
        }],
        min_isr: BTreeMap::from([("t".to_owned(), 2)]),
        ..Default::default()
    }
}

/// The cluster's health after `change`, with the lines of the report that contain `word`.
fn after(change: impl FnOnce(&mut ClusterState), word: &str) -> (Level, String) {
    let mut seen = seen();
    change(&mut seen);
    let text = seen.text();
    let lines: Vec<_> = text.lines().filter(|line| line.contains(word)).collect();
    assert_eq!(seen.json()["state"], seen.level().name());
    (seen.level(), lines.join("\n").trim().to_owned())
}

#[test]
fn each_degraded_partition_and_broker_is_named_with_its_reason() {
    assert_eq!(after(|_| (), "cluster"), (Level::Healthy, "cluster c: well".to_owned()));
    let (level, line) = after(|seen| seen.topics[0].partitions[1].isr_nodes = vec![1, 2], "t-1");
    assert_eq!((level, &*line), (Level::Degraded, "t-1: under-replicated: broker 3 is behind"));
    let adding = |seen: &mut ClusterState| {
        seen.topics[0].partitions[1].isr_nodes = vec![1, 2];
        seen.adding.insert(("t".to_owned(), 1), vec![3]);
    };
    assert_eq!(after(adding, "t-1"), (Level::Healthy, String::new()));
    let down = |seen: &mut ClusterState| {
        seen.brokers[2].is_fenced = true;
        seen.topics[0].partitions[0].isr_nodes = vec![3];
        seen.topics[0].partitions[0].leader_id = -1;
        seen.topics[0].partitions[1].isr_nodes = vec![1];
        seen.topics[0].partitions[1].offline_replicas = vec![2];
    };
    let (level, lines) = after(down, "t-");
    assert_eq!(level, Level::Failing);
    assert_eq!(
        lines,
        "t-0: offline: broker 3 does not serve\n  \
         t-1: under min.insync.replicas: the replica on broker 2 is offline; broker 3 does not serve"
    );
    let mut stopped = seen();
    down(&mut stopped);
    assert_eq!(
        stopped.json()["findings"][1]["causes"].to_string(),
        r#"[{"broker":2,"kind":"offline"},{"broker":3,"kind":"down"}]"#
    );
    let empty = |seen: &mut ClusterState| {
        seen.brokers[1].is_fenced = true;
        seen.topics[0].partitions.truncate(1);
        seen.topics[0].partitions[0] = MetadataResponsePartition {
            leader_id: -1,
            replica_nodes: vec![2],
            ..Default::default()
        };
    };
    assert_eq!(after(empty, "t-0").1, "t-0: offline: broker 2 does not serve");
    let (level, line) = after(|seen| seen.brokers[1].is_fenced = true, "was at");
    assert_eq!((level, &*line), (Level::Degraded, "2           does not serve, was at h:9092"));
}

#[test]
fn a_partition_with_fewer_replicas_than_the_minimum_takes_writes() {
    let single = |seen: &mut ClusterState| {
        seen.topics[0].partitions[0].replica_nodes = vec![1];
        seen.topics[0].partitions[0].isr_nodes = vec![1];
    };
    assert_eq!(after(single, "t-0"), (Level::Healthy, String::new()));
}

#[test]
fn a_partition_that_gets_more_replicas_takes_writes_unless_its_leader_counts_them() {
    let raised = |seen: &mut ClusterState| {
        seen.topics[0].partitions[0].isr_nodes = vec![1];
        seen.adding.insert(("t".to_owned(), 0), vec![2, 3]);
    };
    assert_eq!(after(raised, "t-0"), (Level::Healthy, String::new()));
    let under_kafka = |seen: &mut ClusterState| {
        raised(seen);
        seen.counting_new_replicas.insert(1);
    };
    assert_eq!(after(under_kafka, "t-0").0, Level::Failing);
}

#[test]
fn problems_of_nodes_are_named() {
    let levels = [
        (Code::DiskFull, Level::Failing),
        (Code::Other, Level::Failing),
        (Code::DiskFailed, Level::Degraded),
        (Code::Unanswered, Level::Unknown),
        (Code::Safeguard, Level::Healthy),
    ];
    for (code, level) in levels {
        let problem = code.problem("a trouble").on(2);
        let found = after(|seen| seen.problems.push(problem), "trouble");
        assert_eq!(found, (level, "node 2        a trouble".to_owned()));
    }
}

#[test]
fn a_node_that_has_just_died_does_not_catch_up() {
    let died = |seen: &mut ClusterState| {
        let since = seen.controller_time().expect("there is a leader");
        let voters = &mut seen.quorum.as_mut().expect("it is there").current_voters;
        voters[1].last_caught_up_timestamp = since + 300;
        voters[2].last_caught_up_timestamp = since - 300;
        seen.stale = seen.not_caught_up(since);
    };
    let (level, line) = after(died, "node");
    assert_eq!(
        (level, &*line),
        (Level::Degraded, "node 3        does not keep up with the metadata")
    );
}

#[test]
fn silent_controllers_degrade_the_cluster() {
    let silent = |seen: &mut ClusterState| {
        let voters = &mut seen.quorum.as_mut().expect("it is there").current_voters;
        voters[2].last_fetch_timestamp = 50_000;
    };
    let (level, line) = after(silent, "silent");
    assert_eq!((level, &*line), (Level::Degraded, "3           silent for 40 s, 1 records behind"));
    assert_eq!(after(|seen| seen.quorum = None, "active").0, Level::Failing);
}

#[test]
fn a_missing_permission_is_neither_good_nor_an_outage() {
    let hidden = |seen: &mut ClusterState| seen.hidden = vec!["payments".to_owned()];
    let line = "unknown       this user lacks the permission Describe on the topic payments";
    assert_eq!(after(hidden, "payments"), (Level::Unknown, line.to_owned()));
    let denied =
        |seen: &mut ClusterState| (seen.quorum, seen.quorum_unknown) = (None, Some("no".into()));
    assert_eq!(after(denied, "controllers"), (Level::Unknown, "controllers   unknown".to_owned()));
    let offline = |seen: &mut ClusterState| {
        hidden(seen);
        seen.topics[0].partitions[0].leader_id = -1;
    };
    assert_eq!(after(offline, "payments").0, Level::Failing);
}

#[test]
fn min_insync_replicas_is_needed_only_while_a_replica_is_missing() {
    assert_eq!(after(|seen| seen.min_isr.clear(), "unknown"), (Level::Healthy, String::new()));
    let lagging = |seen: &mut ClusterState| {
        seen.min_isr.clear();
        seen.topics[0].partitions[1].isr_nodes = vec![1];
    };
    let line = "unknown       this user lacks the permission DescribeConfigs on the topic t";
    assert_eq!(after(lagging, "permission"), (Level::Unknown, line.to_owned()));
}

#[test]
fn a_broker_that_the_controller_misses_too_is_down() {
    let down = |seen: &mut ClusterState| {
        seen.problems.push(Code::Unanswered.problem("a trouble").on(2));
        seen.stale.insert(2);
    };
    assert_eq!(after(down, "trouble").0, Level::Degraded);
}

#[test]
fn a_controller_that_died_before_the_election_is_silent_since_then() {
    let dead = |seen: &mut ClusterState| {
        seen.quorum.as_mut().expect("it is there").current_voters[2].last_fetch_timestamp = -1;
    };
    assert_eq!(after(dead, "silent").1, "3           silent since controller 1 became active");
}

#[test]
fn a_lost_controller_is_reported_once_and_only_while_it_is_lost() {
    let reported = |change: fn(&mut ClusterState)| {
        let mut seen = seen();
        seen.problems.extend([2, 3].map(|id| Code::NoController.problem("is lost").on(id)));
        change(&mut seen);
        seen.forget_passed_elections();
        seen.text().lines().find(|line| line.ends_with("is lost")).map(str::to_owned)
    };
    assert_eq!(reported(|_| ()), None);
    assert_eq!(reported(|seen| seen.quorum = None).as_deref(), Some("node 2,3      is lost"));
    assert_eq!(reported(|seen| seen.stale = [3].into()).as_deref(), Some("node 3        is lost"));
}
