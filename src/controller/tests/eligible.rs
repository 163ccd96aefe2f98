//! A partition that has lost all its brokers is led again when one of them returns, whatever an administrator has
//! changed in the meantime (KIP-966).

use super::histories::{set_elr, set_min_insync_replicas};
use super::*;
use vltava_metadata::topics::{DIRECTORY_LOST, PartitionRegistration};
use vltava_protocol::types::NONE;
use vltava_protocol::wire::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, DirectoryData, PartitionData, TopicData,
};

/// A cluster with a partition whose brokers 1 and 2 are down. Broker 2 has led it last.
fn offline() -> Cluster {
    let partition = PartitionRecord {
        eligible_leader_replicas: Some(vec![1, 2]),
        last_known_elr: Some(vec![2]),
        leader: NONE,
        ..Default::default()
    };
    Cluster::with_partition(2, partition)
}

fn partition(cluster: &Cluster) -> &PartitionRegistration {
    cluster.machine.topic("t").and_then(|topic| topic.partition(0)).expect("a partition")
}

/// Brings back only broker `id`, and returns the partition's leader.
fn leader_after(cluster: &mut Cluster, id: NodeId) -> NodeId {
    cluster.send(cluster.heartbeat(id), 2);
    partition(cluster).leader
}

#[test]
fn a_leaderless_partition_keeps_its_eligible_replicas_when_min_isr_changes() {
    for name in ["t", ""] {
        for id in [1, 2] {
            let mut cluster = offline();
            set_min_insync_replicas(&mut cluster, name.to_owned(), 2);
            assert_eq!(partition(&cluster).elr, [1, 2], "{name}");
            assert_eq!(leader_after(&mut cluster, id), id, "{name}");
        }
        // With `min.insync.replicas=1` only one replica stays eligible: as leader it would commit alone.
        let mut cluster = offline();
        set_min_insync_replicas(&mut cluster, "t".to_owned(), 2);
        set_min_insync_replicas(&mut cluster, "t".to_owned(), 1);
        assert_eq!(partition(&cluster).elr, [2]);
        assert_eq!((leader_after(&mut cluster, 1), leader_after(&mut cluster, 2)), (NONE, 2));
    }
}

/// One request may change `min.insync.replicas` for a topic and for the cluster; each is decided independently.
#[test]
fn no_replica_stays_eligible_when_the_leader_commits_alone() {
    let mut cluster = offline();
    assert_eq!((leader_after(&mut cluster, 1), &*partition(&cluster).elr), (1, &[][..]));
}

#[test]
fn turning_elr_off_puts_the_last_leader_in_the_isr() {
    let mut cluster = offline();
    set_elr(&mut cluster, 0);
    let known = partition(&cluster);
    assert_eq!((&*known.isr, &*known.elr, &*known.last_known_elr), (&[2][..], &[][..], &[][..]));
    assert_eq!((leader_after(&mut cluster, 1), leader_after(&mut cluster, 2)), (NONE, 2));
}

/// With no in-sync or eligible replica, the last leader is the best choice, but only once it runs again.
#[test]
fn the_last_leader_is_not_elected_while_it_is_down() {
    let partition =
        PartitionRecord { last_known_elr: Some(vec![2]), leader: NONE, ..Default::default() };
    let mut cluster = Cluster::with_partition(2, partition);
    assert_eq!((leader_after(&mut cluster, 1), leader_after(&mut cluster, 2)), (NONE, 2));
}

#[test]
fn a_broker_leads_nothing_in_a_directory_that_fails_before_it_serves() {
    let mut cluster = offline();
    let mut request = cluster.register(1, 1, -1);
    request.log_dirs.push(Uuid::from_bytes([101; 16]));
    cluster.send(request, 4);
    for is_active in [false, true] {
        let mut request = cluster.heartbeat(1);
        request.offline_log_dirs = vec![Uuid::from_bytes([201; 16])];
        cluster.send(request, 2);
        assert_eq!((cluster.machine.is_active(1), partition(&cluster).leader), (is_active, NONE));
    }
    assert_eq!(leader_after(&mut cluster, 2), 2);
}

/// A broker replaces a lost log only after the replica has left the eligible set, and producers wait for that.
#[test]
fn an_eligible_replica_that_is_reported_as_lost_leaves_the_set_if_another_leads() {
    for has_leader in [false, true] {
        let mut cluster = offline();
        set_min_insync_replicas(&mut cluster, "t".to_owned(), 2);
        if has_leader {
            assert_eq!(leader_after(&mut cluster, 1), 1);
        }
        assert!(partition(&cluster).elr.contains(&2));
        let topic = TopicData {
            topic_id: Uuid::from_bytes([7; 16]),
            partitions: vec![PartitionData::default()],
            ..Default::default()
        };
        let lost = DirectoryData { id: DIRECTORY_LOST, topics: vec![topic], ..Default::default() };
        let request = AssignReplicasToDirsRequest {
            broker_id: 2,
            broker_epoch: cluster.epoch(2),
            directories: vec![lost],
            ..Default::default()
        };
        cluster.send(request, 0);
        assert_eq!(partition(&cluster).directory(2), Some(DIRECTORY_LOST));
        assert_eq!(partition(&cluster).elr.contains(&2), !has_leader);
    }
}
