"""For each rule, a fault that breaks it. `scripts/life --plant` checks that a real life finds each.

Most harm the cluster behind the ledger's back. Where only a faulty broker could do the harm, the plant changes what a
client has reported instead, or puts a lying program in the place of the tools.
"""

import shutil
import signal
import socket
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from random import Random

from confluent_kafka import Producer

from drills.life import plan
from drills.life.acts import access, mirrors, topics
from drills.life.acts.nodes import roll
from drills.life.checks import calm, copies, ending, nodes, protection, records, status
from drills.life.faults import processes
from drills.life.ledger import Ledger
from drills.life.operators import Operator
from drills.life.patience import Patience, patiently
from drills.life.plan import JAVA, LIBRDKAFKA, TopicPlan
from drills.life.records import secret, value
from drills.life.rules import Rule, refuse
from drills.life.watchers import watch_writes
from drills.life.world import World
from support.node import binary


def some_topic(name: str, kind: str = "plain", table: str = "") -> TopicPlan:
    return TopicPlan(
        name, frozenset([kind]), 3, name == "whole0", name == "copied0", table, LIBRDKAFKA, JAVA, "classic"
    )


LOSING, DOUBLING, WHOLE, COPIED = (some_topic(name) for name in ("losing0", "doubling0", "whole0", "copied0"))
MASKED, ENCRYPTED = some_topic("masked0", "masked"), some_topic("encrypted0", "encrypted")
TABLED = some_topic("tabled0", table="schema")
TOPICS = (LOSING, DOUBLING, WHOLE, COPIED, MASKED, ENCRYPTED, TABLED)

#: Each plant does its harm, and then runs the act or the check of a life that must notice. The writers are paused.
#: Some harm stays, so the order matters.
PLANTS: dict[str, Callable[[World], object]] = {}


def plant(rule: Rule) -> Callable[[Callable[[World], object]], Callable[[World], object]]:
    return lambda function: PLANTS.setdefault(rule.name.lower(), function)


@contextmanager
def misreported(world: World, topic: TopicPlan) -> Iterator[Ledger]:
    """A copy of the topic's ledger stands in for it during the block."""
    true = world.clients.ledgers[topic.name]
    transactions = {outcome: list(ranges) for outcome, ranges in true.transactions.items()}
    false = replace(true, acknowledged=dict(true.acknowledged), transactions=transactions, confirmed_starts={})
    world.clients.ledgers[topic.name] = false
    try:
        yield false
    finally:
        world.clients.ledgers[topic.name] = true


