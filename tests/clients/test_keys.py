"""The heaviest keys, in the tool and in the console, the sizes of partitions, and the order of clients."""

import base64
import json
from collections.abc import Iterator
from typing import Any

import pytest
from confluent_kafka import Producer

from support.access import Console
from support.masked_site import MaskedSite, person
from support.node import until, write_properties
from support.web import tool

LONG = "x" * 20_000


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MaskedSite]:
    with MaskedSite(tmp_path_factory.mktemp("keys") / "site") as site:
        site.grant()
        yield site


def producer_for(site: MaskedSite, topic: str, partitions: int = 1, **more: str) -> Producer:
    site.run("topics", "--create", "--topic", topic, "--partitions", str(partitions))
    return Producer(site.login("admin") | {key.replace("_", "."): value for key, value in more.items()})


def console_of(site: MaskedSite, user: str) -> Console:
    return Console(site.console.port).log_in(user=user, password=user)


def counted(site: MaskedSite, *words: str, user: str = "ann") -> Any:
    return json.loads(site.run_as(user, "keys", *words, "--json"))


def in_console(site: MaskedSite, user: str = "ann", **question: Any) -> Any:
    console = console_of(site, user)
    report = console.ok("POST", "/api/keys", {"top": 10} | question)
    while "id" in report:
        report = console.ok("POST", "/api/keys-step", {"id": report["id"]})
    return report


def figures(report: Any) -> Any:
    """The report without the keys themselves, which the tool and the console write in different ways."""
    lists = {name: [row | {"key": 0, "decoded": 0} for row in report[name]] for name in ("byRecords", "byBytes")}
    return report | lists | {"lacks": []}


def test_keys_of_all_kinds_are_ranked_alike_by_the_tool_and_the_console(site: MaskedSite) -> None:
    producer = producer_for(site, "mixed", 2, compression_type="zstd")
    records: list[tuple[Any, Any]] = [("often", "v")] * 6 + [(b"\xff\0", "v")] * 5 + [("", "v")] * 4
    records += [(LONG + "a", "v")] * 3 + [(LONG + "b", "v"), ("large", "v" * 100_000), ("large", None)]
    for key, value in records + [(None, "v")] * 9:
        producer.produce("mixed", value, key, 1)
    producer.produce("mixed", "v", "line\nbreak", 0)
    assert producer.flush(60) == 0

    report = counted(site, "mixed")
    by_records = [(row["key"], row["records"]) for row in report["byRecords"][:5]]
    assert by_records == [("often", 6), ({"base64": "/wA="}, 5), ("", 4), (LONG[: 16 << 10], 3), ("large", 2)]
    assert [(row["keySize"], row["offset"]) for row in report["byBytes"][:3]] == [(5, 20), (20_001, 17), (20_001, 18)]
    assert 100_000 < report["byBytes"][0]["bytes"] < 100_100, "bytes are counted before compression"
    assert [report[name] for name in ("accuracy", "keys", "tombstones")] == ["exact", 7, 1]
    assert (report["withoutKey"]["records"], report["total"]["records"]) == (9, 31)
    assert figures(in_console(site, topic="mixed")) == figures(report)

    text = site.run_as("ann", "keys", "mixed")
    assert text.startswith("Exact. Everything was read: 31 records with 7 keys.\nPartition 1 is the largest")
    assert all(part in text for part in ("0xff00", "(empty)", "x… (20001 bytes)", "Without a key: 9 records"))
    assert "line\nbreak" not in text

    assert counted(site, "mixed", "--partition", "0")["headline"] == "Exact. Everything was read: 1 record with 1 key."
    sample = counted(site, "mixed", "--last", "11", "--top", "1")
    assert (sample["accuracy"], [row["key"] for row in sample["byRecords"]]) == ("sample", ["large"])
    assert sample["headline"].startswith("A sample. Only 12 of 31 offsets were read")
    assert "largest" not in site.run_as("ann", "keys", "mixed", "--last", "11")

    sizes = console_of(site, "ann").ok("POST", "/api/partition-sizes", {"topic": "mixed"})["sizes"]
    assert 0 < sizes["0"] < sizes["1"]


def test_aborted_records_count_for_no_key_and_an_open_transaction_makes_a_sample(site: MaskedSite) -> None:
    producer = producer_for(site, "payments", transactional_id="payments")
    producer.init_transactions(60)
    for key, count, end in ("kept", 2, producer.commit_transaction), ("aborted", 5, producer.abort_transaction):
        producer.begin_transaction()
        for _ in range(count):
            producer.produce("payments", "v", key)
        assert producer.flush(60) == 0
        end(60)
    producer.begin_transaction()
    producer.produce("payments", "v", "open")
    assert producer.flush(60) == 0

    report = counted(site, "payments")
    assert [(row["key"], row["records"]) for row in report["byRecords"]] == [("kept", 2)]
    assert (report["accuracy"], report["aborted"]["records"], report["offsets"]["undecided"]) == ("sample", 5, 1)
    producer.commit_transaction(60)
    until("the count is exact", lambda: counted(site, "payments")["accuracy"] == "exact")


