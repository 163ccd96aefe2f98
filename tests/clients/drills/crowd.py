"""Loud clients send the largest request of each API to a large cluster, beside a light producer and consumer."""

import argparse
import asyncio
import multiprocessing
import re
import resource
import struct
import tempfile
import time
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from multiprocessing.connection import Connection as Pipe
from pathlib import Path
from typing import Any, NamedTuple

from drills import crowd_requests
from drills.crowd_changes import costs_ms
from drills.crowd_requests import Names, acl, has_errors
from support.acl_cases import served
from support.acl_requests import BATCH, partitions
from support.messages import Connection, Fields, encode
from support.node import free_ports, until
from support.nodes import Nodes, combined

MEMORY_MAX = 3 << 30
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
LOGIN = [
    encode("SaslHandshake", 1, {"mechanism": "PLAIN"}),
    encode("SaslAuthenticate", 2, {"auth_bytes": b"\0loud\0loud"}),
]
SETTINGS = {
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "allow.everyone.if.no.acl.found": "true",
    "super.users": "User:ANONYMOUS",
    "sasl.enabled.mechanisms": "PLAIN",
    "listener.name.users.plain.sasl.jaas.config": f'{PLAIN} required user_loud="loud";',
    "auto.create.topics.enable": "false",
    "group.initial.rebalance.delay.ms": 0,
    "metrics.series.max": 2_000,
    "serving.threads": 1,
}


class Loud(NamedTuple):
    title: str
    port: int
    needs_login: bool
    data: bytes

    def frame(self, client: int) -> bytes:
        """The request with a client id of its own."""
        name = f"loud-{client}".encode()
        size, length = struct.pack(">i", len(self.data) + len(name)), struct.pack(">h", len(name))
        return size + self.data[:8] + length + name + self.data[10:]


def chunks(items: list[Any], size: int) -> list[list[Any]]:
    return [items[at : at + size] for at in range(0, len(items), size)]


def fill(nodes: Nodes, scale: float) -> Names:
    """Creates topics, groups and ACLs. The first broker leads the topics of the clients."""
    admin = Connection(nodes.ports[1])
    admin.socket.settimeout(300)
    until("all brokers serve", lambda: len(admin.ask("Metadata", 12, {"topics": []})["brokers"]) == 3)
    topics = [f"team-{at % 500:03}.events-{at:06}" for at in range(int(crowd_requests.ALL_TOPICS * scale))]
    few, ids = topics[: int(crowd_requests.FEW_TOPICS * scale)], []
    places = {name: [1 if at < len(few) else 2 + at % 2] for at, name in enumerate(topics)} | {"live": [1, 2, 3]}
    for some in chunks(list(places), 2_000):
        new: list[Fields] = [{"name": it, "assignments": [{"broker_ids": places[it]}]} for it in some]
        unsized = {"num_partitions": -1, "replication_factor": -1}
        # The light client's records have a time of long ago.
        new[-1]["configs"] = [{"name": "retention.ms", "value": "-1"}]
        told = admin.ask("CreateTopics", 7, {"topics": [it | unsized for it in new], "timeout_ms": 300_000})
        assert not has_errors(told), told["topics"][0]
        ids += [topic["topic_id"] for topic in told["topics"]]
    for acls in chunks([acl("*", "loud"), *(acl(name, name[:8]) for name in topics)], 5_000):
        assert not has_errors(admin.ask("CreateAcls", 3, {"creations": acls}))
    groups = [f"group-{at:05}" for at in range(int(crowd_requests.GROUPS * scale))] + ["g-here"]
    commit(nodes, groups, few[0])
    return Names(topics, few, ids[: len(few)], groups)


def commit(nodes: Nodes, groups: list[str], topic: str) -> None:
    brokers, waiting = {id_: Connection(port) for id_, port in nodes.ports.items()}, set(groups)
    offset = partitions("name", [topic], "partitions", {"partition_index": 0})

    def has_all() -> bool:
        found = brokers[1].ask("FindCoordinator", 6, {"coordinator_keys": list(waiting)})["coordinators"]
        for some in chunks([it for it in found if not it["error_code"]], 500):
            for it in some:
                brokers[it["node_id"]].send("OffsetCommit", 9, {"group_id": it["key"], "topics": offset})
            for it in some:
                if not has_errors(brokers[it["node_id"]].receive("OffsetCommit", 9)):
                    waiting.remove(it["key"])
        return not waiting

    until("all groups have an offset", has_all, 600)


