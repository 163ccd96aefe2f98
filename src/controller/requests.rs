//! The requests and responses of the controller: the messages of the protocol in one enum each, and the context of a
//! request. Decides nothing.
//!
//! A new kind of request needs a line in `exchanges!`, an arm in `Machine::decide`, and a file for its decision.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use vltava_protocol::error::{ApiError, ErrorCode};
use vltava_protocol::principal::Principal;
use vltava_protocol::types::Millis;
use vltava_protocol::wire::messages::allocate_producer_ids::{
    AllocateProducerIdsRequest, AllocateProducerIdsResponse,
};
use vltava_protocol::wire::messages::alter_client_quotas::{
    AlterClientQuotasRequest, AlterClientQuotasResponse,
};
use vltava_protocol::wire::messages::alter_configs::{AlterConfigsRequest, AlterConfigsResponse};
use vltava_protocol::wire::messages::alter_partition::{
    AlterPartitionRequest, AlterPartitionResponse,
};
use vltava_protocol::wire::messages::alter_partition_reassignments::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse,
};
use vltava_protocol::wire::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use vltava_protocol::wire::messages::assign_replicas_to_dirs::{
    AssignReplicasToDirsRequest, AssignReplicasToDirsResponse,
};
use vltava_protocol::wire::messages::broker_heartbeat::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse,
};
use vltava_protocol::wire::messages::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use vltava_protocol::wire::messages::controller_registration::{
    ControllerRegistrationRequest, ControllerRegistrationResponse,
};
use vltava_protocol::wire::messages::create_acls::{CreateAclsRequest, CreateAclsResponse};
use vltava_protocol::wire::messages::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use vltava_protocol::wire::messages::create_partitions::{
    CreatePartitionsRequest, CreatePartitionsResponse,
};
use vltava_protocol::wire::messages::create_topics::{CreateTopicsRequest, CreateTopicsResponse};
use vltava_protocol::wire::messages::delete_acls::{DeleteAclsRequest, DeleteAclsResponse};
use vltava_protocol::wire::messages::delete_topics::{DeleteTopicsRequest, DeleteTopicsResponse};
use vltava_protocol::wire::messages::elect_leaders::{ElectLeadersRequest, ElectLeadersResponse};
use vltava_protocol::wire::messages::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use vltava_protocol::wire::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterConfigsResourceResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
};
use vltava_protocol::wire::messages::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use vltava_protocol::wire::messages::unregister_broker::{
    UnregisterBrokerRequest, UnregisterBrokerResponse,
};
use vltava_protocol::wire::messages::unregister_controller::{
    UnregisterControllerRequest, UnregisterControllerResponse,
};
use vltava_protocol::wire::messages::update_features::{
    UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use vltava_quotas::Mutations;
use vltava_raft::events::VersionedRecord;

#[derive(Clone, Debug, Default)]
pub struct RequestContext {
    /// The version of the request. Some fields have a meaning only from a version on.
    pub version: i16,
    /// The caller's principal.
    pub principal: Principal,
    /// False for a request of this node itself, which has no principal.
    pub is_from_client: bool,
    /// The time at which the caller stops waiting, by this process's monotonic clock; none for no limit.
    pub deadline: Option<Millis>,
    /// The quota on created and deleted partitions, if there is one.
    pub mutations: Option<Arc<Mutations>>,
    /// Set when the active controller is not in this process, if the caller wants to know.
    pub misdirected: Option<Arc<AtomicBool>>,
    /// Whether the client sent the request directly to a controller, so that no broker has validated broker settings.
    pub is_direct: bool,
    pub rights: Rights,
}

/// What the sender of a change of settings may do beyond it. The controller cannot check permissions itself.
#[derive(Clone, Debug, Default)]
pub struct Rights {
    /// The `/tags/TAG/TOPIC` that the caller may see, and so may remove.
    /// Also the names of the topics that it may read, and so may give a table.
    pub visible_tags: Vec<String>,
    /// Whether the caller may give a mirrored topic the settings of its source, even against a rule for topics.
    pub may_sync_mirror: bool,
}

/// The machine's decision: append and apply the records, and send the response once they are committed.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision<R> {
    /// The records, in order.
    pub records: Vec<VersionedRecord>,
    /// Whether the records must form one batch, so that all or none survive.
    pub atomic: bool,
    /// Whether the voters of the configuration move into the log first, with the level 1 of `kraft.version`.
    pub upgrades_quorum: bool,
    /// The response, which waits until all earlier records are committed.
    pub reply: R,
}

impl<R> Decision<R> {
    /// A decision without records.
    pub(crate) fn reply(reply: R) -> Self {
        Self { records: Vec::new(), atomic: true, upgrades_quorum: false, reply }
    }

    /// A decision that writes all of `records` or none.
    pub(crate) fn atomic(records: Vec<VersionedRecord>, reply: R) -> Self {
        Self { records, atomic: true, upgrades_quorum: false, reply }
    }

    /// A decision that writes `records` in order, in as many batches as they need.
    pub(crate) fn non_atomic(records: Vec<VersionedRecord>, reply: R) -> Self {
        Self { records, atomic: false, upgrades_quorum: false, reply }
    }

