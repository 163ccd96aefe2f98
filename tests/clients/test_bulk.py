"""Work on many things is done in bulk. These tests count calls, trips between threads, requests and connections."""

import json
import re
import socketserver
import subprocess
import urllib.request
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml
from confluent_kafka import Producer

from support.messages import Connection, Fields
from support.node import Node, binary, free_ports, until
from support.nodes import Member
from support.tiered_cluster import BEGIN, Cluster
from support.web import RegistryNode, tool

PARTITIONS = 120
ITEMS = 60
LATEST, EARLIEST, MAX_TIMESTAMP = -1, -2, -3
TIME = 1_700_000_000_000


def parts(response: Fields, *keys: str, topics: str = "topics") -> set[tuple[Any, ...]]:
    """The different answers for the partitions of one topic."""
    [topic] = response[topics]
    assert len(topic["partitions"]) == PARTITIONS
    return {tuple(partition[key] for key in keys) for partition in topic["partitions"]}


def offsets(peer: Connection, topic: str, timestamp: int, isolation: int = 0) -> set[tuple[Any, ...]]:
    partitions = [{"partition_index": index, "timestamp": timestamp} for index in range(PARTITIONS)]
    request = {"replica_id": -1, "isolation_level": isolation, "topics": [{"name": topic, "partitions": partitions}]}
    return parts(peer.ask("ListOffsets", 11, request), "error_code", "offset")


def sizes(peer: Connection, topic: str) -> set[tuple[Any, ...]]:
    request = {"topics": [{"topic": topic, "partitions": list(range(PARTITIONS))}]}
    return parts(peer.ask("DescribeLogDirs", 1, request)["results"][0], "partition_size")


def epoch_ends(peer: Connection, topic: str) -> set[tuple[Any, ...]]:
    partitions = [{"partition": index, "leader_epoch": 0} for index in range(PARTITIONS)]
    response = peer.ask("OffsetForLeaderEpoch", 4, {"topics": [{"topic": topic, "partitions": partitions}]})
    return parts(response, "error_code", "leader_epoch", "end_offset")


def producers(peer: Connection, topic: str) -> set[tuple[Any, ...]]:
    request = {"topics": [{"name": topic, "partition_indexes": list(range(PARTITIONS))}]}
    [described] = peer.ask("DescribeProducers", 0, request)["topics"]
    return {(partition["error_code"], len(partition["active_producers"])) for partition in described["partitions"]}


def fetch(topic: str, wait_ms: int = 0) -> Fields:
    partitions = [{"partition": index, "partition_max_bytes": 1000} for index in range(PARTITIONS)]
    return {"max_wait_ms": wait_ms, "min_bytes": 1, "topics": [{"topic": topic, "partitions": partitions}]}


def produce(node: Node, topic: str, partitions: Iterable[int]) -> None:
    producer = Producer({"bootstrap.servers": node.address, "enable.idempotence": True})
    for partition in partitions:
        producer.produce(topic, b"value", partition=partition, timestamp=TIME)
    assert producer.flush(60) == 0


@contextmanager
def file_calls(node: Node, topic: str) -> Iterator[list[str]]:
    """Collects the node's system calls that name a file of the topic."""
    calls: list[str] = []
    command = ["strace", "-f", "-s", "200", "-e", "trace=%file", "-p", str(node.process.pid)]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as strace:
        assert strace.stderr
        assert "attached" in strace.stderr.readline()
        # A full pipe would stop the node.
        with ThreadPoolExecutor(1) as pool:
            reading = pool.submit(strace.stderr.readlines)
            try:
                yield calls
            finally:
                strace.terminate()
        calls += [line for line in reading.result() if f"/{topic}-" in line]


def sleeps(node: Node | Member, action: Callable[[], object], thread: str = "") -> int:
    """How often the threads whose names begin so wait during `action`. A trip to another thread makes two wait."""

    def so_far() -> dict[Path, int]:
        counts = {}
        for status in Path(f"/proc/{node.process.pid}/task").glob("*/status"):
            with suppress(OSError):
                if (text := status.read_text()).startswith(f"Name:\t{thread}"):
                    counts[status] = int(re.findall(r"\bvoluntary_ctxt_switches:\s+(\d+)", text)[0])
        return counts

    before = so_far()
    action()
    return sum(count - before.get(status, 0) for status, count in so_far().items())


