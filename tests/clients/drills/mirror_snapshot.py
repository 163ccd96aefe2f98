"""Everything that a cluster stores, read through its public APIs, and the differences that a plan names."""

import json
import re
import zlib
from collections.abc import Iterator
from typing import Any, NamedTuple

from drills.mirror_cluster import output_of
from drills.mirror_full_site import FullSite
from support.mixed_cluster import PASSWORD
from support.node import binary, write_properties
from support.tiered_cluster import BROKER, EARLIEST, LATEST, TOPIC

CLIENT_METRICS, GROUP = 16, 32
# The sources of dynamic settings: for one broker, for all brokers, for a subscription, and for a group.
DYNAMIC = (2, 3, 7, 8)
# In a filter of ACLs.
ANY = 1
# The topics in which each cluster keeps its own state. What they hold is compared through the APIs that serve it.
OWN_TOPICS = ("__consumer_offsets", "__transaction_state", "__share_group_state", "__remote_log_metadata", "_schemas")
# The kinds of things that change as applications work.
PROGRESS = ("log", "group offset", "share group offset")


class Thing(NamedTuple):
    """A plan names a thing if one of its findings has all of the `names`. `part` tells things of equal names apart."""

    kind: str
    names: tuple[str, ...]
    part: str = ""

    def __str__(self) -> str:
        return " ".join((f"{self.kind}:", *self.names, self.part)).strip()


Snapshot = dict[Thing, object]
Found = Iterator[tuple[Thing, object]]


def why_it_may_differ(thing: Thing) -> str:
    """The reason why a standby rightly differs from the cluster that serves; empty if it must not."""
    if thing == Thing("registry", ("mode",)):
        return "only the registry of the cluster that serves takes new schemas"
    if thing.kind == "link" and thing.names[0] in ("there", "back"):
        return "each cluster has its own link to the other, with the state of its mirrors and fences"
    if thing.kind == "transactional id":
        return "the old cluster forgets the ids that it has handed over, so that each has one coordinator"
    return ""


def listed(site: FullSite, api: str, version: int, fields: dict[str, Any]) -> Any:
    answer = site.api.ask(api, version, fields)
    assert not answer.get("error_code"), f"{api} fails at the {site.name}: {answer}"
    return answer


def settings_of(site: FullSite, kind: int, name: str) -> Any:
    resource = {"resource_type": kind, "resource_name": name, "configuration_keys": None}
    [result] = site.api.ask("DescribeConfigs", 4, {"resources": [resource]})["results"]
    assert not result["error_code"], result
    return result["configs"]


def topics(site: FullSite) -> Found:
    found = [one for one in listed(site, "Metadata", 12, {"topics": None})["topics"] if one["name"] not in OWN_TOPICS]
    for topic in found:
        name = topic["name"]
        yield Thing("topic", (name, "id")), topic["topic_id"].hex()
        yield Thing("topic", (name, "partitions")), len(topic["partitions"])
        # The values in force count, because a mirror sets some on the topic that the source has as defaults.
        for one in settings_of(site, TOPIC, name):
            yield Thing("topic setting", (name, one["name"])), one["value"]
    for (name, partition), records in site.records(*(topic["name"] for topic in found)).items():
        log, names = site.topic(name, partition), (f"{name}-{partition}",)
        yield Thing("log", names, "start"), log.offset(EARLIEST)
        yield Thing("log", names, "end"), log.offset(LATEST)
        yield Thing("log", names, "records"), f"{len(records)} with the checksum {zlib.crc32(repr(records).encode())}"


def acls(site: FullSite) -> Found:
    asked: dict[str, Any] = dict.fromkeys(("resource_name_filter", "principal_filter", "host_filter"))
    asked |= dict.fromkeys(("resource_type_filter", "pattern_type_filter", "operation", "permission_type"), ANY)
    for resource in listed(site, "DescribeAcls", 3, asked)["resources"]:
        for acl in resource["acls"]:
            part = f"of type {resource['resource_type']} and pattern {resource['pattern_type']}: {acl}"
            yield Thing("ACL", (acl["principal"], resource["resource_name"]), part), "present"


def quotas(site: FullSite) -> Found:
    for entry in listed(site, "DescribeClientQuotas", 1, {})["entries"]:
        entity = sorted((one["entity_type"], one["entity_name"] or "default") for one in entry["entity"])
        for quota in entry["values"]:
            yield Thing("quota", (*(name for _, name in entity), quota["key"]), str(entity)), quota["value"]


