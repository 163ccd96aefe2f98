"""For each API requests that are valid, need its permissions, and change nothing that another request can see.

Of each kind of resource some names exist (`here`, `also`), and one does not (`gone`). OWN stands for a name that only
one user has, for requests that use it up.
"""

from typing import Any, NamedTuple

from support.messages import encode, oldest

OWN = "t-own"
TOPICS = ["t-here", "t-also", "t-gone"]
GROUPS = ["g-here", "g-also", "g-live", "g-gone"]
TRANSACTIONS = ["x-here", "x-also", "x-gone"]
OWNERS = ["User:u-here", "User:u-also", "User:u-gone"]

NOWHERE = bytes([7] * 16)
METADATA_TOPIC = bytes([*[0] * 15, 1])
NOBODY = b"\0\0\x05User\x07nobody\0\0"
# One record; the second batch belongs to a transaction of a producer that does not exist.
BATCH = bytes.fromhex(
    "000000000000000000000039ffffffff025a82220500000000000000000000000003e800000000000003e8ffffffffffffffffffffffffff"
    "ff000000010e00000001027800"
)
BATCH_IN_TRANSACTION = bytes.fromhex(
    "000000000000000000000039ffffffff027092c6c100100000000000000000000003e800000000000003e800000000000010920000000000"
    "00000000010e00000001027800"
)
UNKNOWN_PRODUCER = {"producer_id": 4242, "producer_epoch": 0}
TOPIC, GROUP, BROKER, LOGGER, METRICS = 2, 32, 4, 8, 16


class Request(NamedTuple):
    api: str
    version: int
    fields: dict[str, Any]
    note: str = ""
    listener: str = ""
    is_old: bool = False

    def title(self) -> str:
        return f"{self.api} {self.version}" + (f", {self.note}" if self.note else "")


def partitions(key: str, names: list[Any], inner: str, partition: Any) -> list[dict[str, Any]]:
    """Partition 0 of each topic."""
    return [{key: name, inner: [partition]} for name in names]


def of_records(ids: list[bytes]) -> list[Request]:
    """Produce, fetch, and where logs begin and end."""
    written = {"index": 0, "records": BATCH}
    read = {"partition": 0, "partition_max_bytes": 1000}
    epoch = {"partition": 0, "leader_epoch": 0}
    by_name = partitions("name", TOPICS, "partition_data", written)
    in_transaction = partitions("name", TOPICS, "partition_data", {"index": 0, "records": BATCH_IN_TRANSACTION})
    quorum = partitions("topic", ["__cluster_metadata"], "partitions", read)
    deleted = partitions("name", TOPICS, "partitions", {"partition_index": 0})
    offsets = partitions("name", TOPICS, "partitions", {"partition_index": 0, "timestamp": -1})
    return [
        Request("Produce", 12, {"acks": 1, "timeout_ms": 9000, "topic_data": by_name}),
        Request(
            "Produce",
            13,
            {"acks": 1, "timeout_ms": 9000, "topic_data": partitions("topic_id", ids, "partition_data", written)},
            "by id",
        ),
        Request(
            "Produce",
            12,
            {"transactional_id": "x-here", "acks": -1, "timeout_ms": 9000, "topic_data": in_transaction},
            "in a transaction",
        ),
        Request("Fetch", 12, {"topics": partitions("topic", TOPICS, "partitions", read)}, listener="broker"),
        Request("Fetch", 17, {"topics": partitions("topic_id", ids, "partitions", read)}, "by id", "broker"),
        Request(
            "Fetch",
            12,
            {"replica_id": 7, "topics": partitions("topic", TOPICS, "partitions", read)},
            "of a follower",
            "broker",
        ),
        Request(
            "Fetch",
            12,
            {"replica_id": 7, "topics": partitions("topic", TOPICS, "partitions", {**read, "current_leader_epoch": 0})},
            "of a follower in an epoch",
            "broker",
        ),
        Request("Fetch", 12, {"topics": quorum, "cluster_id": "other"}, "of metadata", "controller"),
        Request("ListOffsets", 10, {"replica_id": -1, "topics": offsets}),
        Request("OffsetForLeaderEpoch", 4, {"topics": partitions("topic", TOPICS, "partitions", epoch)}),
        Request("DeleteRecords", 2, {"topics": deleted, "timeout_ms": 9000}),
        Request("DescribeProducers", 0, {"topics": partitions("name", TOPICS, "partition_indexes", 0)}),
    ]