def test_keys_with_a_schema_are_decoded(site: MaskedSite) -> None:
    producer = producer_for(site, "named")
    prefix = b"\0" + site.add_schema("named-key", '"string"').to_bytes(4)
    for key in prefix + b"\x08anna", prefix + b"\x08anna", b"\0\x7f\0\0\0":
        producer.produce("named", "v", key)
    assert producer.flush(60) == 0

    registry = {"schema.registry.url": site.webs[1].url, "basic.auth.credentials.source": "USER_INFO"}
    file = site.directory / "with-registry"
    write_properties(file, site.properties("admin") | registry | {"basic.auth.user.info": "admin:admin"})
    done = tool("keys", "named", "-b", site.user_address, "-c", file)
    assert '"anna"' in done.stdout and "0x007f000000" in done.stdout and done.returncode == 0, done
    key = in_console(site, "admin", topic="named")["byRecords"][0]["key"]
    assert base64.b64decode(key["schema"]["data"]) == b'"anna"'


def test_masks_and_acls_apply(site: MaskedSite) -> None:
    site.put("people", [person(site.masked("people"), 1)] * 3)
    clear, masked = counted(site, "people"), counted(site, "people", user="bob")
    assert (clear["accuracy"], masked["accuracy"], masked["masked"]) == ("exact", "estimate", 3)

    site.run("acls", "--add", "--deny-principal", "User:bob", "--operation", "Read", "--topic", "people")
    bob = console_of(site, "bob")
    until("bob is refused", lambda: bob.ask("keys", topic="people", top=10).status == 403)
    assert "Read on the topic" in bob.ask("keys", topic="people", top=10).body["message"]
    done = tool("keys", "people", "-b", site.user_address, "-c", site.file_of("bob"))
    assert (done.returncode, done.stdout) == (1, "") and "people-0 cannot be read" in done.stderr


def test_a_long_count_in_the_console_goes_in_steps_and_belongs_to_its_user(site: MaskedSite) -> None:
    producer = producer_for(site, "slow")
    for number in range(40):
        producer.produce("slow", "v" * 50_000, str(number % 3))
    assert producer.flush(60) == 0
    # Only the quota makes sure that one call is too short.
    site.run("configs", "--alter", "--user", "bob", "--add-config", "consumer_byte_rate=100000")
    bob = console_of(site, "bob")
    report: dict[str, Any] = {}

    def is_unfinished() -> bool:
        nonlocal report
        report = bob.ok("POST", "/api/keys", {"topic": "slow", "top": 10})
        return "id" in report

    until("a count is unfinished", is_unfinished)
    site.run("configs", "--alter", "--user", "bob", "--delete-config", "consumer_byte_rate")
    assert report["accuracy"] == "sample"
    assert console_of(site, "ann").ask("keys-step", id=report["id"]).status == 404
    begun = report["id"]
    while "id" in report:
        report = bob.ok("POST", "/api/keys-step", {"id": begun})
    assert (report["accuracy"], [row["records"] for row in report["byRecords"]]) == ("exact", [14, 13, 13])
    assert bob.ask("keys-step", id=begun).status == 404


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        ("", 2, "name one TOPIC"),
        ("empty --top 101", 2, "at most 100"),
        ("empty --last 0", 2, "above 0"),
        ("empty --partition x", 2, "not a partition's number"),
        ("empty --partition 1", 1, "it has 1 partition"),
        ("emptx", 1, "Did you mean empty?"),
        ("empty", 0, "Exact. Everything was read: 0 records with 0 keys."),
    ],
)
def test_odd_questions_get_clear_answers(site: MaskedSite, words: str, code: int, said: str) -> None:
    site.run("topics", "--create", "--if-not-exists", "--topic", "empty")
    done = tool("keys", *words.split(), "-b", site.address)
    assert done.returncode == code and said in done.stdout + done.stderr, done


def test_clients_are_sorted_and_the_clusters_own_are_left_out(site: MaskedSite) -> None:
    def listed(*words: str) -> list[str]:
        lines = site.run("clients", "--seconds", "1", "--top", "100", *words).splitlines()[1:]
        return [line.split("\t")[1].strip() for line in lines if "\t" in line]

    # An application may have a name like a node's.
    producers = [Producer(site.login("ann") | {"client.id": name}) for name in ("node-7", "aaa")]
    for producer in producers:
        producer.list_topics(timeout=60)
    users, everybody = listed("--sort", "client-id"), listed("--all", "--sort", "CLIENT-ID")
    assert users[0] == "aaa" and "node-7" in users and everybody == sorted(everybody)
    clients = json.loads(site.run("clients", "--seconds=1", "--json"))["clients"]
    own = {one["clientId"] for one in clients if one["isOwn"]}
    assert "broker-1" in own & set(everybody) and not own & set(users)

    refused = tool("clients", "-b", site.address, "--sort", "last-read")
    assert refused.returncode == 2 and "requests, in, out" in refused.stderr
