"""Acts on all else that a cluster keeps: quotas, features, schemas, declared files, replays and backups."""

import json
import re
import uuid
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial

from confluent_kafka import KafkaError, Message, Producer

from drills.life.desk import NotNow
from drills.life.operators import Operator, Outcome, act
from drills.life.patience import patiently
from drills.life.records import SCHEMA
from drills.life.rules import Finding, Rule, refuse
from drills.life.site import Site
from support.dead_letters import write_letter


def printed(site: Site, pattern: str, *words: object, connection: Sequence[object] | None = None) -> str | None:
    """The first group of a pattern in the output of a command."""
    found = re.search(pattern, site.must(*words, connection=connection))
    return found[1] if found else None


def set_quota(operator: Operator, rate: int, change: Callable[[], Outcome]) -> None:
    read = partial(
        printed, operator.world.main, r"producer_byte_rate=(\d+)", "configs", "--describe", "--client", "batch"
    )
    operator.set_fact("the quota of batch", str(rate), read, change)


@act("configs")
def change_quota(operator: Operator) -> None:
    rate = operator.dice.randrange(1000, 9999)
    words = ["--alter", "--client", "batch", "--add-config", f"producer_byte_rate={rate}"]
    set_quota(operator, rate, partial(operator.give, "configs", *words))


@act("client-metrics")
def subscribe_to_metrics(operator: Operator) -> None:
    interval, name = operator.dice.randrange(5000, 60_000), ["--name", "life"]
    read = partial(printed, operator.world.main, r"interval.ms=(\d+)", "client-metrics", "--describe", *name)
    words = ["--alter", *name, "--metrics", "org.apache.kafka.producer.", "--interval", interval]
    operator.set_fact("the interval of metrics", str(interval), read, partial(operator.give, "client-metrics", *words))


@act("features")
def switch_feature(operator: Operator) -> None:
    feature, level = "streams.version", operator.dice.randrange(2)
    pattern = rf"{feature}\s.*FinalizedVersionLevel: (\d+)"
    read = partial(printed, operator.world.main, pattern, "features", "describe")
    change = partial(operator.give, "features", ["downgrade", "upgrade"][level], "--feature", f"{feature}={level}")
    operator.set_fact(f"the level of {feature}", str(level), read, change)


def some_schema(operator: Operator) -> tuple[str, str]:
    """A schema with a field that no other has, and that field's name."""
    name, schema = f"field{operator.dice.randrange(1 << 30)}", json.loads(SCHEMA)
    schema["fields"].append({"name": name, "type": "int", "default": 0})
    return json.dumps(schema), name


def set_schema(operator: Operator, field: str | None, change: Callable[[], Outcome]) -> None:
    def read() -> str | None:
        said = operator.world.main.tool("schemas", "show", "notes-value", connection=operator.world.registry())
        found = re.search(r"field\d+", said.text)
        return found[0] if found else None

    operator.set_fact("the latest schema of notes", field, read, change)


@act("schemas")
def register_schema(operator: Operator) -> None:
    world, (schema, field) = operator.world, some_schema(operator)
    words = ["register", "notes-value", world.write_file("notes.avsc", schema)]
    set_schema(operator, field, partial(operator.give, "schemas", *words, connection=world.registry()))


@act("apply")
def apply_file(operator: Operator) -> None:
    """Declares a topic, and checks that `plan` then finds no difference."""
    world, size = operator.world, operator.dice.randrange(1 << 20, 1 << 21)
    declared = {"owner": "life", "topics": {"declared": {"partitions": 1, "config": {"max.message.bytes": size}}}}
    file = world.write_file("cluster.yaml", json.dumps(declared))

    def change() -> Outcome:
        is_certain = not any(fact.doubtful[:-1] for name, fact in list(world.desk.facts.items()) if name == matter)
        harm_before, outcome = world.harm.ended, operator.give("apply", file)
        said = world.main.tool("plan", file)
        if is_certain and outcome.is_certain and world.harm.begun == harm_before and said.code == 4:
            raise Finding(Rule.FALSE_WORD, "vltava apply", f"it has succeeded, but the plan is: {said.text}")
        return outcome

    def read() -> str | None:
        view = world.main.view
        return view.setting("declared", "max.message.bytes") if view.partitions("declared") else None

    matter = "the declared topic"
    operator.set_fact(matter, str(size), read, change)


