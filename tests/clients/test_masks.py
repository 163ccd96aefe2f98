"""Masked fields: a planted secret is in no byte that a reader without the right receives, on any path."""

import base64
import json
import re
import signal
import struct
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import AcknowledgeType, KafkaError, KafkaException, ShareConsumer

from support.access import Console
from support.dead_letters import write_letter
from support.masked_site import PERSON, SECRET, TAGGED, MaskedSite, person
from support.messages import Connection
from support.node import stored_records, until
from support.tiered_cluster import BEGIN, EARLIEST, EARLIEST_LOCAL, LATEST, TIERED, TOPIC
from support.topic_kinds import Refused, Site
from support.web import tool

CODECS = ("none", "gzip", "snappy", "lz4", "zstd")
DENIED, REPLICA_NOT_AVAILABLE, UNSUPPORTED_VERSION = KafkaError.TOPIC_AUTHORIZATION_FAILED, 9, 35
COMPACTED = {"cleanup.policy": "compact", "segment.ms": 1500, "min.cleanable.dirty.ratio": 0}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MaskedSite]:
    """Two brokers. The first is the controller, and alone has the schemas topic."""
    with MaskedSite(tmp_path_factory.mktemp("masks") / "site", 2) as started:
        started.grant()
        started.run(
            "topics", "--create", "--topic=_schemas", "--replica-assignment=1", "--config=cleanup.policy=compact"
        )
        yield started
        assert not [node for node in started.servers if "panicked" in started.log(node)]


def people(schema_id: int, count: int, ssn: str = SECRET) -> list[bytes]:
    return [person(schema_id, number, ssn) for number in range(count)]


def read_as(site: MaskedSite, user: str, name: str) -> list[bytes]:
    """The values that librdkafka gets, in a fetch session."""
    return site.topic(name).read(EARLIEST, **site.login(user))


def test_all_codecs_and_transactions_keep_everything_but_the_secret(site: MaskedSite) -> None:
    schema_id = site.masked("codecs", "1:2")
    for codec in CODECS:
        batched = {"linger_ms": 1000, "batch_num_messages": 20, "compression_type": codec}
        producer = site.producer(transactional_id=codec, **batched)
        producer.init_transactions(60)
        producer.list_topics("codecs")
        for end in (producer.abort_transaction, producer.commit_transaction):
            producer.begin_transaction()
            site.put("codecs", people(schema_id, 20), producer)
            end(60)
    site.topic("codecs").until_offset(LATEST, count := 42 * len(CODECS))
    masked = site.check_masked("codecs", count)
    assert set(re.findall(r"compresscodec: (\w+)", masked)) == set(CODECS)
    assert masked.count("headerKeys: [trace,vltava.masked]") == 40 * len(CODECS)
    site.check_masked("codecs", count, version=4)
    site.check_masked("codecs", count, broker=2)
    site.check_masked("codecs", count, replica_id=-2)
    assert read_as(site, "bob", "codecs") == people(schema_id, 20, "") * len(CODECS)
    assert read_as(site, "ann", "codecs") == people(schema_id, 20) * len(CODECS)
    as_follower = site.fetch_as("bob", "codecs", replica_id=2)
    assert (as_follower["error_code"], as_follower["records"]) == (DENIED, b"")


def test_compaction_keeps_its_gaps_and_tombstones(site: MaskedSite) -> None:
    schema_id = site.masked("compacted", settings=COMPACTED)
    producer = site.producer(linger_ms=1000, batch_num_messages=4, compression_type="lz4")
    producer.list_topics("compacted")
    site.put("compacted", [*people(schema_id, 7), None, *people(schema_id, 4)], producer, "abacdcefghij")
    until("the cleaner has run", lambda: len(site.topic("compacted").read()) == 10)
    site.check_masked("compacted", 12)
    assert read_as(site, "bob", "compacted").count(None) == 1  # type: ignore[arg-type]