def logins(site: FullSite) -> Found:
    for user in listed(site, "DescribeUserScramCredentials", 0, {"users": None})["results"]:
        yield Thing("user", (user["user"],)), user["credential_infos"]
    # Tokens are shown only to a client that has logged in.
    where = "--bootstrap-server", site.local, "--command-config", site.login("admin")
    for line in output_of(binary(), "delegation-tokens", "--describe", *where).splitlines():
        if token := re.match(r"(\S+) +\S+ +User:(\S+)", line):
            yield Thing("delegation token", (token[2],), token[1]), "present"


def groups(site: FullSite) -> Found:
    for group in listed(site, "ListGroups", 5, {})["groups"]:
        name, is_share = group["group_id"], group["group_type"].lower() == "share"
        api, version = ("DescribeShareGroupOffsets", 0) if is_share else ("OffsetFetch", 8)
        [answer] = site.api.ask(api, version, {"groups": [{"group_id": name, "topics": None}]})["groups"]
        assert not answer["error_code"], answer
        for topic in answer["topics"]:
            for one in topic["partitions"]:
                part = f"in {topic['topic_name' if is_share else 'name']}-{one['partition_index']}"
                thing = Thing("share group offset" if is_share else "group offset", (name, "offsets"), part)
                # Clients read -1 as no offset.
                if (offset := one["start_offset" if is_share else "committed_offset"]) >= 0:
                    yield thing, (offset, one.get("metadata"))
    for one in listed(site, "ListTransactions", 0, {})["transaction_states"]:
        yield Thing("transactional id", (one["transactional_id"],)), "present"


def settings(site: FullSite) -> Found:
    """Those of groups, subscriptions and brokers. The last include the limits of tenants, and the rules for topics."""
    asked = {"resource_types": [GROUP, CLIENT_METRICS]}
    for resource in listed(site, "ListConfigResources", 1, asked)["config_resources"]:
        kind, name = resource["resource_type"], resource["resource_name"]
        own = {one["name"]: one["value"] for one in settings_of(site, kind, name) if one["config_source"] in DYNAMIC}
        if kind == GROUP:
            yield from ((Thing("group setting", (name, key)), value) for key, value in own.items())
        else:
            yield Thing("client metrics", (name,)), own
    for broker in "", str(site.node.id):
        for one in settings_of(site, BROKER, broker):
            if one["config_source"] in DYNAMIC:
                yield Thing("broker setting", (one["name"],)), one["value"]


def features(site: FullSite) -> Found:
    asked = {"client_software_name": "drill", "client_software_version": "1"}
    for feature in listed(site, "ApiVersions", 3, asked)["finalized_features"]:
        yield Thing("feature", (feature["name"],)), feature["max_version_level"]


def schemas(site: FullSite) -> Found:
    write_properties(login := site.directory / "registry.properties", {"basic.auth.user.info": f"admin:{PASSWORD}"})
    export = json.loads(output_of(binary(), "schemas", "-r", site.registry.url, "-c", str(login), "export"))
    yield Thing("registry", ("mode",)), site.registry.ok("GET", "/mode")["mode"]
    for key, value in export["config"].items():
        yield Thing("registry", (key,)), value
    for version in export["versions"]:
        yield Thing("subject", (version["subject"],), f"version {version['version']}"), version
    for part in "config", "mode":
        for subject, value in export[f"{part}s"].items():
            yield Thing("subject", (subject,), part), value


def tables(site: FullSite) -> Found:
    for table in json.loads(site.tool("tables --json")):
        yield Thing("table", (table["topic"], "iceberg.mode")), table["name"]


def links(site: FullSite) -> Found:
    for link in json.loads(site.tool("cluster-mirrors --list --json"))["mirrors"]:
        yield Thing("link", (link["name"],)), "present"


def snapshot(site: FullSite) -> Snapshot:
    readers = topics, acls, quotas, logins, groups, settings, features, schemas, tables, links
    return {thing: value for read in readers for thing, value in read(site)}


def differences(one: Snapshot, other: Snapshot) -> dict[Thing, str]:
    things = sorted(thing for thing in one | other if one.get(thing) != other.get(thing))
    return {thing: f"{one.get(thing, 'none')} and {other.get(thing, 'none')}" for thing in things}


def is_named(thing: Thing, plan: str) -> bool:
    """Only the findings count: the steps of a plan list topics whether they differ or not."""
    findings = [line for line in plan.splitlines() if line.startswith("difference: ")]
    whole_words = [rf"(?<![\w.-]){re.escape(name)}(?![\w-]|\.\w)" for name in thing.names]
    return any(all(re.search(word, finding) for word in whole_words) for finding in findings)
