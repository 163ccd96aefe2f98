"""Renamed mirrors, pseudonyms, links that the source opens, and tenants. test_manual.py runs their pages."""

import hmac
import json
import shlex
import uuid
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.serialization import SerializationContext
from cryptography.hazmat.primitives.ciphers.algorithms import AES
from cryptography.hazmat.primitives.cmac import CMAC

from support.dead_letters import write_letter
from support.masked_site import SECRET, MaskedSite, person
from support.node import stored_records, until, write_properties
from support.topic_kinds import Refused

MASTER = bytes(range(32))
PSEUDONYMS = {"pseudonym.tags": "PII", "pseudonym.key.tag": "PII", "masked.except": "value.ssn"}
SCHEMAS = "mirror.schemas.enable=true"
WITHHELD, DENIED = 9, 29


class Site(MaskedSite):
    def do(self, line: str, user: str = "admin") -> str:
        return self.run_as(user, *shlex.split(line))

    def give_secret(self, name: str, key: bytes = MASTER) -> None:
        others = [line for line in self.keys.read_text().splitlines() if not line.startswith(name)]
        self.keys.write_text("\n".join([*others, f"{name} {key.hex()}\n"]))

    def messages(self, user: str, topic: str, count: int) -> list[Any]:
        until(f"{topic} exists", lambda: topic in self.do("topics --list").split())
        with closing(Consumer(self.login(user) | {"group.id": "reader", "enable.auto.commit": False})) as consumer:
            consumer.assign([TopicPartition(topic, 0, 0)])
            found = consumer.consume(count, 60)
            assert [one.error() for one in found] == [None] * count
            return list(found)

    def set_link(self, verb: str, name: str, settings: dict[str, Any]) -> None:
        write_properties(file := self.directory / "link", settings)
        self.mirror(name, verb, "--mirror-config", str(file))

    def until_told(self, link: str, words: str) -> None:
        until(f"the link says '{words}'", lambda: words in self.mirror(link, "--describe"))


@pytest.fixture(scope="module")
def sites(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Site]]:
    folder = tmp_path_factory.mktemp("platforms")
    with Site(folder / "eu") as eu, Site(folder / "us") as us, Site(folder / "hub") as hub:
        for site in (eu, us, hub):
            site.grant()
            site.give_secret("pepper")
            site.give_secret("cards", MASTER[::-1])
        for site, names in (eu, "ab"), (us, "ba"):
            fields = [{"name": name, "type": "long"} for name in names]
            site.add_schema("Pair", {"type": "record", "name": "Pair", "fields": fields})
            order = {"type": "record", "name": "Order", "fields": [{"name": "pair", "type": "Pair"}]}
            body = {"schema": json.dumps(order), "references": [{"name": "Pair", "subject": "Pair", "version": 1}]}
            assert site.web_as("admin").ok("POST", "/subjects/orders-value/versions", body)["id"] == 2
            site.add_schema("orders-private-value", '"int"')
            site.do("topics --create --topic orders")
            site.put("orders", [b"\0\0\0\0\x02\x02\x04"])
        yield [eu, us, hub]


def pseudonym(value: bytes) -> bytes:
    """By the formula of docs/reference/mask-rules.md."""
    mac = CMAC(AES(hmac.digest(MASTER, b"pseudonym pii", "sha256")))
    mac.update(value)
    bits = int.from_bytes(mac.finalize()) & ~(0xF << 76 | 3 << 62) | 8 << 76 | 2 << 62
    return str(uuid.UUID(int=bits)).encode()