def of_topics(ids: list[bytes]) -> list[Request]:
    named = [{"name": name} for name in TOPICS]
    created = [{"name": name, "num_partitions": 1, "replication_factor": 1} for name in TOPICS]
    more = [{"name": name, "count": 2, "assignments": None} for name in TOPICS]
    described = {"allow_auto_topic_creation": False, "include_topic_authorized_operations": True}
    moved = partitions("name", TOPICS, "partitions", {"partition_index": 0, "replicas": None})
    elected = {"topic_partitions": partitions("topic", TOPICS, "partitions", 0), "timeout_ms": 9000}
    dirs = [{"path": "/nowhere", "topics": partitions("name", TOPICS, "partitions", 0)}]
    return [
        Request("Metadata", 13, {"topics": named, **described}),
        Request("Metadata", 13, {"topics": [{"topic_id": id, "name": None} for id in ids], **described}, "by id"),
        Request("Metadata", 13, {"topics": None, **described}, "of all topics"),
        Request("Metadata", 10, {"topics": [], "include_cluster_authorized_operations": True}, "of the cluster"),
        Request("Metadata", 13, {"topics": [{"name": OWN}], "allow_auto_topic_creation": True}, "creates"),
        Request("DescribeTopicPartitions", 0, {"topics": named}),
        Request("DescribeTopicPartitions", 0, {}, "of all topics"),
        Request("CreateTopics", 7, {"topics": created, "validate_only": True}),
        Request("DeleteTopics", 6, {"topics": [{"name": OWN}, {"name": "t-gone"}], "timeout_ms": 9000}),
        Request("DeleteTopics", 5, {"topic_names": ["t-gone"], "timeout_ms": 9000}),
        Request("DeleteTopics", 6, {"topics": [{"name": None, "topic_id": NOWHERE}], "timeout_ms": 9000}, "by id"),
        Request("CreatePartitions", 3, {"topics": more, "timeout_ms": 9000, "validate_only": True}),
        Request("ElectLeaders", 2, elected),
        Request("AlterPartitionReassignments", 1, {"topics": moved}),
        Request("ListPartitionReassignments", 0, {"topics": None}),
        Request("AlterReplicaLogDirs", 2, {"dirs": dirs}),
        Request("DescribeLogDirs", 4, {"topics": partitions("topic", TOPICS, "partitions", 0)}),
    ]


def of_groups(ids: list[bytes]) -> list[Request]:
    commit = {"partition_index": 0, "committed_offset": 7}
    read = partitions("name", TOPICS, "partition_indexes", 0)
    read_by_id = partitions("topic_id", ids, "partition_indexes", 0)
    member = {"group_id": "g-here", "member_id": "m"}
    join = {"group_id": "g-here", "session_timeout_ms": 9000, "rebalance_timeout_ms": 9000, "protocol_type": "consumer"}
    beat = {"group_id": "g-live", "member_id": "m", "member_epoch": 5, "topic_partitions": []}
    topology = {"epoch": 0, "subtopologies": [{"subtopology_id": "0", "source_topics": ["t-here", "t-also"]}]}
    deleted = partitions("name", TOPICS, "partitions", {"partition_index": 0})
    return [
        Request("OffsetCommit", 9, {"group_id": "g-here", "topics": partitions("name", TOPICS, "partitions", commit)}),
        Request(
            "OffsetCommit",
            10,
            {"group_id": "g-here", "topics": partitions("topic_id", ids, "partitions", commit)},
            "by id",
        ),
        Request("OffsetFetch", 7, {"group_id": "g-here", "topics": read}, "of one group"),
        Request("OffsetFetch", 9, {"groups": [{"group_id": name, "topics": read} for name in GROUPS]}),
        Request("OffsetFetch", 9, {"groups": [{"group_id": "g-here", "topics": None}]}, "of all topics"),
        Request("OffsetFetch", 10, {"groups": [{"group_id": "g-here", "topics": read_by_id}]}, "by id"),
        Request("FindCoordinator", 6, {"key_type": 0, "coordinator_keys": GROUPS}, "of groups"),
        Request("FindCoordinator", 6, {"key_type": 1, "coordinator_keys": TRANSACTIONS}, "of transactions"),
        Request("FindCoordinator", 3, {"key_type": 0, "key": "g-here"}, "of one group"),
        Request("JoinGroup", 9, {**join, "protocols": [{"name": "range", "metadata": b""}]}),
        Request("SyncGroup", 5, {**member, "generation_id": 1, "protocol_type": "consumer", "protocol_name": "range"}),
        Request("Heartbeat", 4, {**member, "generation_id": 1}),
        Request("LeaveGroup", 5, {"group_id": "g-here", "members": [{"member_id": "m"}]}),
        Request("DescribeGroups", 6, {"groups": GROUPS, "include_authorized_operations": True}),
        Request("ListGroups", 5, {}),
        Request("DeleteGroups", 2, {"groups_names": ["g-live", "g-gone"]}),
        Request("OffsetDelete", 0, {"group_id": "g-live", "topics": deleted}),
        Request("ConsumerGroupHeartbeat", 1, {**beat, "subscribed_topic_names": ["t-here", "t-also"]}),
        Request("ConsumerGroupDescribe", 1, {"group_ids": GROUPS, "include_authorized_operations": True}),
        # A topology comes with epoch 0 only, so this is refused after its topics are looked at.
        Request("StreamsGroupHeartbeat", 0, {**member, "member_epoch": 5, "topology": topology}),
        Request("StreamsGroupDescribe", 0, {"group_ids": GROUPS, "include_authorized_operations": True}),
    ]


