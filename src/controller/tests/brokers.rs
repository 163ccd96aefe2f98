//! When a broker is unfenced and when it counts as dead, while it lags behind the log or the controller changes.

use super::*;
use vltava_protocol::types::Offset;
use vltava_protocol::wire::stored::metadata::NoOpRecord;

/// Sends a heartbeat of broker `id` with the metadata offset `offset`, and returns whether it is fenced.
fn is_fenced(cluster: &mut Cluster, id: NodeId, offset: Offset) -> bool {
    let request =
        BrokerHeartbeatRequest { current_metadata_offset: offset, ..cluster.heartbeat(id) };
    cluster.send(request, 2).is_fenced
}

/// An idle controller writes a record every half second, so a broker is always a little behind.
#[test]
fn a_broker_that_never_reaches_the_end_of_the_log_serves_all_the_same() {
    let mut cluster = Cluster::new(1);
    cluster.activate(true);
    cluster.send(cluster.register(1, 1, -1), 4);
    let registered_at = cluster.machine.next_offset - 1;
    cluster.take(vec![(MetadataRecord::NoOp(NoOpRecord::default()), 0)]);
    assert!(is_fenced(&mut cluster, 1, registered_at - 1));
    assert!(!is_fenced(&mut cluster, 1, registered_at));
}

/// The new controller never receives a heartbeat from this broker.
#[test]
fn a_broker_that_dies_together_with_the_controller_is_fenced_by_the_next_one() {
    let partition = PartitionRecord { isr: vec![1, 2], leader: 2, ..Default::default() };
    let mut cluster = Cluster::with_partition(2, partition);
    for id in [1, 2] {
        let end = cluster.machine.next_offset;
        assert!(!is_fenced(&mut cluster, id, end));
    }
    let image = cluster.machine.image().clone();
    let end = cluster.machine.next_offset;
    cluster.machine = Machine::new(settings(), image, end, 2);
    cluster.machine.activate(cluster.now);
    cluster.now += 9_001;
    assert!(!is_fenced(&mut cluster, 1, end));
    cluster.due();
    assert_eq!([1, 2].map(|id| cluster.machine.is_active(id)), [true, false]);
    let partition = cluster.machine.topic("t").and_then(|topic| topic.partition(0));
    assert_eq!(partition.map(|partition| partition.leader), Some(1));
}