@pytest.mark.parametrize("settings", [TIERED, {"diskless.enable": "true"}, {"encryption.key": "encrypted"}], ids=min)
def test_records_are_masked_wherever_they_are_stored(site: MaskedSite, settings: dict[str, Any]) -> None:
    name = min(settings)
    site.put(name, people(site.masked(name, settings=settings), 6))
    if settings is TIERED:
        site.topic(name).until_offset(EARLIEST_LOCAL, 4)
    site.check_masked(name, 6)


def test_old_versions_are_masked_and_unknown_values_emptied(site: MaskedSite) -> None:
    old = site.add_schema("versions-value", PERSON)
    foreign = site.add_schema("other-value", PERSON | {"name": "Other"})
    new = site.masked("versions")
    site.web_as("bob").ok("DELETE", "/subjects/versions-value/versions/2")
    unknown = [SECRET.encode(), person(9999, 0), person(foreign, 0), person(new, 0)[:-1], b"\0" + SECRET.encode()]
    site.put("versions", [person(old, 0), person(new, 0), *unknown])
    site.check_masked("versions", 7)
    assert read_as(site, "bob", "versions") == [person(old, 0, ""), person(new, 0, ""), *[b""] * len(unknown)]


def test_protobuf_and_json_lose_the_field(site: MaskedSite) -> None:
    proto = 'syntax = "proto3"; import "confluent/meta.proto"; message P { string name = 1; '
    proto += 'string ssn = 2 [(confluent.field_meta) = { tags: ["PII"] }]; }'
    properties = {"name": {"type": "string"}, "ssn": {"type": "string", "confluent:tags": ["PII"]}}
    for kind, schema, clear, masked in [
        ("PROTOBUF", proto, b"\0\x0a\x01n\x12" + bytes([len(SECRET)]) + SECRET.encode(), b"\0\x0a\x01n"),
        (
            "JSON",
            {"type": "object", "properties": properties},
            b'{"name":"n","ssn":"%b"}' % SECRET.encode(),
            b'{"name":"n"}',
        ),
    ]:
        site.run("topics", "--create", "--topic", kind, "--config", "masked.tags=PII")
        prefix = struct.pack(">bi", 0, site.add_schema(f"{kind}-value", schema, kind))
        site.put(kind, [prefix + clear])
        assert read_as(site, "bob", kind) == [prefix + masked]


def test_a_tagged_key_refuses_the_reader(site: MaskedSite) -> None:
    site.masked("keys")
    producer = site.producer()
    producer.produce("keys", None, person(site.add_schema("keys-key", TAGGED), 0))
    assert producer.flush(60) == 0
    refused = site.fetch_as("bob", "keys")
    assert (refused["error_code"], refused["records"]) == (DENIED, b"")
    assert SECRET.encode() in site.batches_as("ann", "keys", 1)


def test_a_schema_from_a_moment_ago_is_known_on_another_broker(site: MaskedSite) -> None:
    site.masked("fresh", "2")
    producer = site.producer()
    for number in range(10):
        schema_id = site.add_schema("fresh-value", TAGGED | {"doc": str(number)})
        site.put("fresh", [person(schema_id, number)], producer)
        assert person(schema_id, number, "") in site.batches_as("bob", "fresh", number + 1, broker=2)


def test_share_groups_and_their_dead_letters_are_masked(site: MaskedSite) -> None:
    site.put("jobs", people(schema_id := site.masked("jobs"), 5))
    for user, ssn, more in (("bob", "", ""), ("bob", "", ",share.key.order=true"), ("ann", SECRET, "")):
        group, found = f"{user}{len(more)}", list[bytes]()
        letters = f"errors.deadletterqueue.topic.name=dlq.{group},errors.deadletterqueue.copy.record.enable=true"
        site.run(
            "configs", "--alter", "--group", group, "--add-config", f"share.auto.offset.reset=earliest,{letters}{more}"
        )
        with ShareConsumer(site.login(user) | {"group.id": group, "share.acknowledgement.mode": "explicit"}) as member:
            member.subscribe(["jobs"])

            def has_rejected_all(found: list[bytes] = found, member: ShareConsumer = member) -> bool:
                for message in member.poll(0.1):
                    found.append(message.value())
                    member.acknowledge(message, AcknowledgeType.REJECT)
                member.commit_sync(30.0)
                return len(found) >= 5

            until("all records are rejected", has_rejected_all)
        assert sorted(found) == people(schema_id, 5, ssn)
        queue = site.topic(f"dlq.{group}")
        until("the dead letters arrive", lambda queue=queue: queue.state() and queue.offset(LATEST) >= 5)  # type: ignore[misc]
        assert sorted(queue.read()) == people(schema_id, 5, "")
        assert site.batches_as("ann", queue.name, 5).count(b"vltava.masked") == 5


