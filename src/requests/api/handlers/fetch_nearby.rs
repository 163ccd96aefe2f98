//! Sends a consumer to a replica in its own rack, which costs less than another data centre (KIP-392). Active with
//! `replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector`.

use std::sync::Arc;

use crate::api::context::Call;
use vltava_protocol::types::{NodeId, Offset};
use vltava_protocol::wire::messages::fetch::FetchRequest;
use vltava_replicas::partition::replica::Replica;

/// The consumer's rack, if leaders look for a replica there.
pub(in crate::api) fn rack(call: &Call, request: &FetchRequest) -> Option<Arc<str>> {
    let config = call.context.config.load();
    let is_active = config.has_rack_aware_selector();
    (is_active && !request.rack_id.is_empty()).then(|| request.rack_id.as_str().into())
}

/// The best replica for a consumer in `rack` that asks the leader for the record at `offset`; none if that is the
/// leader. Only replicas in sync count: another one might fall behind for ever.
pub(in crate::api) fn replica_in(
    call: &Call,
    replica: &Replica,
    rack: &str,
    offset: Offset,
) -> Option<NodeId> {
    let image = call.context.image();
    let is_in_rack = |node: NodeId| {
        let broker = image.cluster.broker(node).filter(|broker| !broker.fenced);
        broker.is_some_and(|broker| broker.rack.as_deref() == Some(rack))
    };
    if is_in_rack(call.context.node_id) {
        return None;
    }
    replica.in_sync_with(offset).into_iter().find(|node| is_in_rack(*node))
}
