//! Malformed reassignments, and when a reassignment completes (KIP-455).

use super::*;
use vltava_protocol::error::ErrorCode;

#[test]
fn a_partition_named_twice_in_one_request_is_refused() {
    let partition = PartitionRecord { isr: vec![1, 2], leader: 1, ..Default::default() };
    let mut cluster = Cluster::with_partition(3, partition);
    let reply = cluster.send(reassignment("t", &[Some(vec![3]), Some(vec![1, 2, 3])]), 1);
    let codes: Vec<_> = reply.responses[0].partitions.iter().map(|one| one.error_code).collect();
    assert_eq!(codes, [0, ErrorCode::InvalidRequest.code()]);
    let partition = cluster.machine.topic("t").and_then(|topic| topic.partition(0));
    let partition = partition.expect("a partition");
    assert_eq!(
        (&*partition.removing_replicas, &*partition.adding_replicas),
        (&[1, 2][..], &[3][..])
    );
}

/// Reassigns the partition to `target`, then has its leader propose `isr`. Returns the replicas and the ISR.
fn moved(cluster: &mut Cluster, target: &[NodeId], isr: &[NodeId]) -> (Vec<NodeId>, Vec<NodeId>) {
    cluster.send(reassignment("t", &[Some(target.to_vec())]), 1);
    let topic = cluster.machine.topic("t").expect("the topic").clone();
    let partition = topic.partition(0).expect("a partition");
    let data = PartitionData {
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        new_isr: isr.to_vec(),
        ..Default::default()
    };
    let leader = (partition.leader, cluster.epoch(partition.leader));
    cluster.send(alter_partition(leader, topic.id, data), 2);
    let partition = cluster.machine.topic("t").and_then(|topic| topic.partition(0));
    let partition = partition.expect("a partition");
    (partition.replicas.clone(), partition.isr.clone())
}

/// A heartbeat of a broker that serves, or wants to be fenced.
fn beat(cluster: &mut Cluster, broker_id: NodeId, want_fence: bool) {
    cluster.send(BrokerHeartbeatRequest { want_fence, ..cluster.heartbeat(broker_id) }, 2);
}

#[test]
fn a_broker_that_is_down_does_not_hold_up_the_replacement_of_another() {
    let partition = PartitionRecord { isr: vec![1], leader: 1, ..Default::default() };
    let mut cluster = Cluster::with_partition(4, partition);
    for broker_id in [1, 3, 4] {
        beat(&mut cluster, broker_id, false);
    }
    assert_eq!(moved(&mut cluster, &[3, 2], &[1, 3]), (vec![3, 2], vec![3]));
    assert_eq!(moved(&mut cluster, &[3, 2, 4], &[3, 4]), (vec![3, 2, 4], vec![3, 4]));
    // If the replica count shrinks, all remaining replicas must be in sync.
    assert_eq!(moved(&mut cluster, &[3, 2], &[3, 4]), (vec![3, 2, 4], vec![3, 4]));
}

/// The new replicas are the only ones that are alive.
#[test]
fn a_reassignment_is_not_cancelled_in_favour_of_dead_replicas() {
    let partition = PartitionRecord { isr: vec![1], leader: 1, ..Default::default() };
    let mut cluster = Cluster::with_partition(4, partition);
    for broker_id in [1, 3, 4] {
        beat(&mut cluster, broker_id, false);
    }
    assert_eq!(moved(&mut cluster, &[3, 4], &[1, 3]), (vec![3, 4, 1, 2], vec![1, 3]));
    beat(&mut cluster, 1, true);
    let reply = cluster.send(reassignment("t", &[None]), 1);
    let code = reply.responses[0].partitions[0].error_code;
    assert_eq!(code, ErrorCode::InvalidReplicaAssignment.code());
    let partition = cluster.machine.topic("t").and_then(|topic| topic.partition(0));
    assert_eq!(partition.map(|partition| partition.leader), Some(3));
}
