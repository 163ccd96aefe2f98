//! Elections by the ends of the logs, and nodes that lack an ability.

use super::histories::set_elr;
use super::*;
use vltava_metadata::topics::PartitionRegistration;
use vltava_protocol::error::ErrorCode;
use vltava_protocol::extensions::feature::{CAPTURES, NODE, RECOVERY};
use vltava_protocol::extensions::tag;
use vltava_protocol::log_ends::{self, Holding, Inherited, LogEnd};
use vltava_protocol::types::{NONE, TopicIdPartition};
use vltava_protocol::wire::messages::alter_partition::{
    AlterPartitionRequest, PartitionData, TopicData,
};
use vltava_protocol::wire::messages::elect_leaders::ElectLeadersRequest;

const fn log(epoch: i32, offset: i64) -> Holding {
    Holding::Log(LogEnd { epoch, offset })
}

impl Cluster {
    /// The brokers 1 and 2 have lost power. Broker 1 was the last leader.
    fn after_power_failure() -> Self {
        let partition =
            PartitionRecord { last_known_elr: Some(vec![1]), leader: NONE, ..Default::default() };
        let mut cluster = Self::with_partition(2, partition);
        [1, 2].into_iter().for_each(|id| cluster.restart(id, 2));
        cluster
    }

    fn restart(&mut self, id: NodeId, incarnation: u8) {
        self.machine.heartbeats.end_session(id, self.epoch(id));
        let mut request = self.register(id, incarnation, -1);
        request.features.push(Feature { name: RECOVERY.to_owned(), ..Default::default() });
        assert_eq!(self.send(request, 4).error_code, 0);
    }

    fn state(&self) -> &PartitionRegistration {
        self.machine.topic("t").and_then(|topic| topic.partition(0)).unwrap()
    }

    /// Sends a heartbeat with a report, and returns the leader.
    fn report(&mut self, id: NodeId, holding: Holding) -> NodeId {
        self.report_in(self.state().leader_epoch, id, holding)
    }

    fn report_in(&mut self, leader_epoch: i32, id: NodeId, holding: Holding) -> NodeId {
        let at = TopicIdPartition { topic_id: Uuid::from_bytes([7; 16]), partition: 0 };
        let mut request = self.heartbeat(id);
        log_ends::attach(&mut request.unknown_tags, &[(at, (leader_epoch, holding))].into());
        self.send(request, 2);
        self.state().leader
    }

    fn force(&mut self) -> NodeId {
        self.send(
            ElectLeadersRequest { election_type: 1, topic_partitions: None, ..Default::default() },
            2,
        );
        self.state().leader
    }

    fn set(&mut self, name: &str, value: &str) -> Option<String> {
        let mut reply = self.send(set_config(2, "t".to_owned(), name, Some(value.to_owned())), 1);
        reply.responses.remove(0).error_message
    }
}

#[test]
fn the_latest_epoch_wins_and_then_the_longest_log() {
    let unserved = |offset| Holding::Unserved(LogEnd { epoch: 0, offset });
    for (first, second, leader) in [
        (log(0, 500), log(0, 1_000), 2),
        (log(0, 1_000), log(1, 500), 2),
        (log(0, 9), log(0, 9), 1),
        // Retention has emptied the second log, and a crash has taken its epochs.
        (log(3, 1), log(NONE, 4), 2),
        (log(0, 5), log(NONE, 4), 1),
        (unserved(9), log(0, 9), 2),
        (unserved(10), log(0, 9), 1),
        (Holding::Nothing, log(0, 9), 2),
        (Holding::Unknown, log(0, 9), NONE),
        (Holding::Nothing, Holding::Nothing, NONE),
    ] {
        let mut cluster = Cluster::after_power_failure();
        assert_eq!(
            [cluster.report(1, first), cluster.report(2, second)],
            [NONE, leader],
            "{first:?}"
        );
    }
}

