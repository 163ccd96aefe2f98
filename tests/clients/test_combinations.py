"""Each kind of topic with each use of a topic: all pairs work, but those that docs/reference/combinations.md lists.

A use is a function that prepares clusters, and gives the check of one kind. The check returns if the pair works, and
raises `Refused` if the program refuses it. The page says which of the two is right, and quotes the refusal.
"""

import base64
import json
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer

from drills.tiered_takeover import CLASS, PLUG_IN
from support import TOP, apache_kafka
from support.lake import Readers
from support.node import KAFKA, until
from support.tiered_cluster import BROKER, EARLIEST, EARLIEST_LOCAL, LATEST
from support.topic_kinds import ABORTED, COUNT, KINDS, SETTINGS, Refused, Site, expected, value
from support.web import tool

PAGE = (TOP / "docs/reference/combinations.md").read_text()
CORRUPT_MESSAGE = 2
WITH_REMOTE = "mirror.remote.topics.include=.*"
Check = Callable[[str], None]


class Stage(ExitStack):
    """The clusters of one use."""

    def __init__(self, directory: Path, origin: Site) -> None:
        super().__init__()
        self.directory, self.origin = directory, origin

    def empty(self, name: str, count: int = 1, **settings: object) -> Site:
        return self.enter_context(Site(self.directory / name, count, **settings))

    def destination(self, name: str) -> Site:
        """An empty cluster with the schemas. Once it has a mirror, they would get other ids."""
        site = self.empty(name)
        site.register("validated")
        site.register("masked")
        return site

    def filled(self, count: int = 1, replicas: str = "1", **settings: object) -> Site:
        """A cluster with all kinds. It has been restarted, so its caches are empty."""
        site = self.empty("site", count, **settings).fill(KINDS, self.origin, replicas)
        if count == 1:
            site.stop()
            site.start()
        site.until_all_are_led()
        return site


def takes_more(site: Site, kind: str) -> None:
    """The topic has all its records, and takes another unless it is mirrored."""
    more = [] if kind == "mirrored" else [COUNT]
    site.write(kind, more)
    site.until_has(kind, *more)


def consumers(stage: Stage) -> Check:
    site = stage.filled()

    def check(kind: str) -> None:
        with closing(site.consumer(group_id=kind, auto_offset_reset="earliest")) as member:
            member.subscribe([kind])
            found: list[bytes] = []
            while (message := member.poll(60)) is not None and not message.error():
                found.append(message.value())
        assert found == expected(kind)

    return check


def share_groups(stage: Stage) -> Check:
    site = stage.filled()

    def check(kind: str) -> None:
        settings = "share.auto.offset.reset=earliest,share.isolation.level=read_committed"
        settings += f",errors.deadletterqueue.topic.name=dlq.{kind},errors.deadletterqueue.copy.record.enable=true"
        site.run("configs", "--alter", "--group", kind, "--add-config", settings)
        found: list[bytes] = []
        client = {"bootstrap.servers": site.address, "group.id": kind, "share.acknowledgement.mode": "explicit"}
        with ShareConsumer(client) as member:
            member.subscribe([kind])

            def has_rejected_all() -> bool:
                for message in member.poll(0.1):
                    found.append(message.value())
                    member.acknowledge(message, AcknowledgeType.REJECT)
                member.commit_sync(30.0)
                return len(found) >= len(expected(kind))

            until("all records are rejected", has_rejected_all)
        assert found == expected(kind)
        letters = site.topic(f"dlq.{kind}")
        until("the dead letters arrive", lambda: letters.state() and letters.offset(LATEST) >= len(found))
        assert sorted(letters.read()) == found
        assert kind != "encrypted" or not site.places_of(kind)

    return check


def rest(stage: Stage) -> Check:
    site = stage.filled()

    def check(kind: str) -> None:
        made = {"name": "one", "auto.offset.reset": "earliest", "isolation.level": "read_committed"}
        instance = site.web.ok("POST", f"/consumers/{kind}", made)["base_uri"]
        site.web.ok("POST", f"{instance}/subscription", {"topics": [kind]})
        found: list[bytes] = []

        def has_all() -> bool:
            found.extend(base64.b64decode(one["value"]) for one in site.web.ok("GET", f"{instance}/records"))
            return len(found) >= len(expected(kind))

        until("all records arrive", has_all)
        assert found == expected(kind)
        record = {"key": "bmV3", "value": base64.b64encode(value(kind, COUNT)).decode()}
        answer = site.web.call("POST", f"/topics/{kind}", {"records": [record]}, "binary")
        if answer.status != 200 or answer.body["offsets"][0]["error"]:
            raise Refused(json.dumps(answer.body))
        site.until_has(kind, COUNT)

    return check


