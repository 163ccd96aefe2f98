//! Everything that a cluster stores for its clients and operators, and what a switch does with it.
//!
//! The tests take the kinds of records, topics and requests from the code. So whoever adds a kind has
//! to say here whether a switch carries it over, or how the plan names it, and has to tell the manual.

use std::collections::BTreeSet;

use vltava_config::keys;
use vltava_metadata::configs::ResourceType;
use vltava_protocol::mirrors::link_sync::Part;
use vltava_protocol::wire::api_key::ApiKey;
use vltava_protocol::wire::stored::group::GroupKey;
use vltava_protocol::wire::stored::metadata::MetadataRecord;
use vltava_protocol::wire::stored::remote_log::RemoteLogRecord;
use vltava_protocol::wire::stored::share::ShareKey;
use vltava_protocol::wire::stored::transaction::TransactionKey;

/// One row of the table in the manual.
struct Item {
    what: &'static str,
    /// What a switch does with it.
    fate: &'static str,
    /// The kinds of records, topics and settings in which it is stored, separated by spaces.
    stored_as: &'static str,
    /// The APIs that can change it, separated by spaces.
    changed_by: &'static str,
}

const ITEMS: &[Item] = &[
    Item {
        what: "Topics, partitions and records",
        fate: "Carried over, with their ids and offsets. A topic that is not mirrored is an \
               obstacle. A log that starts at another offset is a difference.",
        stored_as: "Topic RemoveTopic Partition",
        changed_by: "Produce CreateTopics DeleteTopics CreatePartitions DeleteRecords",
    },
    Item {
        what: "Settings of topics",
        fate: "Those that [a link copies](mirror-sync.md#topics-and-their-settings) are carried \
               over. Any other that affects clients is a difference unless both clusters have the \
               same value. A masked topic is an obstacle if the destination lacks its \
               `pseudonym.secret`, approves fewer fields in `masked.except`, or has another \
               subject name strategy. So is a topic that only one cluster encrypts, unless the \
               other has `encryption.key=none`.",
        stored_as: "Config TOPIC vltava.topic: sync:settings sync:topics",
        changed_by: "AlterConfigs IncrementalAlterConfigs",
    },
    Item {
        what: "Offsets of consumer and streams groups",
        fate: "Carried over, with resets and deletions. A group whose offsets the link leaves out \
               is an obstacle.",
        stored_as: "__consumer_offsets LegacyOffsetCommit OffsetCommit sync:groups",
        changed_by: "OffsetCommit OffsetDelete DeleteGroups TxnOffsetCommit",
    },
    Item {
        what: "Members and assignments of groups",
        fate: "They stay, and the members join again. A group whose members have not committed for \
               all their partitions is an obstacle.",
        stored_as: "GroupMetadata ConsumerGroupMetadata ConsumerGroupPartitionMetadata \
                    ConsumerGroupMemberMetadata ConsumerGroupTargetAssignmentMetadata \
                    ConsumerGroupTargetAssignmentMember ConsumerGroupCurrentMemberAssignment \
                    ConsumerGroupRegularExpression ShareGroupMemberMetadata ShareGroupMetadata \
                    ShareGroupTargetAssignmentMetadata ShareGroupTargetAssignmentMember \
                    ShareGroupCurrentMemberAssignment StreamsGroupMetadata StreamsGroupMemberMetadata \
                    StreamsGroupTargetAssignmentMetadata StreamsGroupTargetAssignmentMember \
                    StreamsGroupCurrentMemberAssignment StreamsGroupTopology",
        changed_by: "JoinGroup SyncGroup Heartbeat LeaveGroup ConsumerGroupHeartbeat ShareGroupHeartbeat \
                     StreamsGroupHeartbeat StreamsGroupTopologyDescriptionUpdate",
    },
    Item {
        what: "State of share groups",
        fate: "The start offsets are carried over. Later acknowledgements and the delivery counts \
               stay, so each share group is a difference.",
        stored_as: "__share_group_state ShareGroupStatePartitionMetadata ShareSnapshot ShareUpdate",
        changed_by: "ShareFetch ShareAcknowledge AlterShareGroupOffsets DeleteShareGroupOffsets \
                     InitializeShareGroupState WriteShareGroupState DeleteShareGroupState",
    },
    Item {
        what: "Settings of groups",
        fate: "One that only the source has is an obstacle, and one that only the destination has \
               is a difference.",
        stored_as: "GROUP vltava.group:",
        changed_by: "",
    },
    Item {
        what: "Transactional ids and producer ids",
        fate: "Carried over, when the open transactions have ended. Colliding producer ids are an \
               obstacle.",
        stored_as: "__transaction_state TransactionLog ProducerIds",
        changed_by: "InitProducerId AddPartitionsToTxn AddOffsetsToTxn EndTxn WriteTxnMarkers \
                     AllocateProducerIds",
    },
    Item {
        what: "ACLs, roles and permissions for masked fields",
        fate: "ACLs of topics, groups and transactional ids are carried over with \
               `mirror.acls.include`. Any ACL that the destination lacks is an obstacle, and one \
               that only it has is a difference.",
        stored_as: "AccessControlEntry RemoveAccessControlEntry sync:acls",
        changed_by: "CreateAcls DeleteAcls",
    },
    Item {
        what: "Quotas",
        fate: "Carried over with `mirror.quotas.enable`. Otherwise each is a difference.",
        stored_as: "ClientQuota sync:quotas",
        changed_by: "AlterClientQuotas",
    },
    Item {
        what: "SCRAM users",
        fate: "One that the destination lacks is an obstacle, and one that only it has is a \
               difference. Passwords cannot be compared.",
        stored_as: "UserScramCredential RemoveUserScramCredential",
        changed_by: "AlterUserScramCredentials",
    },
    Item {
        what: "Delegation tokens",
        fate: "They stay. A source that gives out tokens is a difference, and a client that has \
               logged in with one is an obstacle.",
        stored_as: "DelegationToken RemoveDelegationToken",
        changed_by: "CreateDelegationToken RenewDelegationToken ExpireDelegationToken",
    },
    Item {
        what: "Settings of brokers, tenants and rules for topics",
        fate: "Each that affects clients is a difference unless both clusters have the same value. \
               The others, and the levels of loggers, belong to one cluster.",
        stored_as: "BROKER BROKER_LOGGER",
        changed_by: "",
    },
    Item {
        what: "Subscriptions to client metrics",
        fate: "Each that differs is a difference.",
        stored_as: "CLIENT_METRICS",
        changed_by: "",
    },
    Item {
        what: "Feature levels",
        fate: "Each that affects clients is a difference unless both clusters have the same level.",
        stored_as: "FeatureLevel",
        changed_by: "UpdateFeatures",
    },
    Item {
        what: "Schemas, with their settings, modes, soft deletions and used ids",
        fate: "Carried over with `mirror.schemas.enable`. Otherwise the registry is a difference. \
               So is a version or an alias that only the destination has.",
        stored_as: "schema.registry.topic sync:schemas registry:Schema registry:Config registry:Mode \
                    registry:Context registry:DeleteSubject registry:ClearSubject registry:HighestId",
        changed_by: "Envelope",
    },
    Item {
        what: "Links to other clusters",
        fate: "One that only the source has is a difference.",
        stored_as: "vltava.mirror: sync:offers",
        changed_by: "",
    },
    Item {
        what: "The state topic of `vltava apply`",
        fate: "It stays, which is a difference. Apply the same files at the destination before you \
               remove anything from them.",
        stored_as: "_vltava_applied",
        changed_by: "",
    },
    Item {
        what: "Iceberg tables",
        fate: "Each cluster fills its own. A topic whose `iceberg.mode` differs is a difference.",
        stored_as: "vltava.table:",
        changed_by: "",
    },
    Item {
        what: "Captures of databases",
        fate: "They stay. One that writes to a topic that moves is an obstacle. Delete it, and after \
               the switch create it at the destination and repair it.",
        stored_as: "vltava.capture: __vltava_captures",
        changed_by: "",
    },
    Item {
        what: "Events, the audit log, and what undo can restore",
        fate: "They stay, as the plan says.",
        stored_as: "audit.log.topic vltava.undo: vltava.undo.source",
        changed_by: "",
    },
    Item {
        what: "Nodes, the quorum, the placement of replicas, tiered segments, and the state of \
               mirrors",
        fate: "They belong to one cluster.",
        stored_as: "__cluster_metadata RegisterBroker UnregisterBroker FenceBroker UnfenceBroker \
                    BrokerRegistrationChange RegisterController UnregisterController PartitionChange \
                    ClearElr NoOp ZkMigrationState BeginTransaction EndTransaction AbortTransaction \
                    healer.journal __remote_log_metadata RemoteLogSegmentMetadata \
                    RemoteLogSegmentMetadataUpdate RemotePartitionDeleteMetadata \
                    RemoteLogSegmentMetadataSnapshot sync:fence registry:Comparison registry:Other",
        changed_by: "ElectLeaders AlterPartitionReassignments AlterReplicaLogDirs AssignReplicasToDirs \
                     AlterPartition BrokerRegistration BrokerHeartbeat UnregisterBroker \
                     ControllerRegistration UnregisterController Vote BeginQuorumEpoch EndQuorumEpoch \
                     AddRaftVoter RemoveRaftVoter UpdateRaftVoter LeaderAndIsr StopReplica UpdateMetadata \
                     ControlledShutdown",
    },
];