def test_a_mask_covers_older_dead_letters_and_outlives_their_topic(site: MaskedSite) -> None:
    for name in ("early", "dlq.early"):
        site.run("topics", "--create", "--topic", name, "--replica-assignment", "1")
        site.topic(name).until_led_by(1)
    schema_id, producer = site.add_schema("early-value", TAGGED), site.producer()
    write_letter(producer, "dlq.early", "early-0@0", person(schema_id, 0))
    write_letter(producer, "dlq.early", "open-0@0", "from another topic")
    assert producer.flush(60) == 0
    assert SECRET.encode() in site.batches_as("bob", "dlq.early", 2)

    for change in ("configs --alter --topic early --add-config masked.tags=PII", "topics --delete --topic early"):
        site.run(*change.split())
        until("the letter is masked", lambda: person(schema_id, 0, "") in site.batches_as("bob", "dlq.early", 2))
        assert b"from another topic" in site.batches_as("bob", "dlq.early", 2)
        assert SECRET.encode() in site.batches_as("ann", "dlq.early", 2)


def test_the_cluster_keeps_an_acl_while_a_topic_is_masked(site: MaskedSite) -> None:
    site.masked("closed")
    with pytest.raises(Refused, match="Keep an ACL on the cluster"):
        site.run("acls", "--remove", "--force", "--cluster")


def test_rest_and_the_console_show_and_find_only_with_the_right(site: MaskedSite) -> None:
    site.put("pages", people(schema_id := site.masked("pages"), 1))
    for user, ssn in (("bob", ""), ("ann", SECRET)):
        web = site.web_as(user)
        made = {"name": "one", "format": "avro", "auto.offset.reset": "earliest"}
        instance = web.ok("POST", f"/consumers/rest-{user}", made)["base_uri"]
        web.ok("POST", f"{instance}/subscription", {"topics": ["pages"]})
        for _ in range(60):
            if found := web.call("GET", f"{instance}/records", Accept="application/vnd.kafka.avro.v2+json").body:
                break
        assert found[0]["value"] == {"name": "person 0", "ssn": ssn}
        console = Console(site.console.port).log_in(user=user, password=user)
        for search in ({}, {"texts": [SECRET]}, {"fields": [{"name": "ssn", "value": SECRET}]}):
            records = console.ask("messages", topic="pages", **{"from": "oldest"}, conditions=search).body["records"]
            assert len(records) == int(bool(ssn) or not search)
            assert all(base64.b64decode(one["value"]["data"]) == person(schema_id, 0, ssn) for one in records)
            assert ssn or SECRET not in json.dumps(records)
        copy = console.ask("message-send-again", topic="pages", partition=0, offset=0, timestamp=BEGIN)
        assert copy.status == 200 if ssn else "is masked" in copy.body["message"], copy