def of_share_groups() -> list[Request]:
    """For a group that does not exist, so that nothing is changed."""
    named = {"group_id": "g-live"}
    beat = {**named, "member_id": "m", "member_epoch": 5}
    begun = partitions("topic_name", TOPICS, "partitions", {"partition_index": 0, "start_offset": 7})
    state = {**named, "topics": []}
    return [
        Request("ShareGroupHeartbeat", 1, {**beat, "subscribed_topic_names": ["t-here", "t-also"]}),
        Request("ShareGroupDescribe", 1, {"group_ids": GROUPS, "include_authorized_operations": True}),
        Request("ShareFetch", 2, {**named, "member_id": "m", "share_session_epoch": -1}),
        Request("ShareAcknowledge", 2, {**named, "member_id": "m", "share_session_epoch": -1}),
        Request("DescribeShareGroupOffsets", 1, {"groups": [{"group_id": name, "topics": None} for name in GROUPS]}),
        Request("AlterShareGroupOffsets", 0, {**named, "topics": begun}),
        Request("DeleteShareGroupOffsets", 0, {**named, "topics": [{"topic_name": name} for name in TOPICS]}),
        Request("InitializeShareGroupState", 0, state),
        Request("ReadShareGroupState", 0, state),
        Request("WriteShareGroupState", 1, state),
        Request("DeleteShareGroupState", 0, state),
        Request("ReadShareGroupStateSummary", 1, state),
    ]


def of_transactions() -> list[Request]:
    begun = {"transactional_id": "x-here", **UNKNOWN_PRODUCER}
    commit = partitions("name", TOPICS, "partitions", {"partition_index": 0, "committed_offset": 7})
    added = partitions("name", TOPICS, "partitions", 0)
    marker = {**UNKNOWN_PRODUCER, "topics": partitions("name", ["t-gone"], "partition_indexes", 0)}
    client = {f"v3_and_below_{name}": value for name, value in begun.items()}
    return [
        Request("InitProducerId", 5, {"transactional_id": None, "transaction_timeout_ms": 9000}),
        Request("InitProducerId", 5, {"transactional_id": "x-also", "transaction_timeout_ms": 9000}, "transactional"),
        Request("AddPartitionsToTxn", 3, {**client, "v3_and_below_topics": added}),
        Request(
            "AddPartitionsToTxn", 5, {"transactions": [{**begun, "verify_only": True, "topics": added}]}, "of a broker"
        ),
        Request("AddOffsetsToTxn", 4, {**begun, "group_id": "g-here"}),
        Request("TxnOffsetCommit", 5, {**begun, "group_id": "g-here", "topics": commit}),
        Request("EndTxn", 5, begun),
        Request("WriteTxnMarkers", 1, {"markers": [marker]}),
        Request("DescribeTransactions", 0, {"transactional_ids": TRANSACTIONS}),
        Request("ListTransactions", 2, {}),
    ]


def configs(operation: dict[str, int], kinds: tuple[int, ...]) -> list[dict[str, Any]]:
    """A change of one setting of each kind of resource."""
    settings = {
        TOPIC: ("retention.ms", "1000"),
        GROUP: ("consumer.session.timeout.ms", "46000"),
        BROKER: ("background.threads", "10"),
        LOGGER: ("root", "INFO"),
        METRICS: ("interval.ms", "1000"),
    }
    names = {TOPIC: TOPICS, GROUP: GROUPS, BROKER: ["1"], LOGGER: ["1"], METRICS: ["c-here"]}
    change = {kind: [{"name": key, "value": value, **operation}] for kind, (key, value) in settings.items()}
    return [
        {"resource_type": kind, "resource_name": name, "configs": change[kind]}
        for kind in kinds
        for name in names[kind]
    ]