def ask_about_idle(peer: Connection) -> None:
    for timestamp, offset in (LATEST, 0), (EARLIEST, 0), (MAX_TIMESTAMP, -1), (-4, 0), (-5, -1), (-6, -1), (TIME, -1):
        for isolation in 0, 1:
            assert offsets(peer, "idle", timestamp, isolation) == {(0, offset)}
    assert sizes(peer, "idle") == {(0,)}
    assert epoch_ends(peer, "idle") == {(0, 0, 0)}
    assert producers(peer, "idle") == {(0, 0)}
    assert parts(peer.ask("Fetch", 12, fetch("idle")), "error_code", "high_watermark", topics="responses") == {(0, 0)}


def test_questions_about_many_partitions_need_no_trip_for_each(own_node: Node) -> None:
    with closing(Connection(own_node.port())) as peer:
        # Retention would open the logs that have records.
        configs = [{"name": "retention.ms", "value": "-1"}]
        shape = {"num_partitions": PARTITIONS, "replication_factor": 1, "configs": configs}
        topics = [{"name": name, **shape} for name in ("idle", "used")]
        peer.ask("CreateTopics", 7, {"topics": topics, "timeout_ms": 60_000})
        produce(own_node, "used", range(PARTITIONS))
        ask_about_idle(peer)
        used_sizes = sizes(peer, "used")
        assert (0,) not in used_sizes

    own_node.stop()
    own_node.start(own_node.port())
    with closing(Connection(own_node.port())) as peer:
        # The first question reads the directories, and later ones find what it has read.
        until("the node leads", lambda: offsets(peer, "idle", LATEST) == {(0, 0)})
        with file_calls(own_node, "idle") as calls:
            ask_about_idle(peer)
        assert calls == []
        assert sizes(peer, "used") == used_sizes
        with file_calls(own_node, "used") as calls:
            assert offsets(peer, "used", LATEST) == {(0, 1)}
            assert sizes(peer, "used") == used_sizes
        assert calls == []

        # These open the logs.
        assert offsets(peer, "used", EARLIEST) == {(0, 0)}
        assert producers(peer, "used") == {(0, 1)}
        for timestamp, offset in (TIME, 0), (MAX_TIMESTAMP, 0), (TIME + 1, -1):
            assert offsets(peer, "used", timestamp) == {(0, offset)}
        # The node's timers make it wait too, so the best of several attempts counts.
        for topic in "idle", "used":
            search = partial(offsets, peer, topic, TIME)
            assert min(sleeps(own_node, search) for _ in range(5)) < PARTITIONS / 3

        # A consumer that waits at a closed log gets its first record, and nothing old is remembered.
        peer.send("Fetch", 12, fetch("idle", wait_ms=60_000))
        produce(own_node, "idle", [7])
        assert b"value" in peer.receive("Fetch", 12)["responses"][0]["partitions"][7]["records"]
        assert offsets(peer, "idle", LATEST) == {(0, 0), (0, 1)}
        assert len(sizes(peer, "idle")) == 2


def test_small_records_and_single_searches_cross_few_threads(tmp_path: Path) -> None:
    # A node with two cores and one disk.
    settings = {"remote.log.storage.system.enable": "false", "serving.threads": 1, "log.dir.threads": 1}
    cluster = Cluster(tmp_path, 2, settings | {"replica.fetch.wait.max.ms": 5000})
    for server in cluster.brokers:
        server.settings["log.dirs"] = cluster.log_dirs(server.id)[0]
        server.configure()
    leader, follower = cluster.brokers
    try:
        topic = cluster.start().create([1, 2], settings={"retention.ms": -1}).produce(0, 1)
        assert sleeps(follower, lambda: topic.produce(1, 301), "serving") < 100

        def search() -> None:
            assert [topic.offset(BEGIN + 1000 * number, 1) for number in range(ITEMS)] == list(range(ITEMS))

        # The node's timers use the blocking pool too, so the best of several attempts counts.
        assert min(sleeps(leader, search, "tokio") for _ in range(5)) < ITEMS / 2
    finally:
        cluster.end()