def test_a_replay_leaves_masks_and_encryption_behind_only_with_consent(site: MaskedSite) -> None:
    schema_id = site.masked("replayed", settings={"encryption.key": "encrypted"})
    site.put("replayed", people(schema_id, 2))
    site.run("topics", "--create", "--topic=bare", "--replica-assignment=1")
    site.topic("bare").until_led_by(1)

    def replay(user: str, *options: str) -> str:
        login = (f"--bootstrap-server={site.user_address}", f"--command-config={site.file_of(user)}")
        done = tool("replay", *login, "--topic=replayed", "--to=bare", "--execute", *options)
        return f"{done.returncode} {done.stdout}{done.stderr}"

    assert re.match("1 .*is encrypted, and bare is not", replay("ann", "--allow-unmasked"))
    assert re.match("1 .*has masked fields", replay("ann", "--allow-unencrypted"))
    consent = ("--allow-unencrypted", "--allow-unmasked")
    assert re.match("1 Copied 0 records.*\n.*masked for you: 2 records", replay("bob", *consent))
    assert re.match("0 Copied 0 records.*\n.*which a search cannot see", replay("bob", *consent, f"--find={SECRET}"))

    # The console's steps check again, since their plan comes from the browser.
    console = Console(site.console.port).log_in(user="ann", password="ann")
    order = {"source": "replayed", "destination": "bare", "mode": "send", "allowUnmasked": True}
    plan = console.ask("replay-plan", **order, allowUnencrypted=True).body["plan"]
    assert "is encrypted" in console.ask("replay-steps", order=order, plan=plan).body["message"]

    assert replay("ann", *consent, f"--find={SECRET}").startswith("0 Copied 2 records")
    assert read_as(site, "bob", "bare") == people(schema_id, 2)


def test_the_command_and_the_console_list_the_masked_fields(site: MaskedSite, tmp_path: Path) -> None:
    site.add_schema("listed-value", PERSON)
    site.masked("listed", settings={"masked.tags": "PII,PCI"})
    (login := tmp_path / "login").write_text("basic.auth.credentials.source=USER_INFO\nbasic.auth.user.info=bob:bob")
    listed = tool("schemas", "masks", "listed", "-r", f"http://127.0.0.1:{site.web.port}", "-c", login)
    assert re.findall(r"listed-value\s+(\d)\s+\d+\s+PII\s+Person.ssn", listed.stdout) == ["1", "2"], listed
    assert listed.returncode == 1 and "The tag PCI masks nothing." in listed.stdout
    page = Console(site.console.port).log_in(user="bob", password="bob").ask("masks", topic="listed").body
    assert [one["fields"] for one in page["versions"]] == [["Person.ssn"], ["Person.ssn"], [], []]


def test_only_an_acl_of_tags_gives_the_right(site: MaskedSite) -> None:
    records = people(site.masked("rights", settings={"masked.tags": "PII,PCI"}), 1)
    site.put("rights", records)

    def sees() -> bool:
        return SECRET.encode() in site.batches_as("bob", "rights", 1)

    def change(action: str, *resource: str) -> None:
        site.run("acls", action, "--force", "--allow-principal=User:bob", "--operation=Read", *resource)

    change("--add", "--topic=/tag", "--resource-pattern-type=prefixed")
    change("--add", "--topic=/tags/PCI/rights")
    assert not sees()
    with pytest.raises(Refused, match="begins with /tags/ shows"):
        site.run("why", "acl", "User:bob", "Read", "tag:PII/rights")
    change("--add", "--topic=/tags/PII/rights")
    until("the right counts", sees)
    with closing(site.connect_as("bob")) as waiting:
        partitions = [{"partition": 0, "fetch_offset": 1, "partition_max_bytes": 1 << 20}]
        topics = [{"topic": "rights", "partitions": partitions}]
        waiting.send("Fetch", 12, {"min_bytes": 1, "max_wait_ms": 600_000, "topics": topics})
        change("--remove", "--topic=/tags/PII/rights")
        until("the right is gone", lambda: not sees())
        site.put("rights", records)
        received = waiting.receive("Fetch", 12)["responses"][0]["partitions"][0]["records"]
        assert received and SECRET.encode() not in received


