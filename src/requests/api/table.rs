//! The table of APIs with their handlers. Dispatch and ApiVersions are based on it.
//!
//! `wire::api_key` says which listeners serve an API. A request that its listener does not serve closes the connection.
//! ApiVersions does not list it, so that clients do not try.

use std::future::Future;

use super::answer::Pending;
use super::context::Call;
use super::handlers::*;
use super::throttle::TimeCharge;
use super::{Refusal, additions, frame};
use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::wire::api_key::{ApiKey, ListenerKind};
use vltava_protocol::wire::codec::Reader;
use vltava_protocol::wire::message::Request;
use vltava_protocol::wire::messages::delete_share_group_state::DeleteShareGroupStateRequest;
use vltava_protocol::wire::messages::initialize_share_group_state::InitializeShareGroupStateRequest;
use vltava_protocol::wire::messages::read_share_group_state::ReadShareGroupStateRequest;
use vltava_protocol::wire::messages::read_share_group_state_summary::ReadShareGroupStateSummaryRequest;
use vltava_protocol::wire::messages::write_share_group_state::WriteShareGroupStateRequest;

/// One API: its key and its handler.
#[doc(alias("KafkaApis", "ControllerApis"))]
pub(crate) struct Row {
    pub(crate) key: ApiKey,
    /// Decodes and starts a request. A function pointer rather than a trait: one table, one indirect call, no
    /// allocation.
    pub(crate) serve: fn(Call, Reader) -> Result<Pending, Refusal>,
}

const fn row(key: ApiKey, serve: fn(Call, Reader) -> Result<Pending, Refusal>) -> Row {
    Row { key, serve }
}

/// The row of a handler that returns its response.
macro_rules! simple {
    ($key:ident, $handler:expr) => {
        row(ApiKey::$key, |call, reader| simple(call, reader, $handler))
    };
}

/// The row of a handler that may fail with an [`ErrorCode`]. The response then has only that code.
macro_rules! or_code {
    ($key:ident, $handler:expr) => {
        row(ApiKey::$key, |call, reader| {
            fallible(call, reader, $handler, |response, code: ErrorCode| {
                response.error_code = code.code();
            })
        })
    };
}

/// The row of a handler that may fail with an [`ApiError`]. The response then has only its code and its text.
macro_rules! or_message {
    ($key:ident, $handler:expr) => {
        row(ApiKey::$key, |call, reader| {
            fallible(call, reader, $handler, |response, error: ApiError| {
                response.error_code = error.code.code();
                response.error_message = Some(error.text().to_owned());
            })
        })
    };
}