def test_one_deserializer_reads_regions_whose_ids_and_references_collide(sites: list[Site]) -> None:
    eu, us, hub = sites
    eu.do("consumer-groups --reset-offsets --group jobs --topic orders --to-latest --execute")
    hub.link("eu", eu, SCHEMAS, "mirror.topic.prefix=eu.", "mirror.topics.include=orders", "mirror.groups.include=.*")
    hub.link("us", us, SCHEMAS, "mirror.topic.prefix=us.")
    assert "started us.orders" in hub.mirror("us", "--start", "--topics", "orders")
    web = hub.web_as("bob")
    read: Any = AvroDeserializer(SchemaRegistryClient({"url": f"http://bob:bob@127.0.0.1:{web.port}"}))
    for topic, pair in ("eu.orders", {"a": 1, "b": 2}), ("us.orders", {"a": 2, "b": 1}):
        assert read(hub.messages("bob", topic, 1)[0].value(), SerializationContext(topic, "value")) == {"pair": pair}
    assert web.ok("GET", "/subjects?subjectPrefix=:.eu:") == [":.eu:Pair", ":.eu:eu.orders-value"]
    until("the group arrives", lambda: "jobs" in hub.do("consumer-groups --list"))
    assert "eu.orders" in hub.do("consumer-groups --describe --group jobs")
    eu.link("hub", hub, "mirror.topic.prefix=hub.")
    for site, line, why in [
        (hub, "--mirror eu --start --topics orders --as eu.again", "is mirrored into"),
        (hub, "--mirror eu --switch", "no client can move"),
        (hub, "--mirror eu --alter --delete-config mirror.topic.prefix", "cannot change"),
        (eu, "--mirror hub --start --topics eu.orders", "has its records from this cluster"),
    ]:
        with pytest.raises(Refused, match=why):
            site.do(f"cluster-mirrors {line}")
    hub.mirror("us", "--stop")
    hub.mirror("eu", "--stop", "--now")
    assert "fence" not in hub.mirror("eu", "--describe")
    eu.put("orders", [None])


def test_without_a_prefix_conflicts_of_names_and_ids_are_told(sites: list[Site]) -> None:
    eu, us, _ = sites
    pair = {"type": "record", "name": "Pair", "fields": [{"name": it, "type": "long"} for it in "ab"]}
    eu.add_schema("only-value", pair)
    eu.do("topics --create --topic only")
    us.link("plain", eu, SCHEMAS, "mirror.topics.include=orders")
    us.until_told("plain", "'orders' is this cluster's own topic")
    with pytest.raises(Refused, match="would be decoded wrongly"):
        us.mirror("plain", "--start", "--topics", "only")
    us.mirror("plain", "--delete")

    # A link that copies no schemas compares them too, and goes on doing so.
    us.link("bare", eu, "mirror.sync.interval.ms=100")
    with pytest.raises(Refused, match="would be decoded wrongly"):
        us.mirror("bare", "--start", "--topics", "only")
    eu.do("topics --create --topic late")
    us.mirror("bare", "--start", "--topics", "late")
    assert eu.add_schema("late-value", pair) == 1
    assert us.web_as("admin").call("GET", "/schemas/ids/1?subject=late-value").status == 404
    us.until_told("bare", "'late' would be decoded wrongly")
    eu.put("late", [b"x"])
    us.set_link("--alter", "bare", {"mirror.accept.schema.conflicts": "true"})
    assert us.messages("admin", "late", 1)


def test_a_mirror_is_not_open_to_a_user_whom_its_source_denies(sites: list[Site]) -> None:
    eu, _, hub = sites
    denial = "acls --add --deny-principal User:bob --operation Read --topic"
    for topic in "salaries", "bonuses":
        eu.do(f"topics --create --topic {topic}")
    eu.do(f"{denial} salaries")
    hub.link("pay", eu, "mirror.topic.prefix=pay.", "mirror.sync.interval.ms=100")
    with pytest.raises(Refused, match=r"lacks the ACL that denies pay\.salaries to User:bob"):
        hub.mirror("pay", "--start", "--topics", "salaries")
    hub.do(f"{denial} pay.salaries")
    hub.mirror("pay", "--start", "--topics", "salaries,bonuses")

    eu.do(f"{denial} bonuses")
    hub.until_told("pay", "denies pay.bonuses to User:bob")
    eu.put("bonuses", [b"x"])
    hub.set_link("--alter", "pay", {"mirror.accept.open.access": "true"})
    assert hub.messages("bob", "pay.bonuses", 1)