def write_dead_letter(operator: Operator) -> None:
    """Writes a letter for a record of `jobs` that is gone."""
    site, offset = operator.world.main, operator.dice.randrange(1 << 30, 1 << 40)
    for topic, settings in [("jobs", []), ("dlq.jobs", ["--config=errors.deadletterqueue.group.enable=true"])]:
        if not site.tool("topics", "--create", "--if-not-exists", "--topic", topic, *settings).is_done:
            raise NotNow
    producer = Producer(site.client() | {"log_level": 0, "message.timeout.ms": 5000, "enable.idempotence": True})
    write_letter(producer, "dlq.jobs", f"jobs-0@{offset}", f"job {offset}")
    producer.flush()


def read_jobs(operator: Operator) -> set[bytes]:
    counts = Counter(value for _, _, value in operator.world.main.view.values("jobs", seconds=5))
    with operator.world.journal.judging():
        refuse(Rule.DOUBLED, "jobs", (value for value, count in counts.items() if count > 1))
    return set(counts)


@act("dead-letters")
def send_dead_letters_back(operator: Operator) -> None:
    """No letter may be sent twice. One whose sending was interrupted may stay unsent (`Allowed.UNCERTAIN_LETTER`)."""
    write_dead_letter(operator)
    operator.give("dead-letters", "dlq.jobs", "--topic", "jobs", "--execute")
    read_jobs(operator)


def replay_sales(operator: Operator, replay: Callable[[], Outcome]) -> None:
    """Writes some sales, and has the failed ones replayed. Each must arrive in its partition once, and no other."""
    site, name = operator.world.main, uuid.uuid4().hex
    for topic in ("sales", "sales.retry"):
        if not site.tool("topics", "--create", "--if-not-exists", "--topic", topic, "--partitions", 2).is_done:
            raise NotNow
    wanted: set[tuple[int, bytes]] = set()

    def note(error: KafkaError | None, record: Message) -> None:
        if error is None and b"failed" in (value := record.value() or b""):
            wanted.add((record.partition() or 0, value))

    producer = Producer(site.client() | {"log_level": 0, "message.timeout.ms": 5000, "enable.idempotence": True})
    for number in range(20):
        sale = {"id": f"{name}-{number}", "state": operator.dice.choice(["failed", "paid"])}
        producer.produce("sales", json.dumps(sale), partition=number % 2, on_delivery=note)
    producer.flush()
    outcome = replay()

    def check() -> None:
        copies = Counter((partition, value) for partition, _, value in site.view.values("sales.retry", seconds=5))
        with operator.world.journal.judging():
            refuse(Rule.DOUBLED, "sales.retry", (copy for copy, count in copies.items() if count > 1))
            refuse(Rule.FALSE_WORD, "a replay's choice", (copy for copy in copies if b"failed" not in copy[1]))
        if outcome.is_done:
            refuse(Rule.FALSE_WORD, "a replay's success", wanted - set(copies))

    patiently(check)


@act("replay")
def replay_records(operator: Operator) -> None:
    words = ["--topic", "sales", "--to", "sales.retry", "--field", "state=failed", "--execute"]
    replay_sales(operator, partial(operator.give, "replay", *words))


@act("backup", "restore")
def back_up(operator: Operator) -> None:
    """Adds to the backups that the next calm period restores. The manual forbids two at once into one place."""
    with operator.world.desk.claim("a backup"):
        seconds = operator.dice.choice([0, operator.dice.uniform(0.05, 1)])
        operator.world.main.tool(*operator.world.backup_command(), seconds=seconds)