def light_client(port: int, pid: int, pipe: Pipe) -> None:
    """Writes and reads a record every 10 ms. Reports the CPU time of the serving thread in each wait for the write."""
    tasks = Path(f"/proc/{pid}/task").iterdir()
    [thread] = [task / "schedstat" for task in tasks if (task / "comm").read_text().startswith("serv")]
    link, waits = Connection(port), []
    written = partitions("name", ["live"], "partition_data", {"index": 0, "records": BATCH})
    while not pipe.poll(0.01):
        before = int(thread.read_text().split()[0])
        told = link.ask("Produce", 12, {"acks": -1, "timeout_ms": 20_000, "topic_data": written})
        waits.append((int(thread.read_text().split()[0]) - before) / 1e6)
        offset = told["responses"][0]["partition_responses"][0]["base_offset"]
        place = {"partition": 0, "fetch_offset": offset, "partition_max_bytes": 1_000}
        read = link.ask("Fetch", 12, {"topics": partitions("topic", ["live"], "partitions", place)})
        assert not has_errors(told) and read["responses"][0]["partitions"][0]["records"], (told, read)
    pipe.send(sorted(waits))


class Watch:
    """What the drill measures on the first node, to which all loud clients speak."""

    def __init__(self, nodes: Nodes, metrics_port: int) -> None:
        self.nodes, self.metrics_port, self.pid = nodes, metrics_port, nodes.servers[1].process.pid
        self.held_ms: dict[str, float] = {}
        self.waits_ms: dict[str, float] = {}

    def scrape(self) -> None:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.metrics_port}/metrics", timeout=120) as page:
            found = re.findall(r'thread_held_max_seconds\{request="(\w+)"\} (\S+)', page.read().decode())
        for name, seconds in found:
            self.held_ms[name] = max(self.held_ms.get(name, 0), float(seconds) * 1e3)

    def epochs(self) -> tuple[int, int]:
        link, quorum = (
            Connection(self.nodes.ports[2]),
            partitions("topic_name", ["__cluster_metadata"], "partitions", {}),
        )
        voted = link.ask("DescribeQuorum", 2, {"topics": quorum})["topics"][0]["partitions"][0]
        live = link.ask("Metadata", 12, {"topics": [{"name": "live"}]})["topics"][0]["partitions"][0]
        return voted["leader_epoch"], live["leader_epoch"]

    def peak_bytes(self) -> int:
        return int(re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{self.pid}/status").read_text())[0]) << 10

    @contextmanager
    def phase(self, name: str) -> Iterator[None]:
        """Runs the light client meanwhile, in a process that the loud ones do not slow."""
        (own, its), began = multiprocessing.Pipe(), time.monotonic()
        client = multiprocessing.Process(target=light_client, args=(self.nodes.ports[1], self.pid, its), daemon=True)
        client.start()
        its.close()
        yield
        own.send(None)
        waits = own.recv()
        self.scrape()
        self.waits_ms[name] = waits[len(waits) * 99 // 100]
        print(
            f"{name}: {time.monotonic() - began:.0f} s; {len(waits)} records wait for {waits[len(waits) // 2]:.1f} ms "
            f"of CPU, {self.waits_ms[name]:.1f} at p99, {waits[-1]:.1f} at most; {self.peak_bytes() >> 20} MiB",
            flush=True,
        )


async def connect(request: Loud, client: int) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    reader, writer = await asyncio.open_connection("127.0.0.1", request.port)
    for step in LOGIN * request.needs_login:
        writer.write(request._replace(data=step).frame(client))
        await reader.readexactly(*struct.unpack(">i", await reader.readexactly(4)))
    return reader, writer


async def ask(loud: list[Loud], client: int, read_pause: float = 0, write_pause: float = 0) -> None:
    """Sends requests one after the other, and drops the responses. A pause follows each 16 KiB."""
    links: dict[int, tuple[asyncio.StreamReader, asyncio.StreamWriter]] = {}
    try:
        for request in loud:
            if request.port not in links or links[request.port][0].at_eof():
                links[request.port] = await connect(request, client)
            (reader, writer), frame = links[request.port], request.frame(client)
            for at in range(0, len(frame), step := 16 << 10 if write_pause else len(frame)):
                writer.write(frame[at : at + step])
                await writer.drain()
                await asyncio.sleep(write_pause)
            [left] = struct.unpack(">i", await reader.readexactly(4))
            while left:
                left -= len(await reader.readexactly(min(left, 16 << 10 if read_pause else 1 << 20)))
                await asyncio.sleep(read_pause)
    except (EOFError, ConnectionError) as error:
        raise AssertionError(f"{request.title} has got no response") from error
    finally:
        for _, writer in links.values():
            writer.transport.abort()


async def each_at_once(loud: list[Loud], count: int, watch: Watch) -> None:
    scraped = time.monotonic()
    for request in loud:
        await asyncio.gather(*(ask([request], client) for client in range(count)))
        # The metric forgets after half a minute.
        if time.monotonic() > scraped + 15:
            watch.scrape()
            scraped = time.monotonic()


async def mixed(loud: list[Loud], count: int, seconds: float) -> None:
    """Each client goes round all requests, from a place of its own."""
    starts = [len(loud) * client // count for client in range(count)]
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            await asyncio.gather(*(ask((loud[at:] + loud[:at]) * 1_000, at) for at in starts))


async def slowly(loud: list[Loud], seconds: float) -> None:
    """Each request has a slow sender and a slow reader. Meanwhile another client gets all its responses."""
    slow = [asyncio.create_task(ask([it], 1_000 + at, write_pause=0.25)) for at, it in enumerate(loud)]
    slow += [asyncio.create_task(ask([it], 2_000 + at, read_pause=0.25)) for at, it in enumerate(loud)]
    await asyncio.sleep(seconds)
    await asyncio.wait_for(ask(loud, 0), 600)
    for task in slow:
        task.cancel()


@contextmanager
def memory_limit() -> Iterator[None]:
    """Processes that start meanwhile end if they need more."""
    before = resource.getrlimit(resource.RLIMIT_DATA)
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_MAX, before[1]))
    yield
    resource.setrlimit(resource.RLIMIT_DATA, before)


def drill(folder: Path, scale: float, seconds: float, few: int = 5, settings: Mapping[str, Any] = SETTINGS) -> Watch:
    nodes = Nodes(folder, combined(3), settings)
    metrics = nodes.open_http("metrics.prometheus.listener")
    users = dict(zip(nodes.ports, free_ports(3)))
    for id_, port in users.items():
        nodes.servers[id_].add_listener("USERS", port, port, "SASL_PLAINTEXT")
    with ExitStack() as stack:
        stack.callback(nodes.end)
        with memory_limit():
            nodes.format().start()
        names, listeners = fill(nodes, scale), served()
        loud = []
        for it in crowd_requests.largest(names):
            is_brokers = (it.listener or listeners[it.api][0]) == "broker"
            port = users[1] if is_brokers else nodes.servers[1].controller_port
            loud.append(Loud(it.title(), port, is_brokers, encode(it.api, it.version, it.fields)))
        watch = Watch(nodes, metrics[1])
        epochs = watch.epochs()
        with watch.phase("each at once"):
            asyncio.run(each_at_once(loud, few, watch))
        for name, count in ("few", few), ("many", 10 * few):
            with watch.phase(name):
                asyncio.run(mixed(loud, count, seconds))
        with watch.phase("slowly"):
            asyncio.run(slowly(loud, seconds / 3))
        assert all(server.is_running() for server in nodes.brokers), "a node has ended"
        now = watch.epochs()
        assert now == epochs, f"the epochs of the quorum and of a partition have changed from {epochs} to {now}"
        return watch


def compare_changes(scale: float) -> None:
    costs = []
    for size in (scale / 10, scale):
        with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
            nodes = Nodes(Path(folder), combined(3), SETTINGS)
            stack.callback(nodes.end)
            nodes.format().start()
            fill(nodes, size)
            costs.append(costs_ms(nodes))
    small, large = costs
    for kind in small:
        print(f"{kind}: {large[kind]:.1f} ms of a node's CPU, and {small[kind]:.1f} in a tenth of the cluster")
    growing = [kind for kind in small if large[kind] > 2 * small[kind]]
    assert not growing, f"the cost of {growing} grows with the cluster"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--scale", type=float, default=1, help="1 is 50,000 topics and ACLs, and 30,000 groups")
    parser.add_argument("--seconds", type=float, default=25, help="how long each crowd stays")
    parser.add_argument("--held-ms", type=float, default=10, help="the longest hold of a serving thread that passes")
    parser.add_argument("--changes", action="store_true", help="only measure the cost of one change of the metadata")
    options = parser.parse_args()
    if options.changes:
        compare_changes(options.scale)
        return
    with tempfile.TemporaryDirectory() as folder:
        watch = drill(Path(folder), options.scale, options.seconds)
    longest = sorted(watch.held_ms.items(), key=lambda it: -it[1])
    print("held, in ms of CPU:", ", ".join(f"{name} {ms:.1f}" for name, ms in longest if ms >= 1))
    assert watch.waits_ms["many"] <= 2 * watch.waits_ms["few"], "the wait grows with the loud clients"
    # Group coordinators have threads of their own.
    late = [name for name, ms in longest if ms > options.held_ms and name != "__consumer_offsets"]
    assert not late, f"{late} have held a serving thread for more than {options.held_ms} ms"


if __name__ == "__main__":
    main()