def console(stage: Stage) -> Check:
    site = stage.filled()

    def check(kind: str) -> None:
        # It shows aborted records too.
        wanted = sorted({*expected(kind), *(value(kind, one) for one in ABORTED if kind == "transactional")})
        for origin in ("newest", "oldest"):
            records = site.ask_console("messages", {"topic": kind, "from": origin})["records"]
            assert sorted(base64.b64decode(one["value"]["data"]) for one in records if one.get("value")) == wanted

    return check


def backup_and_restore(stage: Stage) -> Check:
    site, other = stage.filled(), stage.empty("other")

    def check(kind: str) -> None:
        place = str(stage.directory / f"backup-{kind}")
        keys = ("--encryption-keys", str(site.keys))
        site.run("backup", "--to", place, "--topics", kind, *keys)
        files = [file for file in Path(place).rglob("*") if file.is_file()]
        assert kind != "encrypted" or not any(value(kind, 0) in file.read_bytes() for file in files)
        other.run("restore", "--from", place, *keys)
        other.write(kind, [COUNT])
        other.until_has(kind, COUNT)
        described = other.run("configs", "--describe", "--topic", kind)
        assert all(f"{key}=" in described for key in SETTINGS[kind]), described

    return check


def copy_of_the_disks(stage: Stage) -> Check:
    """The cluster runs on an old copy for some sweeps of the bucket, and then on its newest disks again."""
    site, added = stage.filled(), range(COUNT, COUNT + 4)
    data, old, new = site.servers[1].data, stage.directory / "old", stage.directory / "new"
    site.stop()
    shutil.copytree(data, old)
    site.start()
    for kind in set(KINDS) - {"mirrored"}:
        site.write(kind, added)
    site.topic("tiered").until_offset(EARLIEST_LOCAL, added[-2])
    site.stop()
    data.rename(new)
    old.rename(data)
    site.start()
    site.until_all_are_led()
    from_copy = {kind: site.topic(kind).read() for kind in KINDS}
    site.store.requests.clear()
    # The copy must leave the objects that it knows, too.
    site.run("topics", "--delete", "--topic", "tiered")
    until("the copy says so", lambda: "object.store.adopted.claims=" in site.log(1))
    # A sweep asks for its broker's report at most twice.
    until("five sweeps have begun", lambda: sum("reports" in key for _, key in list(site.store.requests)) >= 10)
    site.stop()
    shutil.rmtree(data)
    new.rename(data)
    site.start()

    def check(kind: str) -> None:
        assert from_copy[kind] == expected(kind)
        site.until_has(kind, *([] if kind == "mirrored" else added))

    return check


def mirror_from(stage: Stage, site: Site) -> tuple[Site, Check]:
    """A destination for `site`, and the way to move a topic there."""
    other = stage.destination("other")
    other.link("site", site, WITH_REMOTE)

    def move(kind: str) -> None:
        if kind in ("encrypted", "masked"):
            other.make(kind)
        other.mirror("site", "--start", "--topics", kind)
        other.until_has(kind)
        other.mirror("site", "--stop", "--no-fence", "--topics", kind)
        other.write(kind, [COUNT])
        other.until_has(kind, COUNT)

    return other, move


def source_of_a_mirror(stage: Stage) -> Check:
    return mirror_from(stage, stage.filled())[1]


def destination_of_a_mirror(stage: Stage) -> Check:
    source, site = stage.filled(), stage.destination("destination")
    site.link("source", source, WITH_REMOTE)

    def check(kind: str) -> None:
        site.make(kind)
        if kind == "mirrored":
            site.load(kind, stage.origin)
        site.mirror("source", "--start", "--topics", kind)
        site.until_has(kind)
        site.mirror("source", "--stop", "--no-fence", "--topics", kind)
        takes_more(site, kind)
        assert kind != "encrypted" or not site.places_of(kind)

    return check