@pytest.mark.parametrize("broker", [1, 2], ids=["local", "forwarded"])
def test_only_a_user_with_the_right_lifts_a_mask(site: MaskedSite, broker: int) -> None:
    site.masked(name := f"lifted{broker}")

    def alter(user: str, api: str, *configs: dict[str, Any]) -> int:
        asked = {"resources": [{"resource_type": TOPIC, "resource_name": name, "configs": list(configs)}]}
        return int(site.ask_as(user, api, 1, asked, broker)["responses"][0]["error_code"])

    def tags(operation: int, value: str | None) -> dict[str, Any]:
        return {"name": "masked.tags", "config_operation": operation, "value": value}

    strategy = {"name": "confluent.value.subject.name.strategy", "value": "RecordNameStrategy"}
    for change in (tags(0, "PCI"), tags(0, ""), tags(1, None), tags(3, "PII"), strategy):
        assert alter("bob", "IncrementalAlterConfigs", change) == DENIED
    assert alter("bob", "AlterConfigs", {"name": "masked.tags", "value": "PCI"}) == DENIED
    for api in "IncrementalAlterConfigs", "AlterConfigs":
        misspelt = tags(0, "PPI") if api.startswith("Incremental") else {"name": "masked.tags", "value": "PPI"}
        assert alter("ann", api, misspelt) == KafkaError.INVALID_CONFIG
    assert alter("bob", "AlterConfigs", {"name": "retention.ms", "value": "-1"}) == 0
    assert alter("bob", "IncrementalAlterConfigs", tags(2, "PCI")) == 0
    assert alter("bob", "IncrementalAlterConfigs", tags(2, "a/b")) == KafkaError.INVALID_CONFIG

    def described() -> str:
        return site.run("configs", "--describe", "--topic", name)

    until("both tags are there", lambda: "masked.tags=PII,PCI" in described())
    assert alter("ann", "IncrementalAlterConfigs", tags(1, None)) == 0
    until("the tags are gone", lambda: "masked.tags" not in described())


def test_a_topic_that_is_made_anew_inherits_the_mask_and_no_approval(site: MaskedSite) -> None:
    def make_anew() -> None:
        site.run("topics", "--delete", "--topic", "anew")
        site.run("topics", "--create", "--topic", "anew", "--replica-assignment", "1")
        site.topic("anew").until_led_by(1)

    schema_id = site.masked("anew", settings={"masked.except": "value.name"})
    make_anew()
    producer = site.producer()
    producer.produce("anew", person(schema_id, 0))
    assert producer.flush(60) == 0
    served = site.batches_as("bob", "anew", 1)
    assert SECRET.encode() not in served and b"person" not in served

    site.run("configs", "--alter", "--topic", "anew", "--delete-config", "masked.tags,masked.except")
    make_anew()
    site.put("anew", people(schema_id, 1))
    assert SECRET.encode() in site.batches_as("bob", "anew", 1)

    hidden_keys = "masked.tags=PII,pseudonym.tags=PII,pseudonym.key.tag=PII"
    site.run("configs", "--alter", "--topic", "anew", "--add-config", hidden_keys)
    make_anew()
    site.put("anew", people(schema_id, 1))
    until("the real key is refused", lambda: site.fetch_as("bob", "anew")["error_code"] == 29)


def test_tags_cannot_be_taken_from_the_registry_without_the_right(site: MaskedSite) -> None:
    site.masked("guarded")
    site.add_schema("unguarded-value", TAGGED)
    bob, ann = site.web_as("bob"), site.web_as("ann", 2)
    assert bob.code("PUT", "/config/guarded-value", {"alias": "other-value"}) == 40301
    for subject in ("guarded-value", "unguarded-value"):
        bob.ok("DELETE", f"/subjects/{subject}")
    bob.ok("DELETE", "/subjects/unguarded-value?permanent=true")
    assert bob.code("DELETE", "/subjects/guarded-value?permanent=true") == 40301
    assert bob.code("PUT", "/mode/guarded-value", {"mode": "IMPORT"}) == 40301
    ann.ok("DELETE", "/subjects/guarded-value?permanent=true")
    # Their permission for all topics does not let them change this one, over HTTP either.
    forged = {"key": {"type": "JSON", "data": {"keytype": "NOOP", "magic": 0}}}
    cluster_id = ann.ok("GET", "/v3/clusters")["data"][0]["cluster_id"]
    assert ann.code("POST", f"/v3/clusters/{cluster_id}/topics/_schemas/records", forged) == 40301
    both = "--allow-principal=User:ann", "--allow-principal=User:bob"
    site.run("acls", "--add", *both, "--operation=All", "--topic=_schemas")
    until("the leader has the ACLs", lambda: site.run("acls", "--list", "--topic=_schemas").count("principal=") == 2)
    for user, expected in (("bob", DENIED), ("ann", None)):
        errors: list[KafkaError | None] = []
        producer = site.producer(**site.login(user))
        try:
            producer.produce(
                "_schemas", None, '{"keytype":"NOOP","magic":0}', on_delivery=lambda it, _, to=errors: to.append(it)
            )
        except KafkaException as known:
            errors.append(known.args[0])
        assert producer.flush(60) == 0 and [error and error.code() for error in errors] == [expected]
    cut = {"topics": [{"name": "_schemas", "partitions": [{"partition_index": 0, "offset": 1}]}], "timeout_ms": 1000}
    assert site.ask_as("bob", "DeleteRecords", 1, cut, 1)["topics"][0]["partitions"][0]["error_code"] == DENIED
    with pytest.raises(Refused, match="Topics with masked.tags depend on it"):
        site.run("topics", "--delete", "--topic", "_schemas")