    /// The same decision with another response.
    pub(crate) fn map<S>(self, answer: impl FnOnce(R) -> S) -> Decision<S> {
        let Self { records, atomic, upgrades_quorum, reply } = self;
        Decision { records, atomic, upgrades_quorum, reply: answer(reply) }
    }
}

/// A request to the controller, with the type of its response.
pub trait Exchange: Sized {
    /// The type of the response.
    type Reply;

    /// Wraps the request into the enum.
    fn into_request(self) -> ControllerRequest;

    /// Unwraps the response from the enum; none if it belongs to another request.
    fn from_reply(reply: ControllerReply) -> Option<Self::Reply>;
}

macro_rules! exchanges {
    ($($(#[$doc:meta])* $name:ident($request:ty, $reply:ty);)*) => {
        #[derive(Clone, Debug)]
        pub enum ControllerRequest {
            $($(#[$doc])* $name($request),)*
        }

        /// A response of the controller.
        #[derive(Clone, Debug, PartialEq)]
        pub enum ControllerReply {
            $($(#[$doc])* $name($reply),)*
        }

        $(impl Exchange for $request {
            type Reply = $reply;

            fn into_request(self) -> ControllerRequest {
                ControllerRequest::$name(self)
            }

            fn from_reply(reply: ControllerReply) -> Option<$reply> {
                match reply {
                    ControllerReply::$name(reply) => Some(reply),
                    _ => None,
                }
            }
        })*
    };
}

exchanges! {
    /// KIP-4.
    CreateTopics(CreateTopicsRequest, CreateTopicsResponse);
    /// KIP-4, KIP-516.
    DeleteTopics(DeleteTopicsRequest, DeleteTopicsResponse);
    /// KIP-195.
    CreatePartitions(CreatePartitionsRequest, CreatePartitionsResponse);
    /// KIP-339.
    IncrementalAlterConfigs(IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse);
    /// KIP-133.
    AlterConfigs(AlterConfigsRequest, AlterConfigsResponse);
    /// KIP-455.
    AlterPartitionReassignments(
        AlterPartitionReassignmentsRequest,
        AlterPartitionReassignmentsResponse
    );
    /// KIP-183, KIP-460.
    ElectLeaders(ElectLeadersRequest, ElectLeadersResponse);
    /// KIP-631.
    BrokerRegistration(BrokerRegistrationRequest, BrokerRegistrationResponse);
    /// KIP-631.
    BrokerHeartbeat(BrokerHeartbeatRequest, BrokerHeartbeatResponse);
    /// KIP-631.
    UnregisterBroker(UnregisterBrokerRequest, UnregisterBrokerResponse);
    /// KIP-919.
    ControllerRegistration(ControllerRegistrationRequest, ControllerRegistrationResponse);
    /// KIP-1312.
    UnregisterController(UnregisterControllerRequest, UnregisterControllerResponse);
    /// KIP-730.
    AllocateProducerIds(AllocateProducerIdsRequest, AllocateProducerIdsResponse);
    /// KIP-497, KIP-903.
    AlterPartition(AlterPartitionRequest, AlterPartitionResponse);
    /// KIP-858.
    AssignReplicasToDirs(AssignReplicasToDirsRequest, AssignReplicasToDirsResponse);
    /// KIP-140, KIP-290.
    CreateAcls(CreateAclsRequest, CreateAclsResponse);
    /// KIP-140, KIP-290.
    DeleteAcls(DeleteAclsRequest, DeleteAclsResponse);
    /// KIP-546.
    AlterClientQuotas(AlterClientQuotasRequest, AlterClientQuotasResponse);
    /// KIP-554.
    AlterUserScramCredentials(AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse);
    /// KIP-48, KIP-373.
    CreateDelegationToken(CreateDelegationTokenRequest, CreateDelegationTokenResponse);
    /// KIP-48.
    RenewDelegationToken(RenewDelegationTokenRequest, RenewDelegationTokenResponse);
    /// KIP-48.
    ExpireDelegationToken(ExpireDelegationTokenRequest, ExpireDelegationTokenResponse);
    /// KIP-584, KIP-778.
    UpdateFeatures(UpdateFeaturesRequest, UpdateFeaturesResponse);
}

/// The standard text of an error code, for responses in which Kafka sends it.
pub(crate) fn standard_message(code: ErrorCode) -> Option<String> {
    code.is_error().then(|| code.message().to_owned())
}

/// Moves the records of an item that was accepted to `records`, and returns the item's outcome.
pub(crate) fn take_records(
    decided: Result<impl IntoIterator<Item = VersionedRecord>, ApiError>,
    records: &mut Vec<VersionedRecord>,
) -> Result<(), ApiError> {
    records.extend(decided?);
    Ok(())
}

/// The error code and message of a result, as responses carry them.
pub(crate) fn code_and_message(result: &Result<(), ApiError>) -> (i16, Option<String>) {
    match result {
        Ok(()) => (ErrorCode::None.code(), None),
        Err(error) => (error.code.code(), error.message.clone()),
    }
}

/// The part of a response to IncrementalAlterConfigs that gives the `result` for one `resource`.
pub(crate) fn resource_response(
    resource: &AlterConfigsResource,
    result: &Result<(), ApiError>,
) -> AlterConfigsResourceResponse {
    let (error_code, error_message) = code_and_message(result);
    AlterConfigsResourceResponse {
        error_code,
        error_message,
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        ..Default::default()
    }
}
