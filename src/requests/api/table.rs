//! The table of APIs with their handlers. Dispatch and ApiVersions are based on it.
//!
//! `wire::api_key` says which listeners serve an API. A request that its listener does not serve closes the connection.
//! ApiVersions does not list it, so that clients do not try.

use std::future::Future;

use super::answer::Pending;
use super::context::{Call, ListenerKind};
use super::throttle::TimeCharge;
use super::{Refusal, frame, handlers};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::delete_share_group_state::DeleteShareGroupStateRequest;
use vltava_protocol::wire::messages::initialize_share_group_state::InitializeShareGroupStateRequest;
use vltava_protocol::wire::messages::read_share_group_state::ReadShareGroupStateRequest;
use vltava_protocol::wire::messages::read_share_group_state_summary::ReadShareGroupStateSummaryRequest;
use vltava_protocol::wire::messages::write_share_group_state::WriteShareGroupStateRequest;

/// One API: its key and its handler.
pub(crate) struct Row {
    pub(crate) key: ApiKey,
    /// Decodes and starts a request. A function pointer rather than a trait: one table, one indirect call, no
    /// allocation.
    pub(crate) serve: fn(Call, Reader) -> Result<Pending, Refusal>,
}

const fn row(key: ApiKey, serve: fn(Call, Reader) -> Result<Pending, Refusal>) -> Row {
    Row { key, serve }
}