def test_nodes_that_mask_nothing_stay_out(site: MaskedSite, tmp_path: Path) -> None:
    site.masked("kept")
    port = int(str(site.servers[1].settings["controller.quorum.voters"]).rsplit(":", 1)[1])
    finalized = site.ask("ApiVersions", 3, {"client_software_name": "a", "client_software_version": "1"})
    names = [one["name"] for one in finalized["finalized_features"]]
    features = [{"name": name, "min_supported_version": 0, "max_supported_version": 999} for name in names]
    cluster_id = site.ask("Metadata", 9, {"topics": []})["cluster_id"]
    asked = {"broker_id": 9, "cluster_id": cluster_id, "features": features, "log_dirs": [b"\x7f" * 16]}
    with closing(Connection(port)) as controller:
        assert controller.ask("BrokerRegistration", 3, asked)["error_code"] == UNSUPPORTED_VERSION
    assert "so it masks no fields" in site.log(1)
    with (
        Site(tmp_path / "open", authorizer_class_name="") as open_site,
        pytest.raises(Refused, match="needs an authorizer"),
    ):
        open_site.run("topics", "--create", "--topic", "t", "--config", "masked.tags=PII")


def test_a_backup_saves_masked_records_only_if_asked(site: MaskedSite, tmp_path: Path) -> None:
    site.put("saved", [*people(site.masked("saved"), 3), None])
    backup = ("backup", "--to", str(tmp_path), "--topics", "saved")

    def has_secret() -> bool:
        return any(SECRET.encode() in file.read_bytes() for file in tmp_path.rglob("*.log"))

    with pytest.raises(Refused, match="or add --allow-masked"):
        site.run_as("bob", *backup)
    site.run_as("bob", *backup, "--allow-masked")
    assert list(tmp_path.rglob("*.log")) and not has_secret()
    site.run_as("ann", *backup)
    assert has_secret()
    # A header that a producer has set hides nothing from a user with the right.
    producer = site.producer()
    producer.produce("saved", None, "marked", 0, headers={"vltava.masked": "fields"})
    assert producer.flush(60) == 0
    site.run_as("ann", *backup)


