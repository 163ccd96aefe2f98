//! THE TABLE OF PERMISSIONS: the permission that each API needs, and the error without it.
//!
//! A handler names a row, and `Call::may` and its relatives evaluate it. Some requests need only one of two
//! permissions: the first is then a `Probe`, because a denial decides nothing yet. With the error `Hidden` the resource
//! is left out of the response. The permissions are the ones in Kafka's KafkaApis and ControllerApis.

use vltava_protocol::error::ErrorCode::{
    self, ClusterAuthorizationFailed as ClusterDenied,
    DelegationTokenAuthorizationFailed as TokenDenied, GroupAuthorizationFailed as GroupDenied,
    None as Hidden, TopicAuthorizationFailed as TopicDenied,
    TransactionalIdAuthorizationFailed as TransactionDenied,
};
use vltava_protocol::wire::api_key::ApiKey;
use vltava_security::vocabulary::{Operation, ResourceType};

/// The log level of a denial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditLevel {
    /// The denial decides the request: logged at info, because readers of the audit log look for it.
    Decisive,
    /// Another permission may still allow the request, or the resource is only left out of a list: logged at trace.
    Probe,
}

/// One permission.
#[derive(Clone, Copy, Debug)]
pub struct Permission {
    /// The API, for the audit log.
    pub(crate) api: ApiKey,
    pub(crate) operation: Operation,
    /// The type of the resource. Its name comes from the request.
    pub(crate) resource_type: ResourceType,
    /// The error of a denial; never sent if it is `Hidden`.
    pub(crate) error: ErrorCode,
    /// The log level of a denial.
    pub(crate) audit: AuditLevel,
}

impl Permission {
    /// The message if the whole request is denied.
    pub(crate) fn refusal(&self) -> String {
        format!("Request {:?} needs {} permission.", self.api, self.operation.name())
    }

    /// What a client that is refused here really needs, if that is more than this permission.
    /// Producers and consumers are first checked for Describe, which Read and Write include.
    pub(crate) const fn needs(&self) -> Option<&'static str> {
        use ApiKey::{
            ConsumerGroupHeartbeat, DeleteTopics, FindCoordinator, InitProducerId, ListOffsets,
            Metadata, OffsetFetch, OffsetForLeaderEpoch, ShareGroupHeartbeat,
            StreamsGroupHeartbeat,
        };
        use Operation::{Describe, Write};
        use ResourceType::{Group, Topic, TransactionalId};

        Some(match (self.api, self.operation, self.resource_type) {
            (Metadata | StreamsGroupHeartbeat, Describe, Topic) => {
                "READ to consume, or WRITE to produce"
            }
            (FindCoordinator, Describe, Group)
            | (ListOffsets | OffsetFetch | OffsetForLeaderEpoch, Describe, _)
            | (ConsumerGroupHeartbeat | ShareGroupHeartbeat, Describe, _) => "READ to consume",
            (FindCoordinator, Describe, TransactionalId) => "WRITE to produce",
            (DeleteTopics, Describe, _) => "DELETE",
            (InitProducerId, Write, Topic) => "WRITE on the topics to which it produces",
            _ => return None,
        })
    }
}

macro_rules! permissions {
    ($($name:ident: $api:ident, $operation:ident, $resource:ident, $error:ident, $audit:ident;)*) => {
        $(#[doc = concat!(stringify!($api), ": ", stringify!($operation), " on the ", stringify!($resource))]
        pub const $name: Permission = Permission {
            api: ApiKey::$api,
            operation: Operation::$operation,
            resource_type: ResourceType::$resource,
            error: $error,
            audit: AuditLevel::$audit,
        };)*

        /// Every permission in the table.
        #[cfg(test)]
        pub(crate) const ALL: &[Permission] = &[$($name),*];
    };
}

