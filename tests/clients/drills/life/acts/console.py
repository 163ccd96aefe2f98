"""The acts of the other files, done in the web console. They set the same facts, and so are judged alike."""

import json
import uuid
from collections.abc import Callable
from functools import partial
from typing import Any

from drills.life.acts import access, groups, mirrors, services, topics, undo
from drills.life.console import Console
from drills.life.desk import NotNow
from drills.life.operators import Operator, Outcome, act
from drills.life.patience import patiently
from drills.life.plan import TopicPlan
from drills.life.rules import Finding, Rule, refuse
from drills.life.settings import SCRAM
from drills.life.site import Site


def open_console(operator: Operator, site: Site | None = None) -> Console:
    site = site or operator.world.main
    return Console(site, operator.dice.choice(site.brokers).id)


def button(operator: Operator, console: Console, call: str, /, **fields: object) -> Callable[[], Outcome]:
    """A button that makes one change, however carelessly it is pressed."""
    return partial(operator.carelessly, partial(console.ask, call, fields, str(uuid.uuid4())))


@act("console:topic-extend", is_ordinary=True)
def console_add_partition(operator: Operator) -> None:
    topic, count = topics.next_partition_count(operator)
    change = button(operator, open_console(operator), "topic-extend", topic=topic.name, partitions=count)
    topics.set_partition_count(operator, topic, count, change)


@act("console:configs-alter")
def console_change_setting(operator: Operator) -> None:
    topic, (key, wanted) = operator.topic(), topics.some_setting(operator)
    fields = {"type": "topic", "name": topic.name, "configs": {key: wanted}}
    topics.set_setting(
        operator, topic, key, wanted, button(operator, open_console(operator), "configs-alter", **fields)
    )


@act("console:topic-empty")
def console_empty_topic(operator: Operator) -> None:
    """Only the records that the page has shown may go."""
    topic, console = operator.topic(topics.may_be_shortened), open_console(operator)
    shown = console.look("topic", topic=topic.name)
    if None in (ends := [it["end"] for it in shown["partitions"]]):
        raise NotNow
    with operator.world.clients.ledger(topic) as ledger:
        ledger.take_deletion(dict(enumerate(ends)), is_confirmed=False)
    operator.remember(topic, "shortened")
    if button(operator, console, "topic-empty", topic=topic.name, id=shown["id"], ends=ends)().is_done:
        with operator.world.clients.ledger(topic) as ledger:
            ledger.take_deletion(dict(enumerate(ends)), is_confirmed=True)


@act("console:topic-create")
def console_create_topic(operator: Operator) -> None:
    console, name = open_console(operator), f"brief{operator.dice.randrange(2)}"
    topics.use_briefly(operator, name, button(operator, console, "topic-create", topic=name, partitions=2, replicas=3))


@act("console:topic-delete", "console:act-undo")
def console_delete_and_undo(operator: Operator) -> None:
    def delete(topic: TopicPlan) -> None:
        console = open_console(operator)
        topic_id = console.look("topic", topic=topic.name)["id"]
        if not button(operator, console, "topic-delete", topic=topic.name, id=topic_id)().is_done:
            undo.delete_topic(operator.world, topic)

    def restore(deletion: str) -> bool:
        try:
            console = open_console(operator)
            plan = console.look("act-undo", id=deletion)["plan"]
        except NotNow:
            return False
        return button(operator, console, "act-undo", id=deletion, confirmed=plan)().is_done

    undo.delete_and_restore(operator, delete, restore)


@act("console:group-commit", "console:group-delete")
def console_reset_offsets(operator: Operator) -> None:
    """The offset that the preview has shown must be the one that is committed."""
    topic, console = operator.topic(), open_console(operator)
    group = groups.idle_group(topic)
    if operator.dice.random() < 0.3:
        groups.set_offset(operator, topic, -1, button(operator, console, "group-delete", group=group))
        return
    preview = console.look("group-reset", group=group, topic=topic.name, partition=0, to="latest")
    for shown in preview["offsets"]:
        groups.set_offset(
            operator, topic, shown["new"], button(operator, console, "group-commit", plan=preview["plan"])
        )


@act("console:acl-create", "console:acl-delete", "console:acl-preset")
def console_change_right(operator: Operator) -> None:
    access.need_logins(operator)
    topic, is_given = operator.topic().name, operator.dice.random() < 0.5
    acl = {"resourceType": "Topic", "patternType": "Literal", "name": topic, "principal": "User:guest", "host": "*"}
    acl |= {"operation": "Read", "permission": "Allow"}
    console = open_console(operator)
    change = button(operator, console, "acl-create" if is_given else "acl-delete", **acl)
    if is_given and operator.dice.random() < 0.5:
        preset = {"principal": "User:guest", "preset": "DeveloperRead", "names": {"Topic": topic}}
        change = button(operator, console, "acl-preset", **preset)
    access.set_right(operator, topic, is_given, change)


