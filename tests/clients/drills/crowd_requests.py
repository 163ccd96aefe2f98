"""The largest request of each API that a legitimate client sends to a large cluster.

They grow from the requests in `support.acl_requests`: a list of its topics, groups or transactions gets real ones.
"""

import re
from typing import Any, NamedTuple

from support.acl_cases import served
from support.acl_requests import NOWHERE, OWN, Request, requests

ALL_TOPICS, FEW_TOPICS, GROUPS = 50_000, 5_000, 30_000
# An administrator's tools ask these about all topics. In others, a client names the partitions that it works with.
OF_ALL_TOPICS = {"Metadata", "DescribeConfigs", "DescribeLogDirs", "DescribeTopicPartitions", "ListOffsets"}
IDS = [b"id of t-here....", b"id of t-also...."]


class Names(NamedTuple):
    """What the cluster has. `few` are the topics of one client, and `ids` belong to them."""

    topics: list[str]
    few: list[str]
    ids: list[bytes]
    groups: list[str]


def acl(topic: str, user: str) -> dict[str, Any]:
    allowed = {"principal": f"User:{user}", "host": "*", "operation": 2, "permission_type": 3}
    return {"resource_type": 2, "resource_name": topic, "resource_pattern_type": 3, **allowed}


def has_errors(response: dict[str, Any]) -> bool:
    return re.search(r"error_code': (?!0)", repr(response)) is not None


def replaced(value: Any, old: object, new: object) -> Any:
    if isinstance(value, dict):
        return {key: replaced(one, old, new) for key, one in value.items()}
    if isinstance(value, list):
        return [replaced(one, old, new) for one in value]
    return new if value == old else value


def grown(value: Any, kinds: list[tuple[Any, Any, list[Any]]]) -> Any:
    """Each kind has the two names that mark a list of such resources, and the real names."""
    if isinstance(value, dict):
        return {key: grown(one, kinds) for key, one in value.items()}
    if not isinstance(value, list):
        return value
    for first, second, names in kinds:
        if len(value) > 1 and value[0] != value[1] and replaced(value[0], first, second) == value[1]:
            return [replaced(value[0], first, name) for name in names]
    return [grown(one, kinds) for one in value]


def written_out(names: Names) -> list[Request]:
    """Requests that are large in another way than by a list of existing names."""
    new = [f"new-{name}" for name in names.few]
    created = [{"name": name, "num_partitions": 1, "replication_factor": 1} for name in new]
    acls = [acl(name, "guest") for name in names.few]
    exact = {"resource_type_filter": 2, "pattern_type_filter": 3, "operation": 2, "permission_type": 3}
    exact_acls = [{**exact, "resource_name_filter": name, "principal_filter": "User:guest"} for name in names.few]
    any_acl = dict.fromkeys(("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), 1)
    nobody = dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
    described = [{"resource_type": 2, "resource_name": name, "configuration_keys": None} for name in names.topics]
    member = {"member_id": "member-of-a-large-group", "member_epoch": 0}
    joining = {**member, "rebalance_timeout_ms": 60_000, "topic_partitions": []}
    classic = {"group_id": "classic", "session_timeout_ms": 6_000, "rebalance_timeout_ms": 100, "protocol_type": "x"}
    shared = [{"topic_id": id_, "partitions": [{"partition_index": 0}]} for id_ in names.ids]
    session = {"group_id": "queue", "member_id": "AAAAAAAAAAAAAAAAAAAAAg", "max_records": 500, "batch_size": 500}
    return [
        Request("Metadata", 12, {"topics": None}, "plain"),
        Request("CreateTopics", 7, {"topics": created, "validate_only": True}, "new"),
        Request("DeleteTopics", 5, {"topic_names": new, "timeout_ms": 9_000}, "many"),
        Request("ElectLeaders", 2, {"topic_partitions": None, "timeout_ms": 9_000}, "of all"),
        Request("DescribeLogDirs", 4, {"topics": None}, "of all"),
        Request("DescribeConfigs", 4, {"resources": described}, "all settings"),
        Request("ListConfigResources", 1, {"resource_types": [2]}, "topics"),
        Request("DeleteGroups", 2, {"groups_names": new}, "many"),
        Request("DescribeAcls", 3, any_acl | nobody, "all"),
        Request("CreateAcls", 3, {"creations": acls}, "many"),
        Request("DeleteAcls", 3, {"filters": [{**one, "host_filter": None} for one in exact_acls]}, "many"),
        Request("JoinGroup", 3, {**classic, "protocols": [{"name": "range", "metadata": bytes(200_000)}]}, "large"),
        Request(
            "ConsumerGroupHeartbeat", 1, {**joining, "group_id": "a", "subscribed_topic_names": names.few}, "joins"
        ),
        Request("ConsumerGroupHeartbeat", 1, {**joining, "group_id": "b", "subscribed_topic_regex": ".*77"}, "regex"),
        Request(
            "ShareGroupHeartbeat", 1, {**member, "group_id": "queue", "subscribed_topic_names": names.few}, "joins"
        ),
        Request("ShareFetch", 2, {**session, "topics": shared}, "many"),
        Request("ApiVersions", 0, {}),
        Request("SaslHandshake", 1, {"mechanism": "PLAIN"}),
        Request("SaslAuthenticate", 2, {"auth_bytes": bytes(1_000)}),
        Request("GetTelemetrySubscriptions", 0, {}),
        Request("PushTelemetry", 0, {"client_instance_id": NOWHERE, "metrics": bytes(1 << 20)}),
        Request("StreamsGroupTopologyDescriptionUpdate", 0, {"group_id": "g-here", "member_id": "m"}),
    ]


def largest(names: Names) -> list[Request]:
    """At least one request for each API in the node's table."""
    found = []
    for request in requests([*IDS, NOWHERE]):
        if request.is_old or OWN in repr(request.fields):
            continue
        topics = names.topics if request.api in OF_ALL_TOPICS else names.few
        kinds: list[tuple[Any, Any, list[Any]]] = [
            ("g-here", "g-also", names.groups),
            ("x-here", "x-also", names.groups),
            ("t-here", "t-also", topics),
            (IDS[0], IDS[1], names.ids),
        ]
        found.append(request._replace(fields=grown(request.fields, kinds)))
    found += written_out(names)
    missing = served().keys() - {request.api for request in found}
    assert not missing, f"the drill has no request for {missing}"
    return found