#[rustfmt::skip]
permissions! {
    // name                  API                         operation        resource         told               audit
    PRODUCE:                 Produce,                    Write,           Topic,           TopicDenied,       Decisive;
    PRODUCE_TRANSACTION:     Produce,                    Write,           TransactionalId, TransactionDenied, Decisive;
    PRODUCE_SCHEMAS:         Produce,                    Read,            Topic,           TopicDenied,       Decisive;
    FETCH:                   Fetch,                      Read,            Topic,           TopicDenied,       Decisive;
    FETCH_AS_FOLLOWER:       Fetch,                      ClusterAction,   Cluster,         TopicDenied,       Decisive;
    FETCH_TAG:               Fetch,                      Read,            Topic,           Hidden,            Probe;
    LIST_OFFSETS:            ListOffsets,                Describe,        Topic,           TopicDenied,       Decisive;
    LIST_FOR_TABLE:          ListOffsets,                ClusterAction,   Cluster,         TopicDenied,       Decisive;
    METADATA:                Metadata,                   Describe,        Topic,           TopicDenied,       Decisive;
    METADATA_OF_ALL:         Metadata,                   Describe,        Topic,           Hidden,            Probe;
    METADATA_CREATE_ANY:     Metadata,                   Create,          Cluster,         TopicDenied,       Probe;
    METADATA_CREATE:         Metadata,                   Create,          Topic,           TopicDenied,       Decisive;
    METADATA_OPERATIONS:     Metadata,                   Describe,        Cluster,         Hidden,            Decisive;
    OFFSET_COMMIT:           OffsetCommit,               Read,            Group,           GroupDenied,       Decisive;
    OFFSET_COMMIT_TOPIC:     OffsetCommit,               Read,            Topic,           TopicDenied,       Decisive;
    OFFSET_FETCH:            OffsetFetch,                Describe,        Group,           GroupDenied,       Decisive;
    OFFSET_FETCH_TOPIC:      OffsetFetch,                Describe,        Topic,           TopicDenied,       Decisive;
    FIND_GROUP:              FindCoordinator,            Describe,        Group,           GroupDenied,       Decisive;
    FIND_TRANSACTION:        FindCoordinator,            Describe,        TransactionalId, TransactionDenied, Decisive;
    FIND_SHARE:              FindCoordinator,            ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    JOIN_GROUP:              JoinGroup,                  Read,            Group,           GroupDenied,       Decisive;
    HEARTBEAT:               Heartbeat,                  Read,            Group,           GroupDenied,       Decisive;
    LEAVE_GROUP:             LeaveGroup,                 Read,            Group,           GroupDenied,       Decisive;
    SYNC_GROUP:              SyncGroup,                  Read,            Group,           GroupDenied,       Decisive;
    DESCRIBE_GROUPS:         DescribeGroups,             Describe,        Group,           GroupDenied,       Decisive;
    CONSUMER_HEARTBEAT:      ConsumerGroupHeartbeat,     Read,            Group,           GroupDenied,       Decisive;
    CONSUMER_HEARTBEAT_TOPIC: ConsumerGroupHeartbeat,    Describe,        Topic,           TopicDenied,       Decisive;
    CONSUMER_REGEX_TOPIC:    ConsumerGroupHeartbeat,     Describe,        Topic,           Hidden,            Probe;
    CONSUMER_DESCRIBE:       ConsumerGroupDescribe,      Describe,        Group,           GroupDenied,       Decisive;
    CONSUMER_DESCRIBE_TOPIC: ConsumerGroupDescribe,      Describe,        Topic,           TopicDenied,       Probe;
    SHARE_HEARTBEAT:         ShareGroupHeartbeat,        Read,            Group,           GroupDenied,       Decisive;
    SHARE_HEARTBEAT_TOPIC:   ShareGroupHeartbeat,        Describe,        Topic,           TopicDenied,       Decisive;
    SHARE_DESCRIBE:          ShareGroupDescribe,         Describe,        Group,           GroupDenied,       Decisive;
    SHARE_DESCRIBE_TOPIC:    ShareGroupDescribe,         Describe,        Topic,           TopicDenied,       Probe;
    DESCRIBE_SHARE_OFFSETS:  DescribeShareGroupOffsets,  Describe,        Group,           GroupDenied,       Decisive;
    DESCRIBE_SHARE_OFFSETS_TOPIC: DescribeShareGroupOffsets, Describe,    Topic,           TopicDenied,       Decisive;
    ALTER_SHARE_OFFSETS:     AlterShareGroupOffsets,     Read,            Group,           GroupDenied,       Decisive;
    ALTER_SHARE_OFFSETS_TOPIC: AlterShareGroupOffsets,   Read,            Topic,           TopicDenied,       Decisive;
    DELETE_SHARE_OFFSETS:    DeleteShareGroupOffsets,    Delete,          Group,           GroupDenied,       Decisive;
    DELETE_SHARE_OFFSETS_TOPIC: DeleteShareGroupOffsets, Read,            Topic,           TopicDenied,       Decisive;
    STREAMS_HEARTBEAT:       StreamsGroupHeartbeat,      Read,            Group,           GroupDenied,       Decisive;
    STREAMS_TOPIC:           StreamsGroupHeartbeat,      Describe,        Topic,           TopicDenied,       Decisive;
    STREAMS_CREATE_ANY:      StreamsGroupHeartbeat,      Create,          Cluster,         TopicDenied,       Probe;
    STREAMS_CREATE_TOPIC:    StreamsGroupHeartbeat,      Create,          Topic,           TopicDenied,       Decisive;
    STREAMS_DESCRIBE:        StreamsGroupDescribe,       Describe,        Group,           GroupDenied,       Decisive;
    STREAMS_DESCRIBE_TOPIC:  StreamsGroupDescribe,       Describe,        Topic,           TopicDenied,       Probe;
    STREAMS_TOPOLOGY:        StreamsGroupTopologyDescriptionUpdate, Read, Group,           GroupDenied,       Decisive;
    LIST_ALL_GROUPS:         ListGroups,                 Describe,        Cluster,         Hidden,            Probe;
    LIST_GROUPS:             ListGroups,                 Describe,        Group,           Hidden,            Probe;
    CREATE_ANY_TOPIC:        CreateTopics,               Create,          Cluster,         TopicDenied,       Probe;
    CREATE_TOPICS:           CreateTopics,               Create,          Topic,           TopicDenied,       Decisive;
    CREATE_TOPICS_CONFIGS:   CreateTopics,               DescribeConfigs, Topic,           TopicDenied,       Probe;
    DELETE_ANY_TOPIC:        DeleteTopics,               Delete,          Cluster,         TopicDenied,       Probe;
    DELETE_TOPICS_SEE:       DeleteTopics,               Describe,        Topic,           TopicDenied,       Decisive;
    DELETE_TOPICS:           DeleteTopics,               Delete,          Topic,           TopicDenied,       Decisive;
    DELETE_RECORDS:          DeleteRecords,              Delete,          Topic,           TopicDenied,       Decisive;
    INIT_TRANSACTION:        InitProducerId,             Write,           TransactionalId, TransactionDenied, Decisive;
    INIT_PRODUCER:           InitProducerId,             IdempotentWrite, Cluster,         ClusterDenied,     Probe;
    INIT_PRODUCER_ANY_TOPIC: InitProducerId,             Write,           Topic,           ClusterDenied,     Decisive;
    INIT_TWO_PHASE:          InitProducerId,             TwoPhaseCommit,  TransactionalId, TransactionDenied, Decisive;
    ADD_PARTITIONS:          AddPartitionsToTxn,         Write,           TransactionalId, TransactionDenied, Decisive;
    ADD_PARTITIONS_TOPIC:    AddPartitionsToTxn,         Write,           Topic,           TopicDenied,       Decisive;
    ADD_PARTITIONS_AS_BROKER: AddPartitionsToTxn,        ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    ADD_OFFSETS:             AddOffsetsToTxn,            Write,           TransactionalId, TransactionDenied, Decisive;
    ADD_OFFSETS_GROUP:       AddOffsetsToTxn,            Read,            Group,           GroupDenied,       Decisive;
    END_TRANSACTION:         EndTxn,                     Write,           TransactionalId, TransactionDenied, Decisive;
    ABORT_TRANSACTION:       WriteTxnMarkers,            Alter,           Cluster,         ClusterDenied,     Probe;
    WRITE_TXN_MARKERS:       WriteTxnMarkers,            ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    COMMIT_IN_TRANSACTION:   TxnOffsetCommit,            Write,           TransactionalId, TransactionDenied, Decisive;
    COMMIT_IN_TRANSACTION_GROUP: TxnOffsetCommit,        Read,            Group,           GroupDenied,       Decisive;
    COMMIT_IN_TRANSACTION_TOPIC: TxnOffsetCommit,        Read,            Topic,           TopicDenied,       Decisive;
    EPOCH_END_AS_FOLLOWER:   OffsetForLeaderEpoch,       ClusterAction,   Cluster,         TopicDenied,       Probe;
    EPOCH_END:               OffsetForLeaderEpoch,       Describe,        Topic,           TopicDenied,       Decisive;
    DESCRIBE_ACLS:           DescribeAcls,               Describe,        Cluster,         ClusterDenied,     Decisive;
    CREATE_ACLS:             CreateAcls,                 Alter,           Cluster,         ClusterDenied,     Decisive;
    DELETE_ACLS:             DeleteAcls,                 Alter,           Cluster,         ClusterDenied,     Decisive;
    DESCRIBE_CONFIGS:        DescribeConfigs,            DescribeConfigs, Cluster,         ClusterDenied,     Decisive;
    DESCRIBE_TOPIC_CONFIGS:  DescribeConfigs,            DescribeConfigs, Topic,           TopicDenied,       Decisive;
    DESCRIBE_GROUP_CONFIGS:  DescribeConfigs,            DescribeConfigs, Group,           GroupDenied,       Decisive;
    ALTER_CONFIGS:           AlterConfigs,               AlterConfigs,    Cluster,         ClusterDenied,     Decisive;
    ALTER_TOPIC_CONFIGS:     AlterConfigs,               AlterConfigs,    Topic,           TopicDenied,       Decisive;
    ALTER_GROUP_CONFIGS:     AlterConfigs,               AlterConfigs,    Group,           GroupDenied,       Decisive;
    INCREMENT_CONFIGS:       IncrementalAlterConfigs,    AlterConfigs,    Cluster,         ClusterDenied,     Decisive;
    INCREMENT_LOGGERS:       IncrementalAlterConfigs,    ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    INCREMENT_TOPIC_CONFIGS: IncrementalAlterConfigs,    AlterConfigs,    Topic,           TopicDenied,       Decisive;
    INCREMENT_GROUP_CONFIGS: IncrementalAlterConfigs,    AlterConfigs,    Group,           GroupDenied,       Decisive;
    LIFT_TAG:                IncrementalAlterConfigs,    Read,            Topic,           TopicDenied,       Decisive;
    BEGIN_TABLE:             IncrementalAlterConfigs,    Read,            Topic,           TopicDenied,       Probe;
    COMMIT_TABLE:            IncrementalAlterConfigs,    ClusterAction,   Cluster,         ClusterDenied,     Probe;
    ALTER_TABLE:             IncrementalAlterConfigs,    Alter,           Cluster,         ClusterDenied,     Decisive;
    ALTER_REPLICA_LOG_DIRS:  AlterReplicaLogDirs,        Alter,           Cluster,         ClusterDenied,     Decisive;
    DESCRIBE_LOG_DIRS:       DescribeLogDirs,            Describe,        Cluster,         ClusterDenied,     Decisive;
    TOPIC_USAGE:             DescribeLogDirs,            Describe,        Topic,           TopicDenied,       Decisive;
    USAGE_OF_TOPICS:         DescribeLogDirs,            Describe,        Topic,           Hidden,            Probe;
    USAGE_BY_GROUPS:         DescribeLogDirs,            Describe,        Group,           Hidden,            Probe;
    USAGE_FROM_BROKER:       DescribeLogDirs,            ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    EVENTS:                  DescribeLogDirs,            Describe,        Cluster,         Hidden,            Probe;
    EVENTS_OF_CONFIGS:       DescribeLogDirs,            DescribeConfigs, Cluster,         Hidden,            Probe;
    TOPIC_EVENTS:            DescribeLogDirs,            Describe,        Topic,           Hidden,            Probe;
    TOPIC_CONFIG_EVENTS:     DescribeLogDirs,            DescribeConfigs, Topic,           Hidden,            Probe;
    GROUP_EVENTS:            DescribeLogDirs,            Describe,        Group,           Hidden,            Probe;
    GROUP_CONFIG_EVENTS:     DescribeLogDirs,            DescribeConfigs, Group,           Hidden,            Probe;
    TENANT:                  DescribeLogDirs,            Describe,        Topic,           Hidden,            Probe;
    ALL_TENANTS:             DescribeLogDirs,            Describe,        Cluster,         Hidden,            Probe;
    TENANTS_FOR_BROKER:      DescribeLogDirs,            ClusterAction,   Cluster,         Hidden,            Probe;
    COMPARE_REPLICAS:        DescribeLogDirs,            Alter,           Cluster,         ClusterDenied,     Decisive;
    DIGEST_REPLICA:          DescribeLogDirs,            ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    UNDO_LIST:               DescribeLogDirs,            Alter,           Cluster,         ClusterDenied,     Decisive;
    DIFFERING_KEYS:          DescribeLogDirs,            Read,            Topic,           Hidden,            Probe;
    UNDO_TOPIC:              CreateTopics,               Alter,           Cluster,         ClusterDenied,     Decisive;
    UNDO_TOPIC_READ:         CreateTopics,               Read,            Topic,           TopicDenied,       Decisive;
    UNDO_OFFSETS:            OffsetCommit,               Alter,           Cluster,         ClusterDenied,     Decisive;
    CREATE_PARTITIONS:       CreatePartitions,           Alter,           Topic,           TopicDenied,       Decisive;
    DELETE_GROUPS:           DeleteGroups,               Delete,          Group,           GroupDenied,       Decisive;
    ELECT_LEADERS:           ElectLeaders,               Alter,           Cluster,         ClusterDenied,     Decisive;
    ALTER_REASSIGNMENTS:     AlterPartitionReassignments, Alter,          Cluster,         ClusterDenied,     Decisive;
    LIST_REASSIGNMENTS:      ListPartitionReassignments, Describe,        Cluster,         ClusterDenied,     Decisive;
    OFFSET_DELETE:           OffsetDelete,               Delete,          Group,           GroupDenied,       Decisive;
    OFFSET_DELETE_TOPIC:     OffsetDelete,               Read,            Topic,           TopicDenied,       Decisive;
    DESCRIBE_QUOTAS:         DescribeClientQuotas,       DescribeConfigs, Cluster,         ClusterDenied,     Decisive;
    ALTER_QUOTAS:            AlterClientQuotas,          AlterConfigs,    Cluster,         ClusterDenied,     Decisive;
    DESCRIBE_SCRAM:          DescribeUserScramCredentials, Describe,      Cluster,         ClusterDenied,     Decisive;
    ALTER_SCRAM:             AlterUserScramCredentials,  Alter,           Cluster,         ClusterDenied,     Decisive;
    DESCRIBE_QUORUM:         DescribeQuorum,             Describe,        Cluster,         ClusterDenied,     Decisive;
    ADD_RAFT_VOTER:          AddRaftVoter,               Alter,           Cluster,         ClusterDenied,     Decisive;
    REMOVE_RAFT_VOTER:       RemoveRaftVoter,            Alter,           Cluster,         ClusterDenied,     Decisive;
    CREATE_TOKEN:            CreateDelegationToken,      CreateTokens,    User,            TokenDenied,       Decisive;
    DESCRIBE_TOKEN:          DescribeDelegationToken,    Describe,        DelegationToken, Hidden,            Decisive;
    DESCRIBE_TOKENS:         DescribeDelegationToken,    DescribeTokens,  User,            Hidden,            Decisive;
    UPDATE_FEATURES:         UpdateFeatures,             Alter,           Cluster,         ClusterDenied,     Decisive;
    DESCRIBE_CONTROLLERS:    DescribeCluster,            Alter,           Cluster,         ClusterDenied,     Decisive;
    DESCRIBE_CLUSTER:        DescribeCluster,            Describe,        Cluster,         Hidden,            Decisive;
    DESCRIBE_PRODUCERS:      DescribeProducers,          Read,            Topic,           TopicDenied,       Decisive;
    DESCRIBE_TRANSACTIONS:   DescribeTransactions,       Describe,        TransactionalId, TransactionDenied, Decisive;
    DESCRIBE_TRANSACTION_TOPICS: DescribeTransactions,   Describe,        Topic,           Hidden,            Probe;
    LIST_TRANSACTIONS:       ListTransactions,           Describe,        TransactionalId, Hidden,            Probe;
    UNREGISTER_BROKER:       UnregisterBroker,           Alter,           Cluster,         ClusterDenied,     Decisive;
    UNREGISTER_CONTROLLER:   UnregisterController,       Alter,           Cluster,         ClusterDenied,     Decisive;
    LIST_CONFIG_RESOURCES:   ListConfigResources,        DescribeConfigs, Cluster,         ClusterDenied,     Decisive;
    SHARE_FETCH:             ShareFetch,                 Read,            Group,           GroupDenied,       Decisive;
    SHARE_FETCH_TOPIC:       ShareFetch,                 Read,            Topic,           TopicDenied,       Decisive;
    SHARE_FETCH_TAG:         ShareFetch,                 Read,            Topic,           Hidden,            Probe;
    SHARE_ACKNOWLEDGE:       ShareAcknowledge,           Read,            Group,           GroupDenied,       Decisive;
    SHARE_ACKNOWLEDGE_TOPIC: ShareAcknowledge,           Read,            Topic,           TopicDenied,       Decisive;
    DESCRIBE_TOPICS:         DescribeTopicPartitions,    Describe,        Topic,           TopicDenied,       Decisive;
    INITIALIZE_SHARE_STATE:  InitializeShareGroupState,  ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    READ_SHARE_STATE:        ReadShareGroupState,        ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    WRITE_SHARE_STATE:       WriteShareGroupState,       ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    DELETE_SHARE_STATE:      DeleteShareGroupState,      ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    SUM_UP_SHARE_STATE:      ReadShareGroupStateSummary, ClusterAction,   Cluster,         ClusterDenied,     Decisive;

    // Requests between nodes, on controller listeners.
    FETCH_METADATA:          Fetch,                      ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    FETCH_SNAPSHOT:          FetchSnapshot,              ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    ENVELOPE:                Envelope,                   ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    VOTE:                    Vote,                       ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    BEGIN_QUORUM_EPOCH:      BeginQuorumEpoch,           ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    END_QUORUM_EPOCH:        EndQuorumEpoch,             ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    UPDATE_RAFT_VOTER:       UpdateRaftVoter,            ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    ALTER_PARTITION:         AlterPartition,             ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    BROKER_REGISTRATION:     BrokerRegistration,         ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    BROKER_HEARTBEAT:        BrokerHeartbeat,            ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    ALLOCATE_PRODUCER_IDS:   AllocateProducerIds,        ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    CONTROLLER_REGISTRATION: ControllerRegistration,     ClusterAction,   Cluster,         ClusterDenied,     Decisive;
    ASSIGN_REPLICAS_TO_DIRS: AssignReplicasToDirs,       ClusterAction,   Cluster,         ClusterDenied,     Decisive;
}

/// The APIs that need no permission.
#[cfg(test)]
pub(crate) const OPEN: &[ApiKey] = &[
    ApiKey::ApiVersions,
    ApiKey::GetTelemetrySubscriptions,
    ApiKey::PushTelemetry,
    // The controller compares the caller with the owner and the renewers of the token.
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::table;
    use vltava_protocol::wire::api_key::ListenerKind;

    #[test]
    fn every_served_api_requires_a_permission() {
        for kind in [ListenerKind::Broker, ListenerKind::Controller] {
            for key in table::served(kind) {
                let asks = ALL.iter().any(|ask| ask.api == key);
                assert!(asks != OPEN.contains(&key), "{key:?} on {kind:?}");
            }
        }
    }

    #[test]
    fn each_required_operation_can_be_granted_on_its_resource() {
        // The cluster has no operation `Delete`. Kafka asks for it all the same, and `ALL` allows it.
        let known = |ask: &&Permission| {
            ask.resource_type != ResourceType::Cluster || ask.operation != Operation::Delete
        };
        for ask in ALL.iter().filter(known) {
            assert!(ask.resource_type.operations().contains(&ask.operation), "{ask:?}");
        }
    }
}