class Site(RegistryNode):
    """A node with ACLs and a registry, whose metrics count requests."""

    def __init__(self, directory: Path) -> None:
        self.metrics = f"127.0.0.1:{free_ports(1)[0]}"
        super().__init__(
            str(directory / "data"),
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
            "schema.registry.allow.anonymous=true",
            f"metrics.prometheus.listener={self.metrics}",
        )

    def count(self, series: str) -> int:
        with urllib.request.urlopen(f"http://{self.metrics}/metrics", timeout=30) as page:
            lines = page.read().decode().splitlines()
        return sum(int(float(line.split()[-1])) for line in lines if re.match(series, line))

    @contextmanager
    def at_most(self, most: int, *series: str) -> Iterator[None]:
        before = {name: self.count(name) for name in series}
        yield
        counts = {name: self.count(name) - before[name] for name in series}
        assert all(0 < count <= most for count in counts.values()), counts

    def do(self, *arguments: str | Path, code: int = 0) -> subprocess.CompletedProcess[str]:
        done = tool(*arguments, "--bootstrap-server", self.address)
        assert done.returncode == code, done
        return done

    def apply(self, code: int = 0, **parts: Any) -> str:
        (file := Path(self.directory + ".yaml")).write_text(yaml.safe_dump(parts))
        return self.do("apply", file, code=code).stderr


def requests(*apis: str) -> list[str]:
    return [f'kafka_network_requestmetrics_requests_total.*request="{api}"' for api in apis]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(tmp_path_factory.mktemp("bulk")).start()
    yield site
    site.end()


def test_apply_sends_few_requests_and_names_what_is_refused(site: Site) -> None:
    site.apply(owner="many", topics={f"t{number}.a": {"partitions": 1} for number in range(ITEMS)})
    topics = {f"t{number}.a": {"partitions": 2} for number in range(ITEMS)}
    quotas = [{"user": f"u{number}", "producer_byte_rate": 5, "consumer_byte_rate": 6} for number in range(ITEMS)]
    tenants = {f"t{number}.": {"partitions": 2} for number in range(ITEMS)}

    wrong_quota = {"user": "v", "producer_byte_rate": 5, "connection_creation_rate": 6}
    said = site.apply(1, owner="many", quotas=[*quotas, wrong_quota], tenants=tenants | {"_u": {"partitions": 2}})
    [tenant, quota, outcome] = said.splitlines()
    assert "quota.partitions._u" in tenant and "connection_creation_rate" in quota, said
    assert outcome == "Nothing has changed."

    # A rehearsal and the change, each perhaps forwarded to the controller.
    with site.at_most(4, *requests("AlterClientQuotas", "IncrementalAlterConfigs", "CreatePartitions")):
        site.apply(owner="many", topics=topics, quotas=quotas, tenants=tenants)
    exported = yaml.safe_load(site.do("export").stdout)
    assert exported["tenants"] == tenants
    assert "would exceed" in site.do("topics", "--create", "--topic", "t7.b", code=1).stderr


def test_rest_looks_a_topic_up_again_only_after_a_change(site: Site) -> None:
    def post(partition: int) -> int:
        body = {"records": [{"value": "YQ==", "partition": partition}]}
        return site.web.call("POST", "/topics/posted", body, "binary").status

    def look_ups() -> int:
        [series] = requests("Metadata")
        before = site.count(series)
        assert {post(0) for _ in range(5)} == {200}
        return site.count(series) - before

    site.do("topics", "--create", "--topic", "posted", "--partitions", "1")
    # An answer serves for a second at most, so the best of several attempts counts.
    until("five calls need less than five look-ups", lambda: look_ups() < 5)
    assert post(1) == 404
    site.do("topics", "--alter", "--topic", "posted", "--partitions", "2")
    described = partial(site.do, "topics", "--describe", "--topic", "posted")
    until("the node shows both", lambda: "PartitionCount: 2" in described().stdout)
    assert post(1) == 200