/// All APIs, by key.
#[rustfmt::skip]
static TABLE: &[Row] = &[
    row(ApiKey::Produce, handlers::produce::handle),
    row(ApiKey::Fetch, |call, reader| match call.session.kind {
        ListenerKind::Broker => handlers::fetch::handle(call, reader),
        ListenerKind::Controller => simple(call, reader, handlers::fetch_quorum::handle),
    }),
    row(ApiKey::ListOffsets, |call, reader| simple(call, reader, handlers::list_offsets::handle)),
    row(ApiKey::Metadata, |call, reader| simple(call, reader, handlers::metadata::handle)),
    row(ApiKey::OffsetCommit, |call, reader| simple(call, reader, handlers::offset_commit::handle)),
    row(ApiKey::OffsetFetch, |call, reader| simple(call, reader, handlers::offset_fetch::handle)),
    row(ApiKey::FindCoordinator, |call, reader| simple(call, reader, handlers::find_coordinator::handle)),
    row(ApiKey::JoinGroup, handlers::join_answer::serve),
    row(ApiKey::Heartbeat, |call, reader| simple(call, reader, handlers::heartbeat::handle)),
    row(ApiKey::LeaveGroup, |call, reader| simple(call, reader, handlers::leave_group::handle)),
    row(ApiKey::SyncGroup, |call, reader| simple(call, reader, handlers::sync_group::handle)),
    row(ApiKey::DescribeGroups, |call, reader| simple(call, reader, handlers::describe_groups::handle)),
    row(ApiKey::ListGroups, |call, reader| simple(call, reader, handlers::list_groups::handle)),
    row(ApiKey::SaslHandshake, handlers::sasl::handshake),
    row(ApiKey::ApiVersions, handlers::api_versions::handle),
    row(ApiKey::CreateTopics, |call, reader| simple(call, reader, handlers::create_topics::handle)),
    row(ApiKey::DeleteTopics, |call, reader| simple(call, reader, handlers::delete_topics::handle)),
    row(ApiKey::DeleteRecords, |call, reader| simple(call, reader, handlers::delete_records::handle)),
    row(ApiKey::InitProducerId, |call, reader| simple(call, reader, handlers::init_producer_id::handle)),
    row(ApiKey::OffsetForLeaderEpoch, |call, reader| simple(call, reader, handlers::offset_for_leader_epoch::handle)),
    row(ApiKey::AddPartitionsToTxn, |call, reader| simple(call, reader, handlers::add_partitions_to_txn::handle)),
    row(ApiKey::AddOffsetsToTxn, |call, reader| simple(call, reader, handlers::add_offsets_to_txn::handle)),
    row(ApiKey::EndTxn, |call, reader| simple(call, reader, handlers::end_txn::handle)),
    row(ApiKey::WriteTxnMarkers, |call, reader| simple(call, reader, handlers::write_txn_markers::handle)),
    row(ApiKey::TxnOffsetCommit, |call, reader| simple(call, reader, handlers::txn_offset_commit::handle)),
    row(ApiKey::DescribeAcls, handlers::describe_acls::handle),
    row(ApiKey::CreateAcls, handlers::create_acls::handle),
    row(ApiKey::DeleteAcls, handlers::delete_acls::handle),
    row(ApiKey::DescribeConfigs, |call, reader| simple(call, reader, handlers::describe_configs::handle)),
    row(ApiKey::AlterConfigs, |call, reader| simple(call, reader, handlers::alter_configs::handle)),
    row(ApiKey::AlterReplicaLogDirs, |call, reader| simple(call, reader, handlers::alter_replica_log_dirs::handle)),
    row(ApiKey::DescribeLogDirs, |call, reader| simple(call, reader, handlers::describe_log_dirs::handle)),
    row(ApiKey::SaslAuthenticate, handlers::sasl::authenticate),
    row(ApiKey::CreatePartitions, |call, reader| simple(call, reader, handlers::create_partitions::handle)),
    row(ApiKey::CreateDelegationToken, |call, reader| simple(call, reader, handlers::delegation_tokens::create)),
    row(ApiKey::RenewDelegationToken, |call, reader| simple(call, reader, handlers::delegation_tokens::renew)),
    row(ApiKey::ExpireDelegationToken, |call, reader| simple(call, reader, handlers::delegation_tokens::expire)),
    row(ApiKey::DescribeDelegationToken, |call, reader| simple(call, reader, handlers::delegation_tokens::describe)),
    row(ApiKey::DeleteGroups, |call, reader| simple(call, reader, handlers::delete_groups::handle)),
    row(ApiKey::ElectLeaders, |call, reader| simple(call, reader, handlers::elect_leaders::handle)),
    row(ApiKey::IncrementalAlterConfigs, |call, reader|
        simple(call, reader, handlers::incremental_alter_configs::handle)),
    row(ApiKey::AlterPartitionReassignments,
        |call, reader| simple(call, reader, handlers::alter_partition_reassignments::handle)),
    row(ApiKey::ListPartitionReassignments,
        |call, reader| simple(call, reader, handlers::list_partition_reassignments::handle)),
    row(ApiKey::OffsetDelete, |call, reader| simple(call, reader, handlers::offset_delete::handle)),
    row(ApiKey::DescribeClientQuotas, |call, reader| simple(call, reader, handlers::describe_client_quotas::handle)),
    row(ApiKey::AlterClientQuotas, |call, reader| simple(call, reader, handlers::alter_client_quotas::handle)),
    row(ApiKey::DescribeUserScramCredentials,
        |call, reader| simple(call, reader, handlers::describe_user_scram_credentials::handle)),
    row(ApiKey::AlterUserScramCredentials,
        |call, reader| simple(call, reader, handlers::alter_user_scram_credentials::handle)),
    row(ApiKey::Vote, |call, reader| simple(call, reader, handlers::vote::handle)),
    row(ApiKey::BeginQuorumEpoch, |call, reader| simple(call, reader, handlers::begin_quorum_epoch::handle)),
    row(ApiKey::EndQuorumEpoch, |call, reader| simple(call, reader, handlers::end_quorum_epoch::handle)),
    row(ApiKey::DescribeQuorum, |call, reader| simple(call, reader, handlers::describe_quorum::handle)),
    row(ApiKey::AlterPartition, |call, reader| simple(call, reader, handlers::alter_partition::handle)),
    row(ApiKey::UpdateFeatures, |call, reader| simple(call, reader, handlers::update_features::handle)),
    row(ApiKey::Envelope, handlers::envelope::handle),
    row(ApiKey::FetchSnapshot, |call, reader| simple(call, reader, handlers::fetch_snapshot::handle)),
    row(ApiKey::DescribeCluster, |call, reader| simple(call, reader, handlers::describe_cluster::handle)),
    row(ApiKey::DescribeProducers, |call, reader| simple(call, reader, handlers::describe_producers::handle)),
    row(ApiKey::BrokerRegistration, |call, reader| simple(call, reader, handlers::broker_registration::handle)),
    row(ApiKey::BrokerHeartbeat, |call, reader| simple(call, reader, handlers::broker_heartbeat::handle)),
    row(ApiKey::UnregisterBroker, |call, reader| simple(call, reader, handlers::unregister_broker::handle)),
    row(ApiKey::DescribeTransactions, |call, reader| simple(call, reader, handlers::describe_transactions::handle)),
    row(ApiKey::ListTransactions, |call, reader| simple(call, reader, handlers::list_transactions::handle)),
    row(ApiKey::AllocateProducerIds, |call, reader| simple(call, reader, handlers::allocate_producer_ids::handle)),
    row(ApiKey::ControllerRegistration, |call, reader| simple(call, reader, handlers::controller_registration::handle)),
    row(ApiKey::AssignReplicasToDirs, |call, reader| simple(call, reader, handlers::assign_replicas_to_dirs::handle)),
    row(ApiKey::ConsumerGroupHeartbeat, |call, reader|
        simple(call, reader, handlers::consumer_group_heartbeat::handle)),
    row(ApiKey::ConsumerGroupDescribe, |call, reader| simple(call, reader, handlers::consumer_group_describe::handle)),
    row(ApiKey::StreamsGroupHeartbeat, |call, reader| simple(call, reader, handlers::streams_group_heartbeat::handle)),
    row(ApiKey::StreamsGroupDescribe, |call, reader| simple(call, reader, handlers::streams_group_describe::handle)),
    row(ApiKey::StreamsGroupTopologyDescriptionUpdate,
        |call, reader| simple(call, reader, handlers::streams_group_topology_description_update::handle)),
    row(ApiKey::GetTelemetrySubscriptions,
        |call, reader| simple(call, reader, handlers::get_telemetry_subscriptions::handle)),
    row(ApiKey::PushTelemetry, |call, reader| simple(call, reader, handlers::push_telemetry::handle)),
    row(ApiKey::InitializeShareGroupState,
        |call, reader| simple(call, reader, handlers::share_group_state::handle::<InitializeShareGroupStateRequest>)),
    row(ApiKey::ReadShareGroupState,
        |call, reader| simple(call, reader, handlers::share_group_state::handle::<ReadShareGroupStateRequest>)),
    row(ApiKey::WriteShareGroupState,
        |call, reader| simple(call, reader, handlers::share_group_state::handle::<WriteShareGroupStateRequest>)),
    row(ApiKey::DeleteShareGroupState,
        |call, reader| simple(call, reader, handlers::share_group_state::handle::<DeleteShareGroupStateRequest>)),
    row(ApiKey::ReadShareGroupStateSummary,
        |call, reader| simple(call, reader, handlers::share_group_state::handle::<ReadShareGroupStateSummaryRequest>)),
    row(ApiKey::ListConfigResources, |call, reader| simple(call, reader, handlers::list_config_resources::handle)),
    row(ApiKey::DescribeTopicPartitions, |call, reader|
        simple(call, reader, handlers::describe_topic_partitions::handle)),
    row(ApiKey::ShareGroupHeartbeat, |call, reader| simple(call, reader, handlers::share_group_heartbeat::handle)),
    row(ApiKey::ShareGroupDescribe, |call, reader| simple(call, reader, handlers::share_group_describe::handle)),
    row(ApiKey::ShareFetch, handlers::share_fetch::handle),
    row(ApiKey::ShareAcknowledge, |call, reader| simple(call, reader, handlers::share_acknowledge::handle)),
    row(ApiKey::AddRaftVoter, |call, reader| simple(call, reader, handlers::add_raft_voter::handle)),
    row(ApiKey::RemoveRaftVoter, |call, reader| simple(call, reader, handlers::remove_raft_voter::handle)),
    row(ApiKey::UpdateRaftVoter, |call, reader| simple(call, reader, handlers::update_raft_voter::handle)),
    row(ApiKey::UnregisterController, |call, reader| simple(call, reader, handlers::unregister_controller::handle)),
    row(ApiKey::DescribeShareGroupOffsets,
        |call, reader| simple(call, reader, handlers::describe_share_group_offsets::handle)),
    row(ApiKey::AlterShareGroupOffsets, |call, reader|
        simple(call, reader, handlers::alter_share_group_offsets::handle)),
    row(ApiKey::DeleteShareGroupOffsets,
        |call, reader| simple(call, reader, handlers::delete_share_group_offsets::handle)),
];

