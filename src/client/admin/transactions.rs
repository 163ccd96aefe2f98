//! Describes the producers of partitions, and aborts their transactions.

use std::collections::BTreeMap;

use super::only;
use crate::{ClientError, Cluster, Connection};
use vltava_protocol::error::ErrorCode;
use vltava_protocol::types::{NodeId, TopicPartition, by_topic};
use vltava_protocol::wire::messages::describe_producers::{DescribeProducersRequest, TopicRequest};
use vltava_protocol::wire::messages::describe_transactions::{
    DescribeTransactionsRequest, TransactionState,
};
use vltava_protocol::wire::messages::list_transactions::ListTransactionsRequest;
use vltava_protocol::wire::messages::write_txn_markers::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};

/// The request to a broker for the producers in its logs of `partitions`.
pub fn producers_request(partitions: &[TopicPartition]) -> DescribeProducersRequest {
    let topics = by_topic(partitions.iter().map(|partition| (partition, partition.partition)))
        .into_iter()
        .map(|(name, partition_indexes)| TopicRequest {
            name: name.to_owned(),
            partition_indexes,
            ..Default::default()
        });
    DescribeProducersRequest { topics: topics.collect(), ..Default::default() }
}

/// Finds the transactions of these producer ids, by asking every broker. Returns each with the id of
/// its coordinator, by producer id. Those that the user may not describe are missing.
pub async fn find_by_producer_ids(
    cluster: &mut Cluster,
    producer_id_filters: Vec<i64>,
) -> Result<BTreeMap<i64, (NodeId, TransactionState)>, ClientError> {
    let request = ListTransactionsRequest { producer_id_filters, ..Default::default() };
    let mut transactions = BTreeMap::new();
    for id in cluster.node_ids().await? {
        // This retries while one of the broker's transaction coordinators is still loading.
        let answer =
            cluster.ask_coordinators_of(id, &request, |response| response.error_code).await?;
        ClientError::check(answer.error_code, None)?;
        let names = answer.transaction_states.into_iter().map(|state| state.transactional_id);
        let transactional_ids: Vec<_> = names.collect();
        if transactional_ids.is_empty() {
            continue;
        }

        let request = DescribeTransactionsRequest { transactional_ids, ..Default::default() };
        for state in cluster.node(id).await?.ask(&request).await?.transaction_states {
            // Only a transactional id that has expired since the listing is skipped. Any other error
            // fails the call: a transaction that is left out would seem to be hanging.
            if state.error_code != ErrorCode::TransactionalIdNotFound.code() {
                ClientError::check(state.error_code, None)?;
                transactions.insert(state.producer_id, (id, state));
            }
        }
    }
    Ok(transactions)
}

/// The marker that aborts a producer's transaction. A producer that has had no marker yet has a negative coordinator
/// epoch.
pub fn marker(producer_id: i64, producer_epoch: i16, coordinator_epoch: i32) -> WritableTxnMarker {
    let coordinator_epoch = coordinator_epoch.max(0);
    WritableTxnMarker { producer_id, producer_epoch, coordinator_epoch, ..Default::default() }
}

/// Has the leader of a partition write a [`marker`].
pub async fn abort(
    leader: &Connection,
    partition: &TopicPartition,
    mut marker: WritableTxnMarker,
) -> Result<(), ClientError> {
    let name = partition.topic.clone();
    let partition_indexes = vec![partition.partition];
    marker.topics = vec![WritableTxnMarkerTopic { name, partition_indexes, ..Default::default() }];
    let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
    let topics = leader.ask(&request).await?.markers.into_iter().flat_map(|marker| marker.topics);
    let written = only(topics.flat_map(|topic| topic.partitions), "partition")?;
    ClientError::check(written.error_code, None)
}