def test_a_mirror_stores_nothing_in_clear_after_its_source_gets_a_key(sites: list[Site]) -> None:
    eu, us, _ = sites
    eu.do("topics --create --topic cards")
    eu.put("cards", [b"before"])
    # No round of the sync comes between the key and the record.
    us.link("cards", eu, "mirror.sync.interval.ms=600000")
    us.mirror("cards", "--start", "--topics", "cards")
    assert us.messages("admin", "cards", 1)

    eu.do("configs --alter --topic cards --add-config encryption.key=cards")
    until("the source has the key", lambda: "encryption.key=cards" in eu.do("configs --describe --topic cards"))
    eu.put("cards", [b"card-4111"])
    us.until_told("cards", "would be stored in clear here")
    us.do("configs --alter --topic cards --add-config encryption.key=cards")
    assert us.messages("admin", "cards", 2)[1].value() == b"card-4111"
    assert b"card-4111" not in stored_records(us.directory)

    # The way back of a switch needs a key too.
    eu.do("topics --create --topic coins")
    us.mirror("cards", "--start", "--topics", "coins")
    us.do("configs --alter --topic coins --add-config encryption.key=cards")
    with pytest.raises(Refused, match="coins: they are encrypted only here"):
        us.mirror("cards", "--switch", "--topics", "coins")


def test_pseudonyms_need_the_right_secret_and_a_standby_hides_as_much(sites: list[Site]) -> None:
    eu, _, hub = sites
    record = person(eu.masked("people", settings=PSEUDONYMS), 1)
    eu.put("people", [record, None], keys="xx")
    assert eu.fetch_as("bob", "people")["error_code"] == WITHHELD
    alter = "configs --alter --topic people"
    for line in (
        f"{alter} --add-config pseudonym.secret=pepper",
        f"{alter} --add-config masked.except=[value.ssn,header.*]",
        f"{alter} --delete-config masked.except",
        f"{alter} --delete-config pseudonym.key.tag",
        "topics --create --topic guesses --config pseudonym.secret=pepper",
    ):
        with pytest.raises(Refused, match=r"needs Read on /tags/PII/people|only be set on a topic that exists"):
            eu.do(line, "bob")
    hub.link("standby", eu, SCHEMAS, "mirror.topic.prefix=copy.")
    hub.mirror("standby", "--start", "--topics", "people")
    for site, topic in (eu, "people"), (hub, "copy.people"):
        assert site.messages("ann", topic, 2)[0].value() == record
        site.do(f"configs --alter --topic {topic} --add-config pseudonym.secret=pepper", "ann")
        first, tombstone = site.messages("bob", topic, 2)
        assert first.key() == tombstone.key() == pseudonym(b"x") and tombstone.value() is None
        assert first.value()[5:].strip(b"\0") == b"\x48" + pseudonym(SECRET.encode())
        assert first.headers() == tombstone.headers() == [("vltava.masked", b"record")]

    # One dead letter is older than the pseudonyms, and the other has them already.
    eu.do("topics --create --topic dlq.people")
    [masked, _], producer = eu.messages("bob", "people", 2), eu.producer()
    write_letter(producer, "dlq.people", "people-0@0", record, b"x")
    write_letter(producer, "dlq.people", "people-0@0", masked.value(), masked.key(), pseudonyms="PII,/key")
    assert producer.flush(60) == 0
    for letter in eu.messages("bob", "dlq.people", 2):
        assert (letter.key(), letter.value()) == (masked.key(), masked.value())
        assert ("__dlq.errors.topic", b"people") in letter.headers()

    # The letters name their topic without the prefix of the mirror.
    hub.mirror("standby", "--start", "--topics", "dlq.people")
    assert [letter.value() for letter in hub.messages("bob", "copy.dlq.people", 2)] == [masked.value()] * 2

    hub.give_secret("pepper", bytes(32))
    until("another secret is not used", lambda: hub.fetch_as("bob", "copy.people")["error_code"] == WITHHELD)
    with pytest.raises(Refused, match="would get the real keys"):
        eu.do(f"{alter} --delete-config pseudonym.key.tag,masked.except", "ann")
    eu.do(f"{alter} --delete-config pseudonym.key.tag", "ann")
    until("an unlisted key is not served", lambda: eu.fetch_as("bob", "people")["error_code"] == DENIED)


