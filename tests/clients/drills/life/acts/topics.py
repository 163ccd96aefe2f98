"""Acts on topics: their partitions, settings, keys and records."""

import json
import re
import time
from collections import Counter
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial

from confluent_kafka import KafkaException, Producer

from drills.life.desk import NotNow
from drills.life.ledger import KEYS
from drills.life.operators import Operator, Outcome, act
from drills.life.patience import Patience, patiently
from drills.life.plan import KINDS, RACKS, TopicPlan
from drills.life.records import value
from drills.life.rules import Finding, Rule, refuse

PARTITIONS_MAX = 8
# The age from which `delete_old_records` deletes a record.
KEPT_MS = 15 * 60_000
SHORT_RETENTION_MS = 60_000
# How exact the times of `vltava topic-usage` are.
USAGE_SECONDS = 10
# Settings that change no promise, with their values. None removes the setting.
SETTINGS: dict[str, list[str | None]] = {
    "segment.ms": ["1000", "10000", None],
    "compression.type": ["lz4", "zstd", None],
    "flush.messages": ["1", "999", None],
    "max.message.bytes": ["2000000", None],
    "leader.racks": [*sorted(set(RACKS.values())), None],
}


def next_partition_count(operator: Operator) -> tuple[TopicPlan, int]:
    # In a table of last values, keys must not change their partitions.
    topic = operator.topic(lambda it: it.table != "last")
    if not 0 < (count := len(operator.world.main.view.partitions(topic.name))) < PARTITIONS_MAX:
        raise NotNow
    return topic, count + 1


def set_partition_count(operator: Operator, topic: TopicPlan, count: int, change: Callable[[], Outcome]) -> None:
    view = operator.world.main.view
    operator.set_fact(f"the partitions of {topic.name}", count, lambda: len(view.partitions(topic.name)), change)


@act("topics", is_ordinary=True)
def add_partition(operator: Operator) -> None:
    topic, count = next_partition_count(operator)
    change = partial(operator.give, "topics", "--alter", "--topic", topic.name, "--partitions", count)
    set_partition_count(operator, topic, count, change)


def set_setting(operator: Operator, topic: TopicPlan, key: str, wanted: object, change: Callable[[], Outcome]) -> None:
    read = partial(operator.world.main.view.setting, topic.name, key)
    operator.set_fact(f"{key} of {topic.name}", wanted, read, change)


def some_setting(operator: Operator) -> tuple[str, str | None]:
    key = operator.dice.choice([key for key in SETTINGS if key != "leader.racks" or operator.world.plan.has_racks])
    return key, operator.dice.choice(SETTINGS[key])


@act("configs", is_ordinary=True)
def change_setting(operator: Operator) -> None:
    topic = operator.topic()
    key, wanted = some_setting(operator)
    words = ["--add-config", f"{key}={wanted}"] if wanted else ["--delete-config", key]
    set_setting(
        operator, topic, key, wanted, partial(operator.give, "configs", "--alter", "--topic", topic.name, *words)
    )


@act("configs", "master-keys")
def give_master_key(operator: Operator) -> None:
    """Gives a new master key to a topic, which may have had none."""
    world = operator.world

    def fits(topic: TopicPlan) -> bool:
        stays_clear = "diskless" in topic.kinds or ("tiered" in topic.kinds and not world.plan.encrypts_bucket)
        return "encrypted" in topic.kinds or not (stays_clear or topic.may_be_mirrored or topic.table)

    topic, key = operator.topic(fits), f"key{operator.dice.randrange(1 << 30)}"
    line = world.main.must("master-keys", "new", key, connection=[])
    with world.keys.open("a") as keys:
        keys.write(line + "\n")
    # The brokers read the changed file within seconds.
    time.sleep(operator.dice.uniform(0, 3))
    if operator.give("configs", "--alter", "--topic", topic.name, "--add-config", f"encryption.key={key}").is_done:
        operator.remember(topic, "encrypted")


def delete_before(operator: Operator, topic: TopicPlan, offsets: Mapping[int, int]) -> dict[int, int]:
    """Runs `delete-records`, where -1 stands for all records. Returns the starts that it has confirmed."""
    world, is_open = operator.world, -1 in offsets.values()
    with world.clients.ledger(topic) as ledger:
        ledger.take_deletion(offsets, is_confirmed=False)
        ledger.open_deletions += is_open
    operator.remember(topic, "shortened")

    file = world.file_of_partitions(
        *({"topic": topic.name, "partition": at, "offset": it} for at, it in offsets.items())
    )
    outcome = operator.give("delete-records", "--offset-json-file", file)
    found = re.findall(r"-(\d+)\s+low_watermark: (\d+)", outcome.text)
    starts = dict(sorted((int(partition), int(start)) for partition, start in found))
    with world.clients.ledger(topic) as ledger:
        # A start beyond the offset that was named would be no excuse for a loss.
        ledger.take_deletion(starts if is_open else {at: offsets[at] for at in starts}, is_confirmed=True)
        if is_open and outcome.is_certain and len(found) == len(offsets) * len(outcome.runs):
            ledger.open_deletions -= 1
    return starts


def may_be_shortened(topic: TopicPlan) -> bool:
    return "compacted" not in topic.kinds