@act("console:user-set", "console:user-delete")
def console_change_password(operator: Operator) -> None:
    access.need_logins(operator)
    password = operator.dice.choice([*access.PASSWORDS, None])
    fields = {"user": "visitor", "mechanism": SCRAM, "password": password or ""}
    change = button(operator, open_console(operator), "user-set" if password else "user-delete", **fields)
    access.set_password(operator, password, change)


@act("console:quota-alter")
def console_change_quota(operator: Operator) -> None:
    console, rate, entity = open_console(operator), operator.dice.randrange(1000, 9999), {"client-id": "batch"}
    seen: Any = next((it["values"] for it in console.look("quotas")["quotas"] if it["entity"] == entity), {})
    change = button(operator, console, "quota-alter", entity=entity, values={"producer_byte_rate": rate}, seen=seen)
    services.set_quota(operator, rate, change)


@act("console:schema-register")
def console_register_schema(operator: Operator) -> None:
    schema, field = services.some_schema(operator)
    fields = {"subject": "notes-value", "type": "AVRO", "schema": schema}
    services.set_schema(operator, field, button(operator, open_console(operator), "schema-register", **fields))


@act("console:schema-delete")
def console_delete_schemas(operator: Operator) -> None:
    services.set_schema(
        operator, None, button(operator, open_console(operator), "schema-delete", subject="notes-value")
    )


@act("console:schema-configure")
def console_set_compatibility(operator: Operator) -> None:
    world, level = operator.world, operator.dice.choice(["FORWARD", "FULL", "NONE"])

    def read() -> str | None:
        words = ["schemas", "level", "other-value"]
        return services.printed(world.main, r"([A-Z]{4,})", *words, connection=world.registry())

    fields = {"subject": "other-value", "setting": "compatibility", "value": level}
    operator.set_fact(
        "a level of compatibility", level, read, button(operator, open_console(operator), "schema-configure", **fields)
    )


@act("console:message-send-again")
def console_send_again(operator: Operator) -> None:
    """One press, however careless, adds at most one copy."""
    console, view = open_console(operator), operator.world.main.view
    if not operator.world.main.tool("topics", "--create", "--if-not-exists", "--topic", "repeats").is_done:
        raise NotNow
    text = f"typed {uuid.uuid4()}"
    place = {"topic": "repeats"} | console.look("message-send", topic="repeats", value=text)
    button(operator, console, "message-send-again", timestamp=console.look("message", **place)["timestamp"], **place)()
    refuse(Rule.DOUBLED, "repeats", [it for it in view.values("repeats", seconds=5) if it[2] == text.encode()][2:])


@act("console:message-send", "console:dead-letter-step")
def console_send_records(operator: Operator) -> None:
    """Sends a record and the dead letters. Each must arrive at most once, and a confirmed record must be there."""
    console, text = open_console(operator), f"typed {uuid.uuid4()}"
    services.write_dead_letter(operator)
    for span in console.look("dead-letter-spans", topic="dlq.jobs")["spans"]:
        order = {"queue": "dlq.jobs", "filter": {"topic": "jobs"}, "mode": "send"}
        button(operator, console, "dead-letter-step", order=order, span=span)()
    outcome = button(operator, console, "message-send", topic="jobs", value=text)()

    def check() -> None:
        if text.encode() not in services.read_jobs(operator) and outcome.is_done:
            raise Finding(Rule.FALSE_WORD, "console:message-send", f"{text} is not at {outcome.text}")

    patiently(check)


@act("console:replay-steps")
def console_replay_records(operator: Operator) -> None:
    console = open_console(operator)
    conditions = {"fields": [{"name": "state", "value": "failed"}]}
    order = {"source": "sales", "destination": "sales.retry", "conditions": conditions, "mode": "send"}

    def replay() -> Outcome:
        outcome = button(operator, console, "replay-steps", order=order, **console.look("replay-plan", **order))()
        # A call can succeed although records are left, or a step has failed.
        return Outcome([said for said in outcome.runs if said.is_done and json.loads(said.text)["left"] == 0])

    services.replay_sales(operator, replay)


@act("console:transaction-end")
def console_end_transaction(operator: Operator) -> None:
    console, topic = open_console(operator), operator.topic(lambda it: it.is_transactional)
    for transaction in console.look("transactions")["open"]:
        if transaction["topic"] == topic.name:
            button(operator, console, "transaction-end", **transaction)()
            return


@act("console:mirror-change")
def console_pause_mirror(operator: Operator) -> None:
    console = open_console(operator, operator.world.standby)
    mirrors.pause(operator, lambda topic: button(operator, console, "mirror-change", topic=topic, action="pause")())