def test_a_mirror_gets_only_what_its_user_may_see_and_never_replaces_the_originals(
    site: MaskedSite, tmp_path: Path
) -> None:
    schema_id = site.masked("leaves", settings=COMPACTED)
    for name in ("stays", "whole"):
        site.masked(name)
    for name in ("leaves", "stays", "whole"):
        site.put(
            name, people(schema_id, 20), site.producer(linger_ms=1000, batch_num_messages=10, compression_type="zstd")
        )
    with MaskedSite(tmp_path / "far") as far:
        far.grant()
        far.run("acls", "--remove", "--force", "--topic=/tags/", "--resource-pattern-type=prefixed")
        for user in ("bob", "ann"):
            login = [f"{key}={value}" for key, value in site.properties(user).items()]
            far.link(user, site, f"bootstrap.servers={site.user_address}", "mirror.acls.include=.*", *login)
        with pytest.raises(Refused, match="have not all arrived"):
            far.mirror("bob", "--start", "--topics", "stays")
        (more := tmp_path / "more").write_text("mirror.schemas.enable=true")
        far.mirror("bob", "--alter", "--mirror-config", str(more))

        def starts(link: str, topics: str) -> bool:
            try:
                return bool(far.mirror(link, "--start", "--topics", topics))
            except Refused:
                return False

        def is_refused_for_blanks() -> bool:
            with pytest.raises(Refused) as refusal:
                far.mirror("bob", "--start", "--topics", "stays")
            return "a failover would lose them" in str(refusal.value)

        until("the schemas have arrived", is_refused_for_blanks)
        more.write_text("mirror.accept.masked.records=true")
        far.mirror("bob", "--alter", "--mirror-config", str(more))
        for name in ("leaves", "stays"):
            until("the schemas have arrived", lambda name=name: starts("bob", name))  # type: ignore[misc]
            far.topic(name).until_offset(LATEST, 20)
            assert far.topic(name).read() == people(schema_id, 20, "")
            assert SECRET not in far.dumped(stored_records(far.servers[1].data / f"{name}-0"))
        assert not [file for file in far.servers[1].data.rglob("*.log") if SECRET.encode() in file.read_bytes()]
        far.mirror("bob", "--alter", "--delete-config", "mirror.accept.masked.records")
        until("the consent is gone", lambda: 'records":"true' not in far.mirror("bob", "--describe", "--json"))
        assert "have arrived without their masked fields" in checked(far, site)
        until("the schemas have arrived", lambda: starts("ann", "whole"))
        far.topic("whole").until_offset(LATEST, 20)
        assert far.topic("whole").read() == people(schema_id, 20)
        # Here ann has no right: the ACLs of tags are not copied.
        assert read_as(far, "ann", "whole") == people(schema_id, 20, "")
        with pytest.raises(Refused, match="a switch would lose fields"):
            far.mirror("bob", "--stop", "--topics", "leaves,stays")
        more.write_text("mirror.accept.masked.records=true")
        far.mirror("bob", "--alter", "--mirror-config", str(more))
        assert "in stays-0 from offset 0 on" in far.mirror("bob", "--stop", "--no-fence", "--topics", "leaves,stays")
        assert "masked" not in far.mirror("ann", "--stop", "--no-fence")
        far.put("stays", [person(schema_id, 20)])
        site.put("leaves", people(schema_id, 4), keys="wxyz")
        site.link("far", far)
        site.mirror("far", "--start", "--topics", "stays")
        until("the new record is back", lambda: site.topic("stays").read() == people(schema_id, 21))
        site.topic("leaves").move([1, 2])
        site.mirror("far", "--start", "--truncate", "--topics", "leaves")
        until("the cut is refused", lambda: "may lack masked fields" in site.mirror("far", "--describe"))
        site.mirror("far", "--stop", "--now", "--no-fence")
        assert site.topic("leaves").read()[:20] == people(schema_id, 20)


def checked(far: MaskedSite, site: MaskedSite) -> str:
    """The findings of `link check`."""
    try:
        return far.run("link", "check", "--mirror", "bob", "--source-config", str(site.file_of("admin")))
    except Refused as obstacles:
        return str(obstacles)


def test_a_broker_that_cannot_reach_the_schemas_sends_no_records(site: MaskedSite) -> None:
    site.put("behind", people(site.masked("behind", "2"), 1))
    site.check_masked("behind", 1, broker=2)
    site.servers[1].process.send_signal(signal.SIGSTOP)
    try:
        until("the records are withheld", lambda: not site.fetch_as("bob", "behind", broker=2)["records"])
        assert site.fetch_as("bob", "behind", broker=2)["error_code"] == REPLICA_NOT_AVAILABLE
        assert SECRET.encode() in site.fetch_as("ann", "behind", broker=2)["records"]
    finally:
        site.servers[1].process.send_signal(signal.SIGCONT)
    site.check_masked("behind", 1, broker=2)