def test_many_deleted_topics_return_with_few_surveys(site: Site) -> None:
    names = [f"gone-{number}" for number in range(20)]
    for name in names:
        site.web.create(name)
        site.web.ok("POST", f"/topics/{name}", {"records": [{"value": name}]}, "string")
    site.do("topics", "--delete", "--topic", "gone-.*")
    until("all are listed", lambda: site.do("undo").stdout.count("with 1 record") == len(names))

    # A survey asks by DescribeLogDirs, and again while a broker has not caught up.
    with site.at_most(len(names) - 1, *requests("DescribeLogDirs", "ListGroups")):
        site.do("undo", "--deleted-topics", "gone-.*", "--execute")
    read = site.do("console-consumer", "--include", "gone-.*", "--from-beginning", "--max-messages", str(len(names)))
    assert sorted(read.stdout.split()) == sorted(names)


def test_a_change_of_a_setting_logs_no_other(site: Site) -> None:
    def alter(settings: str) -> None:
        site.do("configs", "--alter", "--entity-type", "brokers", "--entity-default", "--add-config", settings)
        shown = ("configs", "--describe", "--entity-type", "brokers", "--entity-default")
        until("the broker shows it", lambda: settings.split(",")[0] in site.do(*shown).stdout)

    site.do("configs", "--alter", "--broker-logger", "1", "--add-config", "root=INFO")
    log = Path(site.directory + ".log")
    alter("quota.disk.old.=5,log.cleaner.backoff.ms=7000")
    logged = len(log.read_text())
    alter("quota.disk.new.=6,max.connections.per.ip=999")
    [line] = [line for line in log.read_text()[logged:].splitlines() if "have taken effect" in line]
    assert line.endswith("settings=[max.connections.per.ip]")

    # AlterConfigs replaces all settings, those of tenants too.
    with closing(Connection(site.port())) as peer:
        kept = [{"name": "quota.disk.new.", "value": "7"}, {"name": "min.insync.replicas", "value": "1"}]
        response = peer.ask("AlterConfigs", 2, {"resources": [{"resource_type": 4, "configs": kept}]})
        assert response["responses"][0]["error_code"] == 0, response
    until("one tenant is left", lambda: yaml.safe_load(site.do("export").stdout)["tenants"].keys() == {"new."})


@contextmanager
def spoiling(node: Node, pattern: bytes) -> Iterator[str]:
    """The address of a relay to `node`. In requests it puts a semicolon after the first group of `pattern`."""

    class Relay(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            with closing(Connection(node.port())) as peer:
                while size := self.rfile.read(4):
                    request = self.rfile.read(int.from_bytes(size))
                    peer.socket.sendall(size + re.sub(pattern, rb"\1;", request, flags=re.DOTALL))
                    size = peer.take(4)
                    # The node's port in the metadata becomes that of the relay.
                    response = peer.take(int.from_bytes(size)).replace(node.port().to_bytes(4), port.to_bytes(4))
                    self.wfile.write(size + response)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Relay) as server, ThreadPoolExecutor(1) as pool:
        port = server.server_address[1]
        pool.submit(server.serve_forever, 0.05)
        try:
            yield f"127.0.0.1:{port}"
        finally:
            server.shutdown()


