"""The calm period: all faults have ended, the writers pause, and everything is judged."""

import re
import shutil
from contextlib import closing
from functools import partial
from pathlib import Path

from confluent_kafka import OFFSET_BEGINNING, Consumer, TopicPartition

from drills.life.ledger import Finding, refuse
from drills.life.plan import TopicPlan
from drills.life.records import secret
from drills.life.site import Site, patiently
from drills.life.world import World
from support.nodes import combined

# The most that one node may use in a calm period.
LIMITS = {"RssAnon": 250_000, "Threads": 100, "descriptors": 2000}


def check_all(world: World) -> str:
    """Raises the first finding. Otherwise returns a line of figures."""
    check_nodes(world)
    world.main.insist("rebalance", "--wait", "--throttle", "1GB")
    patiently(world.main.check_whole)
    for topic in world.plan.topics:
        patiently(partial(check_writes, world, topic, count_promised(world, topic)))

    with world.clients.paused(*world.plan.topics):
        for topic in world.plan.topics:
            check_topic(world, topic)
            check_protection(world, topic)
        check_backup(world)

    # The product's verdict comes last, and must agree with the ledger's.
    for site in (world.main, world.standby):
        site.insist("cluster", "status")
    check_nodes(world)
    return check_resources(world)


def count_promised(world: World, topic: TopicPlan) -> int:
    with world.clients.lock:
        return len(world.clients.ledgers[topic.name].promised())


def check_writes(world: World, topic: TopicPlan, count_before: int) -> None:
    if count_promised(world, topic) <= count_before:
        raise Finding("a writer does not go on", topic.name)


def check_nodes(world: World) -> None:
    """Checks that no client or node has ended by itself, or panicked."""
    for name, process in world.clients.processes.items():
        if process.poll() is not None:
            raise Finding("the life's own clients have crashed", name)
    for site in (world.main, world.standby):
        for node in site.servers.values():
            if node.id not in site.stopped and not node.is_running():
                raise Finding("a node fails", f"{node.file} has exited with {node.process.returncode}")
            refuse("a node panics", node.file, re.findall(r".*panicked.*", node.log()))


def check_topic(world: World, topic: TopicPlan) -> None:
    clients, ledger = world.clients, world.clients.ledgers[topic.name]

    def check_copy(site: Site) -> None:
        found = site.read(topic.name)
        with clients.lock:
            ledger.judge_contents(found)
            ledger.judge_offsets(found)
            if site is world.main:
                ledger.judge_deletions(found)

    def check_group() -> None:
        with clients.lock:
            ledger.judge_group()

    def check_progress() -> None:
        with closing(world.main.consumer(group=f"{topic.name}-progress")) as consumer:
            [committed] = consumer.committed([TopicPartition(topic.name, 0)], 10)
        with clients.lock:
            ledger.judge_progress(max(committed.offset, -1))

    # The markers of the last transaction, and the records of a mirror, may still be on their way.
    if topic.is_transactional:
        patiently(partial(check_copy, world.main))
        patiently(check_progress)
    else:
        check_copy(world.main)
    patiently(check_group)
    if topic.name in world.mirrored:
        patiently(partial(check_copy, world.standby))


def first_value(consumer: Consumer, topic: str) -> bytes:
    consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in (0, 1)])
    while message := consumer.poll(10):
        if not message.error():
            return bytes(message.value())
    raise Finding("a reader is stuck", topic)


def check_protection(world: World, topic: TopicPlan) -> None:
    if topic.kind == "masked":
        with closing(world.main.consumer("analyst")) as consumer:
            if secret(topic.name) in first_value(consumer, topic.name):
                raise Finding("a masked field is shown", topic.name)

    def check_segments() -> None:
        # What undo keeps is in folders of its own, and stays as it was deleted.
        files = [file for node in world.main.brokers for file in node.data.glob(f"{topic.name}-[0-9]/*.log")]
        refuse("records are in clear", topic.name, (file for file in files if has_text(file, secret(topic.name))))

    if topic.name in world.encrypted_late:
        patiently(check_segments)

    if topic.kind == "encrypted":
        nodes = [*world.main.brokers, *world.standby.brokers]
        files = [file for node in nodes for file in node.data.glob(f"{topic.name}-*/**/*.log")]
        files += [file for file in world.backups.rglob("*") if file.is_file()]
        refuse("records are in clear", topic.name, (file for file in files if has_text(file, secret(topic.name))))


def has_text(file: Path, text: bytes) -> bool:
    try:
        return text in file.read_bytes()
    except FileNotFoundError:
        return False


def check_backup(world: World) -> None:
    """Adds to the backups, and restores the last one into a new cluster."""
    world.main.insist(*world.backup_command())
    site = Site(world.directory / "restored", combined(1), world.plan, world.main.program, world.journal)
    try:
        site.begin()
        options = ["--replication-factor", 1, "--encryption-keys", site.keys]
        if not (said := site.tool("restore", "--from", world.backups, *options)).is_done:
            raise Finding("a backup is not restored", said.text)
        for topic in world.plan.topics:
            found = site.read(topic.name)
            with world.clients.lock:
                world.clients.ledgers[topic.name].judge_contents(found)
    finally:
        site.end()
    site.remove_disks()
    shutil.rmtree(site.directory)


def check_resources(world: World) -> str:
    used = {}
    for node in world.main.servers.values():
        process = Path(f"/proc/{node.process.pid}")
        figures = re.findall(r"^(RssAnon|Threads):\s+(\d+)", (process / "status").read_text(), re.MULTILINE)
        used[node.id] = {name: int(it) for name, it in figures} | {"descriptors": len(list((process / "fd").iterdir()))}
        refuse("a node uses too much", node.file, (it for it in used[node.id].items() if it[1] > LIMITS[it[0]]))
    return "; ".join(f"{id_}: {it['RssAnon'] >> 10} MB, {it['descriptors']} files" for id_, it in used.items())