#[test]
fn a_leaders_inherited_records_are_stored_once_and_outlast_it() {
    let mut cluster = Cluster::after_power_failure();
    assert_eq!([cluster.report(1, log(0, 9)), cluster.report(2, log(0, 5))], [NONE, 1]);
    let leader_epoch = cluster.state().leader_epoch;
    let inherited = Inherited::new(leader_epoch, LogEnd { epoch: 0, offset: 9 }, []);
    let mut changes = |unknown_tags| {
        let partition_epoch = cluster.state().partition_epoch;
        let wanted = PartitionData {
            leader_epoch,
            partition_epoch,
            new_isr: vec![1],
            unknown_tags,
            ..Default::default()
        };
        let topic_id = Uuid::from_bytes([7; 16]);
        let topics = vec![TopicData { topic_id, partitions: vec![wanted], ..Default::default() }];
        let broker_epoch = cluster.epoch(1);
        cluster.send(
            AlterPartitionRequest { broker_id: 1, broker_epoch, topics, ..Default::default() },
            2,
        );
        cluster.state().partition_epoch > partition_epoch
    };
    assert!(changes(Default::default()), "the leader has recovered");
    assert!(changes(inherited.to_tags()) && !changes(inherited.to_tags()));
    assert!(!changes(Inherited::new(99, inherited.end, []).to_tags()));
    assert!(!changes(
        Inherited::new(leader_epoch, LogEnd { epoch: 0, offset: i64::MIN }, []).to_tags()
    ));
    cluster.restart(1, 3);
    assert_eq!((cluster.state().leader, cluster.state().inherited), (NONE, Some(inherited)));
}

#[test]
fn answers_of_another_leader_epoch_or_process_do_not_count() {
    let mut cluster = Cluster::after_power_failure();
    assert_eq!([cluster.report_in(7, 1, log(0, 5)), cluster.report(2, log(0, 9))], [NONE; 2]);
    cluster.restart(2, 3);
    assert_eq!([cluster.report(1, log(0, 10)), cluster.report(2, log(0, 3))], [NONE, 1]);
}

#[test]
fn an_unclean_election_waits_only_for_brokers_that_run() {
    let mut cluster = Cluster::after_power_failure();
    assert_eq!(cluster.set("unclean.leader.election.enable", "true"), None);
    assert_eq!(cluster.report(2, log(0, 5)), NONE, "the other one may be starting too");
    cluster.now += 3_000;
    assert_eq!(cluster.report(2, log(0, 5)), 2);

    let mut cluster = Cluster::after_power_failure();
    cluster.send(cluster.heartbeat(1), 2);
    assert_eq!([cluster.report(2, log(0, 5)), cluster.force()], [NONE; 2]);
    assert_eq!([cluster.report(1, Holding::Unknown), cluster.force()], [NONE, 2]);
}

#[test]
fn the_last_replica_in_sync_is_compared_after_a_crash_without_eligible_replicas() {
    let mut cluster = Cluster::after_power_failure();
    set_elr(&mut cluster, 0);
    cluster.restart(1, 3);
    assert_eq!([cluster.report(1, log(0, 5)), cluster.report(2, log(0, 9))], [NONE, 2]);
}

#[test]
fn a_replica_that_cannot_report_brings_back_the_last_known_leader() {
    let mut cluster = Cluster::after_power_failure();
    cluster.send(cluster.register(2, 3, -1), 4);
    assert_eq!(cluster.report(1, log(0, 5)), 1);
}

#[test]
fn a_broker_before_0_5_0_cannot_join() {
    let mut cluster = Cluster::after_power_failure();
    let mut request = cluster.register(3, 1, -1);
    request.unknown_tags.push(tag::VLTAVA, &[]);
    assert_eq!(cluster.send(request.clone(), 4).error_code, ErrorCode::UnsupportedVersion.code());
    request.features.push(Feature { name: CAPTURES.to_owned(), ..Default::default() });
    assert_eq!(cluster.send(request, 4).error_code, 0);
}

#[test]
fn kafkas_brokers_and_encrypted_topics_exclude_each_other() {
    let mut cluster = Cluster::after_power_failure();
    assert!(cluster.set("encryption.key", "k").unwrap().contains("broker 1 runs Apache Kafka"));
    for id in [1, 2] {
        let mut request = cluster.register(id, 3, -1);
        request.features.push(Feature { name: NODE.to_owned(), ..Default::default() });
        cluster.send(request, 4);
    }
    for (key, joins) in [("k", false), ("none", true)] {
        assert_eq!(cluster.set("encryption.key", key), None);
        assert_eq!(cluster.send(cluster.register(3, 1, -1), 4).error_code == 0, joins);
    }
}