/// The row of `key` on a listener of `kind`; none if it is not served there.
pub(crate) fn find(key: ApiKey, kind: ListenerKind) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.key == key).filter(|_| key.is_served_by(kind))
}

/// The APIs that a listener of `kind` serves, by key.
pub(crate) fn served(kind: ListenerKind) -> impl Iterator<Item = ApiKey> {
    TABLE.iter().map(|row| row.key).filter(move |key| key.is_served_by(kind))
}

/// Decodes a request. Bytes behind its end are ignored, as in Kafka: some clients send them.
pub(crate) fn decode<R: Request>(call: &Call, mut reader: Reader) -> Result<R, Refusal> {
    Ok(R::decode(&mut reader, call.version)?)
}

/// Runs the handler of a decoded request, and encodes its response.
pub(crate) fn run<R, F>(
    call: Call,
    request: R,
    handler: impl FnOnce(Call, R) -> F + 'static,
) -> Pending
where
    R: Request + 'static,
    F: Future<Output = R::Response> + 'static,
{
    let (head, charge) = (call.head(), TimeCharge::of::<R>(&call));
    Box::pin(async move {
        let mut response = handler(call, request).await;
        if let Some(charge) = charge {
            charge.take(&mut response);
        }
        frame::<R>(head, &response)
    })
}

/// Decodes the request, runs its handler, and encodes the response.
fn simple<R, F>(
    call: Call,
    reader: Reader,
    handler: impl FnOnce(Call, R) -> F + 'static,
) -> Result<Pending, Refusal>
where
    R: Request + 'static,
    F: Future<Output = R::Response> + 'static,
{
    let request = decode::<R>(&call, reader)?;
    Ok(run(call, request, handler))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_api_of_a_listener_has_one_handler() {
        for kind in [ListenerKind::Broker, ListenerKind::Controller] {
            let mut served: Vec<_> = served(kind).collect();
            served.sort();
            let wanted: Vec<_> = ApiKey::all().filter(|key| key.is_served_by(kind)).collect();
            assert_eq!(served, wanted, "{kind:?}");
        }
    }
}