def way_back(stage: Stage) -> Check:
    site = stage.filled()
    other, move = mirror_from(stage, site)
    site.link("other", other)

    def check(kind: str) -> None:
        move(kind)
        try:
            site.mirror("other", "--start", "--topics", kind)
        except Refused:
            site.until_has(kind)
            raise
        site.until_has(kind, COUNT)
        site.mirror("other", "--stop", "--no-fence", "--topics", kind)
        site.write(kind, [COUNT + 1])
        site.until_has(kind, COUNT, COUNT + 1)

    return check


def without_broker_3(stage: Stage, **settings: object) -> Site:
    """Three brokers, of which the leader of all topics has died with its disk."""
    site = stage.filled(3, "3:2", broker_session_timeout_ms=3000, broker_heartbeat_interval_ms=300, **settings)
    topics = [site.topic(kind) for kind in KINDS]
    until("the follower has all", lambda: all(one.offset(LATEST, 2) == one.offset(LATEST) for one in topics))
    site.servers[3].kill()
    shutil.rmtree(site.servers[3].data)
    return site


def healer(stage: Stage) -> Check:
    hasty = {"healer_interval_ms": 200, "healer_broker_gone_ms": 1000, "healer_disk_max_percent": 100}
    site = without_broker_3(stage, **hasty)
    assert site.alter(BROKER, "", {"healer.level": "on"}) == 0

    def check(kind: str) -> None:
        topic = site.topic(kind)
        until("the replica is replaced", lambda: sorted(topic.state()["replica_nodes"]) == [1, 2])
        topic.move([1, 2])
        takes_more(site, kind)

    return check


def broker_gone_for_good(stage: Stage) -> Check:
    site = without_broker_3(stage)
    for kind in KINDS:
        site.topic(kind).until_led_by(2)
    site.run("cluster", "unregister", "--id", "3")

    def check(kind: str) -> None:
        site.until_has(kind)
        site.topic(kind).move([1, 2])
        takes_more(site, kind)

    return check


def takeover(stage: Stage) -> Check:
    """Kafka takes the place of a node that has the kinds without an obstacle, and gives it back."""
    if apache_kafka.missing():
        pytest.skip(apache_kafka.missing())
    checked = tool("takeover", "check", stage.filled().servers[1].file, "--back", "--json")
    findings = [json.dumps(one) for one in json.loads(checked.stdout)["obstacles"]]
    obstacles = {kind: [one for one in findings if re.search(f"topics? {kind}", one)] for kind in KINDS}
    kinds = [kind for kind in KINDS if not obstacles[kind]]
    # Maven has Kafka's own plug-in, and not the one for S3.
    store = {"remote_log_storage_manager_class_name": CLASS, "rsm_config_dir": stage.directory / "copies"}
    site = stage.empty("mixed", 1, **store).fill(kinds)
    node = site.servers[1]
    site.stop()
    node.kafka = apache_kafka.Jvm(more=PLUG_IN)
    node.start(node.port, program=KAFKA)
    for kind in kinds:
        takes_more(site, kind)
    node.stop()
    site.start()

    def check(kind: str) -> None:
        if obstacles[kind]:
            raise Refused(" ".join(obstacles[kind]))
        site.write(kind, [COUNT + 1])
        site.until_has(kind, COUNT, COUNT + 1)

    return check


def deletion(stage: Stage) -> Check:
    site, left = stage.filled(), set(KINDS)

    def check(kind: str) -> None:
        assert kind == "encrypted" or site.places_of(kind)
        site.run("topics", "--delete", "--topic", kind)
        left.remove(kind)
        until("its records are gone", lambda: not site.places_of(kind))
        until("its folder is gone", lambda: not list(site.servers[1].data.glob(f"{kind}-0*")))
        for other in left:
            site.until_has(other)

    return check


def undo_of(stage: Stage, act: str) -> Check:
    site = stage.filled(undo_window_ms=3_600_000)

    def check(kind: str) -> None:
        if act == "deleted":
            site.run("topics", "--delete", "--topic", kind)
            until("the topic is gone", lambda: not site.topic(kind).state())
            site.run("undo", kind, "--execute")
            return site.until_has(kind)
        site.topic(kind).alter({"retention.ms": 1, "cleanup.policy": "delete"})
        if kind in ("tiered", "diskless", "mirrored"):
            raise Refused(site.run("undo"))
        site.topic(kind).until_offset(EARLIEST, site.topic(kind).offset(LATEST))
        site.run("undo", kind, "--execute")
        assert site.topic(f"{kind}-restored").read() == expected(kind)
        return None

    return check