/// The APIs that change nothing that a cluster stores.
const READING: &str = "Fetch ListOffsets Metadata OffsetFetch FindCoordinator DescribeGroups \
    ListGroups SaslHandshake SaslAuthenticate ApiVersions OffsetForLeaderEpoch \
    DescribeAcls DescribeConfigs DescribeLogDirs DescribeDelegationToken \
    ListPartitionReassignments DescribeClientQuotas DescribeUserScramCredentials \
    DescribeQuorum FetchSnapshot DescribeCluster DescribeProducers \
    DescribeTransactions ListTransactions ConsumerGroupDescribe \
    GetTelemetrySubscriptions PushTelemetry ListConfigResources \
    DescribeTopicPartitions ShareGroupDescribe ReadShareGroupState \
    ReadShareGroupStateSummary StreamsGroupDescribe DescribeShareGroupOffsets";

/// The string constants in a Rust source `text` whose names end with `suffix`.
fn constants<'a>(text: &'a str, suffix: &str) -> impl Iterator<Item = &'a str> {
    let separator = format!("{suffix}: &str = \"");
    text.lines().filter_map(move |line| line.split_once(&separator)?.1.strip_suffix("\";"))
}

/// The lines of the block that begins with the line `heading` in a Rust source `text`.
fn block<'a>(text: &'a str, heading: &str) -> &'a str {
    let (_, rest) = text.split_once(heading).expect("the source has the heading");
    rest.split_once("\n}").expect("the block ends").0
}