@contextmanager
def false_tools(world: World, script: str) -> Iterator[None]:
    """A shell script stands in for the tools during the block."""
    program = world.write_file("false-tool", f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    world.main.program = str(program)
    try:
        yield
    finally:
        world.main.program = binary()


def delete_unnoticed(world: World, topic: TopicPlan) -> None:
    file = world.file_of_partitions({"topic": topic.name, "partition": 0, "offset": 5})
    world.main.must("delete-records", "--offset-json-file", file)


@plant(Rule.REORDERED)
def swap_records(world: World) -> None:
    first, second, *rest = world.main.view.read(WHOLE.name)
    world.clients.ledgers[WHOLE.name].judge_contents([second, first, *rest[::-1]])


@plant(Rule.MOVED)
def tell_wrong_offset(world: World) -> None:
    with misreported(world, COPIED) as ledger:
        ledger.acknowledged[3] = ledger.acknowledged[3]._replace(offset=999)
        records.check_topic(world, COPIED)


@plant(Rule.ABORTED_SHOWN)
def commit_instead_of_abort(world: World) -> None:
    with misreported(world, WHOLE) as ledger:
        ledger.transactions["aborted"].append(ledger.transactions["committed"].pop())
        records.check_topic(world, WHOLE)


@plant(Rule.HALF_TRANSACTION)
def abort_half(world: World) -> None:
    with misreported(world, WHOLE) as ledger:
        ledger.transactions["doubtful"].append(range(ledger.transactions["aborted"].pop(0).start, 20))
        records.check_topic(world, WHOLE)


@plant(Rule.DELETED_SHOWN)
def confirm_no_deletion(world: World) -> None:
    with misreported(world, COPIED) as ledger:
        ledger.confirmed_starts = {0: 5, 1: 5}
        records.check_topic(world, COPIED)


@plant(Rule.SKIPPED)
def withhold_record(world: World) -> None:
    with misreported(world, COPIED) as ledger:
        ledger.delivered = ledger.delivered - {3}
        records.check_group(world, COPIED)


@plant(Rule.TRANSACTION_OFFSET)
def rewind_group(world: World) -> None:
    group = ["--group", f"{WHOLE.name}-progress", "--topic", WHOLE.name]
    world.main.must("consumer-groups", "--reset-offsets", "--to-earliest", "--execute", *group)
    records.check_progress(world, WHOLE)


@plant(Rule.MIRROR)
def delete_copy(world: World) -> None:
    mirrors.start_mirror(world, COPIED)
    world.standby.must("topics", "--delete", "--topic", COPIED.name)
    patiently(lambda: refuse(Rule.LEFTOVERS, COPIED.name, world.standby.view.partitions(COPIED.name)))
    copies.check_mirror(world, COPIED)


@plant(Rule.TABLE)
def erase_unnoticed(world: World) -> None:
    words = ["--column", "number", "--values", world.write_file("values", "3\n"), "--execute"]
    world.main.insist("tables", "--erase", f"kafka.{TABLED.name}", *words)
    copies.check_table(world, TABLED)


@plant(Rule.BACKUP)
def damage_backup(world: World) -> None:
    largest = max((file for file in world.backups.rglob("*") if file.is_file()), key=lambda it: it.stat().st_size)
    largest.write_bytes(bytes(largest.stat().st_size))
    copies.check_backup(world)


@plant(Rule.LOST)
def lose_records(world: World) -> None:
    delete_unnoticed(world, LOSING)
    records.check_topic(world, LOSING)


@plant(Rule.DOUBLED)
def write_again(world: World) -> None:
    producer = Producer(world.main.client())
    producer.produce(DOUBLING.name, value(DOUBLING.name, 3))
    producer.flush()
    records.check_topic(world, DOUBLING)


@plant(Rule.IN_CLEAR)
def leave_clear_object(world: World) -> None:
    world.main.store.write("clear", secret(ENCRYPTED.name))
    protection.check_encryption(world, ENCRYPTED)


@plant(Rule.UNMASKED)
def lift_mask(world: World) -> None:
    world.main.must("configs", "--alter", "--topic", MASKED.name, "--delete-config", "masked.tags")
    keep_checking(lambda: protection.check_mask(world, MASKED))


def keep_checking(check: Callable[[], object]) -> None:
    """Repeats a check that must fail as soon as a change has reached the brokers."""
    deadline = time.monotonic() + Patience.brief()
    while time.monotonic() < deadline:
        check()


def forget_change(world: World, act: Callable[[Operator], None]) -> None:
    world.desk.facts.clear()
    with false_tools(world, "exit 0"):
        for seed in range(10):
            act(Operator(world, Random(seed)))
    for name, fact in world.desk.facts.items():
        fact.judge(name)


@plant(Rule.ACCESS)
def give_no_right(world: World) -> None:
    forget_change(world, access.change_right)


@plant(Rule.FORGOTTEN)
def change_no_setting(world: World) -> None:
    forget_change(world, topics.change_setting)


@plant(Rule.FALSE_WORD)
def roll_no_node(world: World) -> None:
    with false_tools(world, "exit 0"):
        roll(Operator(world, Random(0)))


@plant(Rule.REFUSED)
def refuse_all(world: World) -> None:
    with false_tools(world, "exit 1"):
        ending.delete_all(world)


@plant(Rule.PANIC)
def panic(world: World) -> None:
    with open(world.main.brokers[0].file + ".log", "a") as log:
        log.write("thread 'main' panicked\n")
    nodes.check_running(world)


@plant(Rule.NO_ALARM)
def call_all_well(world: World) -> None:
    with false_tools(world, "exit 0"):
        processes.check_alarm(world, world.main.brokers[0])


@plant(Rule.RESOURCES)
def leak_descriptors(world: World) -> None:
    with ExitStack() as leaked:
        for _ in range(2 * nodes.LIMITS["descriptors"]):
            leaked.enter_context(socket.create_connection(("127.0.0.1", world.main.brokers[0].port)))
        nodes.check_resources(world)


@plant(Rule.REPLICAS)
def change_replica(world: World) -> None:
    """Gives a follower the segments of another topic, which has other records at the same offsets."""
    site = world.main
    own, other = site.view.partitions(DOUBLING.name)[0], site.view.partitions(COPIED.name)[0]
    node, donor = site.servers[next(it for it in own.replicas if it != own.leader)], site.servers[other.leader]
    site.halt(node, signal.SIGTERM)
    [log] = node.data.glob(f"*/{DOUBLING.name}-0")
    for file in log.glob("0*"):
        file.unlink()
    for file in sorted(donor.data.glob(f"*/{COPIED.name}-0/*.log"))[:1]:
        shutil.copy(file, log)
    site.launch(node)
    keep_checking(lambda: records.check_replicas(world))


@plant(Rule.WRITES_STOP)
def hold_writers(world: World) -> None:
    watch_writes(world, Random(0))


@plant(Rule.READS_STOP)
def damage_table(world: World) -> None:
    for key in [key for key in list(world.main.store.objects) if key.endswith(".parquet")]:
        world.main.store.write(key, b"")
    copies.rows_of(world, TABLED)


@plant(Rule.LEFTOVERS)
def keep_files(world: World) -> None:
    with false_tools(world, "exit 0"):
        ending.delete_all(world)
    ending.check_files(world)


@plant(Rule.NODE_FAILS)
def kill_unnoticed(world: World) -> None:
    world.main.brokers[3].kill()
    nodes.check_running(world)


@plant(Rule.FALSE_ALARM)
def freeze_unnoticed(world: World) -> None:
    world.main.brokers[3].process.send_signal(signal.SIGSTOP)
    status.check_well(world, world.main)


@plant(Rule.NOT_WHOLE)
def keep_broker_away(world: World) -> None:
    world.main.brokers[3].kill()
    keep_checking(world.main.view.check_whole)


def try_out(names: list[str]) -> int:
    """Begins a life that has no finding, and plants the faults one after the other. Returns the exit code."""
    chosen = replace(plan.choose(0), layout="combined", security="SASL_PLAINTEXT", has_racks=False, topics=TOPICS)
    world = World(Path(tempfile.mkdtemp(prefix="life-plants-")), chosen, binary())
    missed = []
    try:
        world.begin()
        calm.judge(world)
        if world.journal.findings:
            return 1
        # A planted fault does not pass, so a long wait would only cost time.
        Patience.calm_seconds = 5
        with world.clients.paused(*TOPICS):
            for name in [name for name in PLANTS if name in names]:
                world.journal.findings.clear()
                with world.journal.judging():
                    PLANTS[name](world)
                if all(rule != Rule[name.upper()] for rule, _ in world.journal.findings):
                    missed.append(name)
    finally:
        world.end()
    print(f"{len(names) - len(missed)} of {len(names)} planted faults were found. Missed: {missed or 'none'}.")
    return 1 if missed else 0