def test_acls_of_many_resources_change_in_few_requests(site: Site) -> None:
    def acls(*arguments: str, topics: range = range(ITEMS)) -> subprocess.CompletedProcess[str]:
        named = [f"--topic=t{number:02}" for number in topics]
        return site.do("acls", "--allow-principal=User:shop", "--operation=Read", *named, *arguments)

    def listed() -> int:
        return site.do("acls", "--list").stdout.count("principal=User:shop")

    acls("--add", topics=range(0, ITEMS, 20))
    until("the broker has them", lambda: listed() == ITEMS // 20)
    with site.at_most(4, *requests("DescribeAcls", "CreateAcls")):
        printed = acls("--add").stdout
    entry = "(principal=User:shop, host=*, operation=READ, permissionType=ALLOW)"
    expected = ""
    for number in range(ITEMS):
        pattern = f"ResourcePattern(resourceType=TOPIC, name=t{number:02}, patternType=LITERAL)"
        added = f"Adding ACLs for resource `{pattern}`: \n \t{entry}\n\n"
        expected += added if number % 20 else f"Acl (pattern={pattern}, entry={entry}) already exists.\n"
    assert printed == expected
    until("the broker has them", lambda: listed() == ITEMS)

    with site.at_most(2, *requests("DeleteAcls")):
        said = acls("--remove", "--force", topics=range(1, ITEMS + 1)).stderr
    assert said.count("so none was removed") == 1 and f"and {ITEMS - 21} more" in said
    until("one is left", lambda: listed() == 1)

    # Each refused entry is named, and the others are added.
    with spoiling(site, rb"(t[34]1..User):") as address:
        named = [f"--topic=t{number:02}" for number in range(ITEMS)]
        done = tool("acls", "--add", "--allow-principal=User:shop", *named, "--bootstrap-server", address)
    assert done.returncode == 1
    assert re.findall(r"name=(\w+).* was not added: .* lacks a type", done.stderr) == ["t31", "t41"], done
    until("the broker has the others", lambda: listed() == 1 + ITEMS - 2)

    # A refusal of the first resource ends the tool there, as it ends Kafka's.
    with spoiling(site, rb"(t\d\d..User):") as address:
        done = tool("acls", "--add", "--allow-principal=User:shoe", *named, "--bootstrap-server", address)
    assert done.returncode == 1 and done.stdout.count("Adding ACLs") == 1, done


def test_schemas_move_in_few_requests_over_one_connection(site: Site, tmp_path: Path) -> None:
    def version(number: int) -> dict[str, Any]:
        # Each refers to the one before.
        fields = [{"name": "last", "type": f"R{number - 1}"}] if number % 3 else []
        schema = json.dumps({"type": "record", "name": f"R{number}", "fields": fields}, separators=(",", ":"))
        references = {"references": [{"name": f"R{number - 1}", "subject": f"s{number - 1:02}", "version": 4}]}
        described = {"subject": f"s{number:02}", "version": 4, "id": 100 + number, "deleted": number == 2}
        return described | {"schemaType": "AVRO", "schema": schema} | (references if fields else {})

    def schemas(*arguments: str | Path) -> str:
        trace = ["strace", "-f", "-e", "trace=connect", "-o", str(tmp_path / "calls")]
        command = [*trace, binary(), "schemas", "--registry", site.web.url, *map(str, arguments)]
        with site.at_most(20, "kafka_schema_registry_api_(success|failure)_count"):
            printed = subprocess.run(command, capture_output=True, text=True, timeout=120, check=True).stdout
        # The deletion of a version has a connection of its own.
        assert 1 <= (tmp_path / "calls").read_text().count(f"htons({site.web.port})") <= 2
        return printed

    settings = {"configs": {"s05": {"compatibilityLevel": "FULL"}}, "modes": {"s06": "READONLY"}}
    export = {"layout": 1, "config": {"compatibilityLevel": "NONE"}, **settings}
    export |= {"versions": [version(number) for number in range(ITEMS)]}
    (file := tmp_path / "all.json").write_text(json.dumps(export))
    assert schemas("import", file) == f"imported {ITEMS} versions; the registry had 0 already\n"
    assert json.loads(schemas("export")) == export

    # A refused version is named, and those before it are imported.
    broken = version(ITEMS + 3) | {"schema": "{"}
    file.write_text(json.dumps(export | {"versions": [version(ITEMS), broken]}))
    done = tool("schemas", "--registry", site.web.url, "import", file)
    assert done.returncode == 1 and f"s{ITEMS + 3}, version 4" in done.stderr
    assert json.loads(schemas("export")) == export | {"versions": [version(number) for number in range(ITEMS + 1)]}