/// All kinds in which a cluster stores something, as the code has them.
fn stored_kinds() -> BTreeSet<String> {
    let records = [
        MetadataRecord::VARIANTS,
        GroupKey::VARIANTS,
        TransactionKey::VARIANTS,
        ShareKey::VARIANTS,
        RemoteLogRecord::VARIANTS,
    ];
    let mut kinds: Vec<&str> = records.concat();

    // Internal topics have a constant for their name, or a setting.
    kinds.extend(constants(include_str!("../../../protocol/types.rs"), "_TOPIC"));
    kinds.extend(keys::OWN.iter().map(|key| key.name).filter(|name| name.ends_with(".topic")));
    // Vltava's own entries in the metadata are settings, with these names or prefixes.
    let extensions = include_str!("../../../protocol/extensions.rs");
    kinds.extend(constants(block(extensions, "pub mod setting {"), ""));
    let resource_types = (0..=i8::MAX).map(|code| ResourceType(code).name());
    kinds.extend(resource_types.filter(|name| *name != "UNKNOWN"));

    let registry_keys = block(include_str!("../../../registry/records.rs"), "enum Key {")
        .lines()
        .map(str::trim)
        .filter(|line| line.starts_with(char::is_uppercase))
        .filter_map(|line| line.split(['(', ',']).next())
        .map(|variant| format!("registry:{variant}"));
    let parts = Part::ALL.map(|part| format!("sync:{}", part.name()));
    kinds.into_iter().map(str::to_owned).chain(registry_keys).chain(parts).collect()
}

/// Fails unless `listed` has exactly the names `in_code`.
fn assert_lists<'a>(in_code: &BTreeSet<String>, listed: impl Iterator<Item = &'a str>) {
    let listed: BTreeSet<_> = listed.flat_map(str::split_whitespace).map(str::to_owned).collect();
    let missing = Vec::from_iter(in_code.difference(&listed));
    assert!(missing.is_empty(), "say in ITEMS what a switch does with {missing:?}");
    let unknown = Vec::from_iter(listed.difference(in_code));
    assert!(unknown.is_empty(), "the code has no {unknown:?}");
}

#[test]
fn each_stored_kind_is_listed() {
    assert_lists(&stored_kinds(), ITEMS.iter().map(|item| item.stored_as));
}

#[test]
fn each_request_is_listed() {
    let apis = ApiKey::all().map(|api| format!("{api:?}")).collect();
    assert_lists(&apis, ITEMS.iter().map(|item| item.changed_by).chain([READING]));
}

#[test]
fn the_manual_has_the_list() {
    let rows = ITEMS.iter().map(|Item { what, fate, .. }| format!("| {what} | {fate} |\n"));
    let table: String = rows.collect();
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/join/switching.md");
    let page = std::fs::read_to_string(path).unwrap();
    assert!(page.contains(&table), "docs/join/switching.md needs these rows:\n{table}");
}