def of_configuration() -> list[Request]:
    kinds = (TOPIC, GROUP, BROKER, METRICS)
    read = [
        {"resource_type": one["resource_type"], "resource_name": one["resource_name"], "configuration_keys": ["x"]}
        for one in configs({}, (*kinds, LOGGER))
    ]
    quota = {
        "entity": [{"entity_type": "user", "entity_name": "u"}],
        "ops": [{"key": "producer_byte_rate", "value": 1.0}],
    }
    user = [{"name": "nobody", "mechanism": 1}]
    feature = {"feature": "none", "max_version_level": 1}
    return [
        Request("DescribeConfigs", 4, {"resources": read}),
        Request("AlterConfigs", 2, {"resources": configs({}, kinds), "validate_only": True}),
        Request(
            "IncrementalAlterConfigs",
            1,
            {"resources": configs({"config_operation": 0}, (*kinds, LOGGER)), "validate_only": True},
        ),
        Request("ListConfigResources", 1, {"resource_types": [METRICS]}),
        Request("DescribeClientQuotas", 1, {}),
        Request("AlterClientQuotas", 1, {"entries": [quota], "validate_only": True}),
        Request("DescribeUserScramCredentials", 0, {"users": [{"name": "nobody"}]}),
        Request("DescribeUserScramCredentials", 0, {"users": None}, "of all users"),
        Request("AlterUserScramCredentials", 0, {"deletions": user}),
        Request("UpdateFeatures", 2, {"feature_updates": [feature], "validate_only": True}),
    ]


def of_security() -> list[Request]:
    acl = {"resource_type": 2, "resource_name": "other", "principal": "User:other", "host": "*", "operation": 3}
    any_acl: dict[str, Any] = {"resource_name_filter": "none", "principal_filter": None, "host_filter": None}
    any_acl |= {"resource_type_filter": 1, "pattern_type_filter": 1, "operation": 1, "permission_type": 1}
    owner = {"owner_principal_type": "User", "owner_principal_name": "u-here"}
    return [
        Request("DescribeAcls", 3, any_acl),
        Request("CreateAcls", 3, {"creations": [{**acl, "permission_type": 3}]}),
        Request("DeleteAcls", 3, {"filters": [any_acl]}),
        Request("DescribeDelegationToken", 3, {"owners": None}),
        Request("CreateDelegationToken", 3, {**owner, "max_lifetime_ms": -1}),
        Request("RenewDelegationToken", 2, {"hmac": b"x", "renew_period_ms": 1}),
        Request("ExpireDelegationToken", 2, {"hmac": b"x", "expiry_time_period_ms": 1}),
    ]


def of_nodes() -> list[Request]:
    other = {"cluster_id": "other"}
    quorum = {"topic_name": "__cluster_metadata", "partitions": [{"partition_index": 0}]}
    registration = {"cluster_id": "other", "broker_id": 99, "log_dirs": [NOWHERE], "incarnation_id": NOWHERE}
    enveloped = {"request_data": encode("UnregisterBroker", 0, {"broker_id": 99}), "request_principal": NOBODY}
    operations = {"include_cluster_authorized_operations": True}
    return [
        Request("DescribeCluster", 2, operations, listener="broker"),
        Request("DescribeCluster", 2, {**operations, "endpoint_type": 2}, "of controllers", "controller"),
        Request("DescribeQuorum", 2, {"topics": [quorum]}),
        Request("UnregisterBroker", 0, {"broker_id": 99}),
        Request("UnregisterController", 0, {"controller_id": 98}),
        Request("AddRaftVoter", 1, {**other, "voter_id": 99}),
        Request("RemoveRaftVoter", 0, {**other, "voter_id": 99}),
        Request("UpdateRaftVoter", 0, {**other, "voter_id": 99}),
        Request("FetchSnapshot", 1, other),
        Request("Vote", 2, other),
        Request("BeginQuorumEpoch", 1, other),
        Request("EndQuorumEpoch", 1, other),
        Request("Envelope", 0, {**enveloped, "client_host_address": bytes([127, 0, 0, 1])}),
        Request("AlterPartition", 3, {"broker_id": 99, "topics": [{"topic_id": NOWHERE}]}),
        Request("BrokerRegistration", 4, registration),
        Request("BrokerHeartbeat", 1, {"broker_id": 99}),
        Request("AllocateProducerIds", 0, {"broker_id": 99}),
        Request("ControllerRegistration", 0, {"controller_id": 99}),
        Request("AssignReplicasToDirs", 0, {"broker_id": 99}),
    ]


def requests(ids: list[bytes]) -> list[Request]:
    """Every request, and the same in the oldest version that has its fields. `ids` are those of TOPICS."""
    newest = [
        *of_records(ids),
        *of_topics(ids),
        *of_groups(ids),
        *of_share_groups(),
        *of_transactions(),
        *of_configuration(),
        *of_security(),
        *of_nodes(),
    ]
    # The first versions of JoinGroup take members in at once, and OWN is used up.
    again = [one for one in newest if one.api != "JoinGroup" and OWN not in repr(one.fields)]
    older = [(one, oldest(one.api, one.fields)) for one in again]
    return newest + [one._replace(version=version, is_old=True) for one, version in older if version < one.version]