@act("delete-records", is_ordinary=True)
def delete_records(operator: Operator) -> None:
    topic = operator.topic(may_be_shortened)
    with operator.world.clients.ledger(topic) as ledger:
        if not (promised := ledger.promised()):
            raise NotNow
    partition, offset, _ = operator.dice.choice(promised[: 1 + len(promised) // 2])
    delete_before(operator, topic, {partition: -1 if operator.dice.random() < 0.1 else offset})


def delete_old_records(operator: Operator) -> None:
    """Runs between storms. Without it, segments pile up in a long life, and their memory would hide a leak."""
    for topic in filter(may_be_shortened, operator.world.plan.topics):
        view = operator.world.main.view
        starts = patiently(partial(view.starts, topic.name))
        young = patiently(partial(view.first_younger, topic.name, KEPT_MS))
        if offsets := {partition: it for partition, it in young.items() if it > starts.get(partition, it)}:
            delete_before(operator, topic, offsets)


@act("configs")
def shorten_retention(operator: Operator) -> None:
    world = operator.world
    # A mirror would run the retention by its own clock.
    topic = operator.topic(lambda it: may_be_shortened(it) and not it.may_be_mirrored)
    command = ["configs", "--alter", "--topic", topic.name]
    with world.desk.claim(matter := f"the retention of {topic.name}"):
        with world.clients.ledger(topic) as ledger:
            ledger.open_deletions += 1
            ledger.short_retention_ms = SHORT_RETENTION_MS
        operator.remember(topic, "shortened")
        world.desk.chores[matter] = partial(world.main.insist, *command, "--delete-config", "retention.ms")
        operator.give(*command, "--add-config", f"retention.ms={SHORT_RETENTION_MS}")


@act("keys", is_ordinary=True)
def count_keys(operator: Operator) -> None:
    """The keys' records must add up, and an answer that is called exact must have each record that is still kept."""
    world, topic = operator.world, operator.topic()
    with world.desk.claim(f"what undo keeps of {topic.name}"):
        harm_before = world.harm.ended
        with world.clients.ledger(topic) as ledger:
            promised = ledger.promised()
        said = world.main.tool("keys", topic.name, "--top", KEYS, "--json", seconds=Patience.brief() / 2)
    if not said.is_done:
        return

    report = json.loads(said.text.splitlines()[0])
    counts = Counter({int(row["key"]): row["records"] for row in report["byRecords"]})
    if counts.total() + report["aborted"]["records"] != report["total"]["records"]:
        raise Finding(Rule.FALSE_WORD, "vltava keys", f"the records of {topic.name} do not add up: {report}")

    # A broker that is cut off, or a cluster whose writers have moved, may not know the newest records.
    is_current = world.harm.begun == harm_before and not topic.may_be_mirrored
    if report["accuracy"] == "exact" and is_current and "compacted" not in topic.kinds:
        # Each topic begins with two partitions. The broker that was asked may not know a later one yet.
        known = {0, 1, *map(int, report["partitions"])}
        with world.clients.ledger(topic) as ledger:
            kept = Counter(it.number % KEYS for it in promised if it.partition in known and ledger.is_kept(it))
        refuse(Rule.FALSE_WORD, "vltava keys", (kept - counts).items())


def use_briefly(operator: Operator, name: str, create: Callable[[], Outcome]) -> None:
    """Creates a topic, writes to it, and deletes it later. Its name has had other topics before."""
    world = operator.world
    with world.desk.claim(name):
        world.desk.chores[name] = partial(world.main.insist, "topics", "--delete", "--if-exists", "--topic", name)
        if create().is_done:
            producer = Producer(world.main.client() | {"log_level": 0, "message.timeout.ms": 3000})
            with suppress(KafkaException):
                for number in range(20):
                    producer.produce(name, value(name, number), str(number))
            producer.flush()


@act("topics")
def use_topic_briefly(operator: Operator) -> None:
    name = f"brief{operator.dice.randrange(2)}"
    kind = operator.dice.choice([kind for kind in KINDS if kind not in ("validated", "masked")])
    words = ["--topic", name, "--partitions", 3, *(f"--config={key}={it}" for key, it in KINDS[kind].items())]
    use_briefly(operator, name, partial(operator.give, "topics", "--create", *words))


@act("topic-usage")
def look_for_unused_topics(operator: Operator) -> None:
    """A topic whose ledger has just grown must have a recent write and read, and must not be called unused."""
    world = operator.world

    def progress(topic: TopicPlan) -> dict[str, int]:
        with world.clients.ledger(topic) as ledger:
            return {"lastWrite": len(ledger.acknowledged), "lastRead": len(ledger.delivered)}

    harm_before, before = world.harm.ended, {topic.name: progress(topic) for topic in world.plan.topics}
    # A client may learn of a request some time after the broker has seen it.
    earliest_ms = (time.time() - USAGE_SECONDS - Patience.brief() / 2) * 1000
    time.sleep(2 * Patience.factor)
    after = {topic.name: progress(topic) for topic in world.plan.topics}
    said = world.main.tool("topic-usage", "--json")
    # A broker that is killed forgets its last seconds.
    if not said.is_done or world.harm.begun != harm_before:
        return

    listed = {topic["name"]: topic for topic in json.loads(said.text.splitlines()[0])["topics"]}
    uses = [(name, use) for name, counts in after.items() for use, count in counts.items() if count > before[name][use]]
    missed = [(name, use) for name, use in uses if (listed.get(name, {}).get(use) or 0) < earliest_ms]
    refuse(Rule.FALSE_WORD, "vltava topic-usage", [(use, listed.get(name, name)) for name, use in missed])
    unused = [listed[name] for name, _ in uses if (listed[name]["unusedSince"] or earliest_ms) < earliest_ms]
    refuse(Rule.FALSE_WORD, "vltava topic-usage", unused)


@act()
def finish_chore(operator: Operator) -> None:
    """Does something that was left for later, such as the end of a drain or a pause."""
    if chores := sorted(operator.world.desk.chores):
        operator.world.desk.finish(operator.dice.choice(chores))