def destruction_of_the_key(stage: Stage) -> Check:
    """Each topic has a master key of its own."""
    private, public = stage.directory / "private.pem", stage.directory / "public.pem"
    subprocess.run(["openssl", "genpkey", "-quiet", "-algorithm", "RSA", "-out", private], check=True)
    subprocess.run(["openssl", "pkey", "-in", private, "-pubout", "-out", public], check=True)
    bucket = {"enabled": "true", "key.pair.id": "a", "key.pairs": "a"}
    bucket |= {"key.pairs.a.public.key.file": str(public), "key.pairs.a.private.key.file": str(private)}
    site = stage.empty("site", 1, **{f"rsm.config.encryption.{key}": one for key, one in bucket.items()})
    site.register("validated")

    def check(kind: str) -> None:
        site.make(kind, settings={"encryption.key": kind})
        site.load(kind, stage.origin)
        site.stop()
        site.keys.write_text(re.sub(f"(?m)^{kind} .*\n", "", site.keys.read_text()))
        site.start()

        def is_unreadable() -> bool:
            answer = site.topic(kind).fetch({0: 0}, max_wait_ms=100)[0]
            assert not answer["records"]
            return bool(answer["error_code"] == CORRUPT_MESSAGE)

        site.topic(kind).until_led_by(1)
        until("consumers get an error", is_unreadable)
        assert not site.places_of(kind)

    return check


def iceberg_table(stage: Stage) -> Check:
    site = stage.filled(iceberg_location=stage.directory / "lake", iceberg_commit_interval_ms=100)

    def check(kind: str) -> None:
        site.run("configs", "--alter", "--topic", kind, "--add-config", "iceberg.mode=bytes")
        rows = Readers(f"{site.web.url}/iceberg").until_rows(kind, len(expected(kind)))
        assert [row["value"] for row in rows] == expected(kind)

    return check


USES: dict[str, Callable[[Stage], Check]] = {
    "consumers": consumers,
    "share groups with dead letters": share_groups,
    "REST": rest,
    "console": console,
    "backup and restore": backup_and_restore,
    "a copy of the disks": copy_of_the_disks,
    "source of a mirror": source_of_a_mirror,
    "destination of a mirror": destination_of_a_mirror,
    "the way back": way_back,
    "the healer": healer,
    "a broker gone for good": broker_gone_for_good,
    "takeover both ways": takeover,
    "deletion of the topic": deletion,
    "undo of a deletion": lambda stage: undo_of(stage, "deleted"),
    "undo of a retention": lambda stage: undo_of(stage, "retention"),
    "destruction of its key": destruction_of_the_key,
    "an Iceberg table": iceberg_table,
}


def refusals() -> dict[tuple[str, str], str]:
    """The quoted refusals of the page, by use and kind."""
    rows = re.findall(r'^\| ([^|]+) \| ([^|]+) \| "(.+?)"', PAGE, re.MULTILINE)
    return {(use, kind): why for kinds, uses, why in rows for kind in kinds.split(", ") for use in uses.split(", ")}


@pytest.fixture(scope="module")
def origin(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """The source of the mirrored topics."""
    with Site(tmp_path_factory.mktemp("combinations") / "origin") as site:
        yield site.fill(["mirrored"])


@pytest.fixture(scope="module", params=USES)
def use(request: pytest.FixtureRequest, origin: Site, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Check]:
    with Stage(tmp_path_factory.mktemp("combinations"), origin) as stage:
        yield USES[request.param](stage)
        assert not [log for log in stage.directory.glob("*/*/server.properties.log") if "panicked" in log.read_text()]


def test_the_page_names_only_pairs_that_are_tried() -> None:
    assert refusals() and set(refusals()) <= {(use, kind) for use in USES for kind in KINDS}


@pytest.mark.parametrize("kind", KINDS)
def test_a_pair_works_or_is_refused_with_the_reason(request: pytest.FixtureRequest, use: Check, kind: str) -> None:
    if not (reason := refusals().get((request.node.callspec.params["use"], kind))):
        use(kind)
        return
    with pytest.raises(Refused, match=re.escape(reason)):
        use(kind)