/// All APIs, by key.
#[rustfmt::skip]
static TABLE: &[Row] = &[
    row(ApiKey::Produce, produce::handle),
    row(ApiKey::Fetch, |call, reader| match call.session.kind {
        ListenerKind::Broker => fetch::handle(call, reader),
        ListenerKind::Controller => simple(call, reader, fetch_quorum::handle),
    }),
    simple!(ListOffsets, list_offsets::handle),
    row(ApiKey::Metadata, metadata_of_all::serve),
    simple!(OffsetCommit, offset_commit::handle),
    simple!(OffsetFetch, offset_fetch::handle),
    simple!(FindCoordinator, find_coordinator::handle),
    row(ApiKey::JoinGroup, join_answer::serve),
    or_code!(Heartbeat, heartbeat::handle),
    or_code!(LeaveGroup, leave_group::handle),
    or_code!(SyncGroup, sync_group::handle),
    simple!(DescribeGroups, describe_groups::handle),
    simple!(ListGroups, list_groups::handle),
    row(ApiKey::SaslHandshake, sasl::handshake),
    row(ApiKey::ApiVersions, api_versions::handle),
    simple!(CreateTopics, create_topics::handle),
    simple!(DeleteTopics, delete_topics::handle),
    simple!(DeleteRecords, delete_records::handle),
    simple!(InitProducerId, init_producer_id::handle),
    simple!(OffsetForLeaderEpoch, offset_for_leader_epoch::handle),
    simple!(AddPartitionsToTxn, add_partitions_to_txn::handle),
    simple!(AddOffsetsToTxn, add_offsets_to_txn::handle),
    simple!(EndTxn, end_txn::handle),
    simple!(WriteTxnMarkers, write_txn_markers::handle),
    simple!(TxnOffsetCommit, txn_offset_commit::handle),
    row(ApiKey::DescribeAcls, describe_acls::handle),
    row(ApiKey::CreateAcls, create_acls::handle),
    row(ApiKey::DeleteAcls, delete_acls::handle),
    simple!(DescribeConfigs, additions::describe_configs),
    simple!(AlterConfigs, alter_configs::handle),
    simple!(AlterReplicaLogDirs, alter_replica_log_dirs::handle),
    or_code!(DescribeLogDirs, describe_log_dirs::handle),
    row(ApiKey::SaslAuthenticate, sasl::authenticate),
    simple!(CreatePartitions, create_partitions::handle),
    simple!(CreateDelegationToken, delegation_tokens::create),
    simple!(RenewDelegationToken, delegation_tokens::renew),
    simple!(ExpireDelegationToken, delegation_tokens::expire),
    or_code!(DescribeDelegationToken, delegation_tokens::describe),
    simple!(DeleteGroups, delete_groups::handle),
    simple!(ElectLeaders, elect_leaders::handle),
    simple!(IncrementalAlterConfigs, additions::alter_configs),
    simple!(AlterPartitionReassignments, alter_partition_reassignments::handle),
    or_message!(ListPartitionReassignments, list_partition_reassignments::handle),
    or_code!(OffsetDelete, offset_delete::handle),
    simple!(DescribeClientQuotas, describe_client_quotas::handle),
    simple!(AlterClientQuotas, alter_client_quotas::handle),
    simple!(DescribeUserScramCredentials, describe_user_scram_credentials::handle),
    simple!(AlterUserScramCredentials, alter_user_scram_credentials::handle),
    or_code!(Vote, vote::handle),
    or_code!(BeginQuorumEpoch, begin_quorum_epoch::handle),
    or_code!(EndQuorumEpoch, end_quorum_epoch::handle),
    simple!(DescribeQuorum, describe_quorum::handle),
    or_code!(AlterPartition, forwarded::alter_partition),
    or_message!(UpdateFeatures, forwarded::update_features),
    row(ApiKey::Envelope, envelope::handle),
    simple!(FetchSnapshot, fetch_snapshot::handle),
    or_message!(DescribeCluster, describe_cluster::handle),
    simple!(DescribeProducers, describe_producers::handle),
    or_code!(BrokerRegistration, forwarded::broker_registration),
    or_code!(BrokerHeartbeat, broker_heartbeat::handle),
    or_message!(UnregisterBroker, forwarded::unregister_broker),
    simple!(DescribeTransactions, describe_transactions::handle),
    or_code!(ListTransactions, list_transactions::handle),
    or_code!(AllocateProducerIds, forwarded::allocate_producer_ids),
    or_message!(ControllerRegistration, forwarded::controller_registration),
    or_code!(AssignReplicasToDirs, forwarded::assign_replicas_to_dirs),
    or_code!(ConsumerGroupHeartbeat, consumer_group_heartbeat::handle),
    simple!(ConsumerGroupDescribe, consumer_group_describe::handle),
    simple!(StreamsGroupHeartbeat, streams_group_heartbeat::handle),
    simple!(StreamsGroupDescribe, streams_group_describe::handle),
    simple!(StreamsGroupTopologyDescriptionUpdate, streams_group_topology_description_update::handle),
    or_code!(GetTelemetrySubscriptions, get_telemetry_subscriptions::handle),
    or_code!(PushTelemetry, push_telemetry::handle),
    simple!(InitializeShareGroupState, share_group_state::handle::<InitializeShareGroupStateRequest>),
    simple!(ReadShareGroupState, share_group_state::handle::<ReadShareGroupStateRequest>),
    simple!(WriteShareGroupState, share_group_state::handle::<WriteShareGroupStateRequest>),
    simple!(DeleteShareGroupState, share_group_state::handle::<DeleteShareGroupStateRequest>),
    simple!(ReadShareGroupStateSummary, share_group_state::handle::<ReadShareGroupStateSummaryRequest>),
    simple!(ListConfigResources, list_config_resources::handle),
    simple!(DescribeTopicPartitions, describe_topic_partitions::handle),
    simple!(ShareGroupHeartbeat, share_group_heartbeat::handle),
    simple!(ShareGroupDescribe, share_group_describe::handle),
    row(ApiKey::ShareFetch, share_fetch::handle),
    or_code!(ShareAcknowledge, share_acknowledge::handle),
    or_message!(AddRaftVoter, add_raft_voter::handle),
    or_message!(RemoveRaftVoter, remove_raft_voter::handle),
    simple!(UpdateRaftVoter, update_raft_voter::handle),
    or_message!(UnregisterController, forwarded::unregister_controller),
    simple!(DescribeShareGroupOffsets, describe_share_group_offsets::handle),
    or_message!(AlterShareGroupOffsets, alter_share_group_offsets::handle),
    or_message!(DeleteShareGroupOffsets, delete_share_group_offsets::handle),
];

/// The row of `key` on a listener of `kind`; none if it is not served there.
pub(crate) fn find(key: ApiKey, kind: ListenerKind) -> Option<&'static Row> {
    if !key.is_served_by(kind) {
        return None;
    }
    TABLE.iter().find(|row| row.key == key)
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
    let head = call.head();
    let charge = TimeCharge::new::<R>(&call);
    Box::pin(async move {
        let mut response = handler(call, request).await;
        if let Some(charge) = charge {
            charge.apply(&mut response);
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

/// Like `simple`, for a handler that may fail: `refuse` writes its error into an empty response.
fn fallible<R, F, T, E>(
    call: Call,
    reader: Reader,
    handler: impl FnOnce(Call, R) -> F + 'static,
    refuse: impl FnOnce(&mut T, E) + 'static,
) -> Result<Pending, Refusal>
where
    R: Request<Response = T> + 'static,
    F: Future<Output = Result<T, E>> + 'static,
    T: Default + 'static,
    E: 'static,
{
    simple(call, reader, move |call, request: R| async move {
        handler(call, request).await.unwrap_or_else(|error| {
            let mut response = T::default();
            refuse(&mut response, error);
            response
        })
    })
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