def test_a_link_that_the_source_opens_serves_one_user_and_only_its_schemas(sites: list[Site]) -> None:
    eu, _, hub = sites
    eu.put("leaving", [person(eu.masked("leaving"), 1, "stays home")])
    eu.do("acls --add --deny-principal User:bob --operation All --topic _schemas --topic orders-private")
    offer = {
        "bootstrap.servers": hub.user_address,
        "mirror.offer.listener": "PLAINTEXT",
        "mirror.offer.user": "User:bob",
    }
    eu.set_link("--create", "in", offer | hub.properties("bob"))
    eu.until_told("in", "has no SASL")
    wanted = {"mirror.schemas.enable": "true", "mirror.schemas.include": ".*", "mirror.sync.interval.ms": 200}
    hub.set_link(
        "--create",
        "in",
        {"mirror.opened.by": "User:ann", "mirror.topic.prefix": "in."} | wanted | eu.properties("admin"),
    )
    eu.set_link("--alter", "in", {"mirror.offer.listener": "USERS"})
    eu.until_told("in", "no cluster mirror 'in' with mirror.opened.by=User:bob")
    eu.set_link("--alter", "in", hub.properties("ann"))
    until("the administrator is turned away", lambda: "logged in as another user" in eu.log(1))
    with pytest.raises(Refused, match="request to the source failed"):
        hub.mirror("in", "--start", "--topics", "leaving")
    hub.set_link("--alter", "in", eu.properties("bob"))
    until("the sync works", lambda: "schemas  " in (told := hub.mirror("in", "--describe")) and "FAILED" not in told)
    assert "started in.leaving" in hub.mirror("in", "--start", "--topics", "leav.*")
    assert hub.messages("admin", "in.leaving", 1)
    stored = stored_records(hub.directory)
    assert b":.in:Pair" in stored and b"stays home" not in stored and b"orders-private" not in stored
    eu.mirror("in", "--delete")
    hub.until_told("in", "has opened no connection")


def test_a_tenant_at_its_limit_reads_and_deletes_and_others_write(tmp_path: Path) -> None:
    with Site(tmp_path / "site", 2) as site:

        def writes(topic: str, value: bytes | None = b"x") -> bool:
            errors, producer = list[Any](), Producer({"bootstrap.servers": site.address, "retries": 0})
            producer.produce(topic, value, "key", on_delivery=lambda error, _: errors.append(error))
            producer.flush()
            return not any(errors)

        def status() -> str:
            """Is empty until the cluster has recovered from its restart."""
            with suppress(Refused):
                return site.do("cluster status")
            return ""

        site.do("acls --add --allow-principal User:admin --operation All --cluster --topic *")
        site.do("acls --add --allow-principal User:bob --operation All --topic a- --resource-pattern-type prefixed")
        limits = "quota.disk.a-=50000,quota.partitions.a-=3,quota.disk.b=50000"
        site.do(f"configs --alter --broker-defaults --add-config {limits}")
        for topic, more in {"a-keys": "1:2 --config cleanup.policy=compact", "a-big": "2", "b": "2"}.items():
            site.do(f"topics --create --topic {topic} --replica-assignment {more}")
            site.put(topic, [bytes(60_000 if topic == "a-big" else 1)])
        until("a follower's limit holds up its leader", lambda: not writes("a-keys") and not writes("a-big"))
        assert writes("a-keys", None) and writes("b") and site.messages("bob", "a-big", 1)
        site.stop()
        site.start()
        until("broker 2 leads again", lambda: writes("b"))
        assert not writes("a-big"), "a restart lifts the limit"
        seen = json.loads(site.do("tenants --json", "bob"))["brokers"]["2"]
        assert [(one["prefix"], one["partitions"], one["bytes"] > 50_000) for one in seen] == [("a-", 2, True)]
        until("the status warns", lambda: "has used up its disk space" in status())
        (file := tmp_path / "offsets").write_text(
            '{"version":1,"partitions":[{"topic":"a-big","partition":0,"offset":-1}]}'
        )
        site.do(f"delete-records --offset-json-file {file}", "bob")
        until("there is room again", lambda: writes("a-keys") and writes("a-big"))
        new = [{"name": name, "num_partitions": 1, "replication_factor": 1} for name in ("a-1", "a-2", "c")]
        answer = site.ask("CreateTopics", 5, {"topics": new, "timeout_ms": 30_000})
        assert [one["error_code"] for one in answer["topics"]] == [0, 44, 0]
        with pytest.raises(Refused, match="would exceed quota"):
            site.do("topics --alter --topic a-big --partitions 2")
