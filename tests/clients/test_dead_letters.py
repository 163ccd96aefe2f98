"""Dead letters of an encrypted topic, and those that have to wait."""

import base64
import os
from collections.abc import Callable
from pathlib import Path

from support.node import Node, stored_records, until
from support.web import tool
from test_backup import on, write


def test_records_of_an_encrypted_topic_reach_no_plain_queue(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    keys = tmp_path / "keys"
    keys.write_text(f"cards-1 = {base64.b64encode(os.urandom(32)).decode()}\n")
    node = own_node_with(
        f"encryption.keys.location={keys}",
        "errors.deadletterqueue.auto.create.topics.enable=true",
        "group.share.min.heartbeat.interval.ms=100",
        "group.share.heartbeat.interval.ms=100",
    )
    on(node, "topics --create --topic cards")
    on(node, "topics --create --topic dlq.plain --config errors.deadletterqueue.group.enable=true")

    def letter(group: str, offset: int, records: int = 1) -> str:
        """Has a group reject `records`, and returns the value of the last letter, which is at `offset`."""
        queue = f"errors.deadletterqueue.topic.name=dlq.{group},errors.deadletterqueue.copy.record.enable=true"
        on(node, f"configs --alter --group {group} --add-config share.auto.offset.reset=earliest,{queue}")
        on(node, f"console-share-consumer --topic cards --group {group} --reject --max-messages {records}")
        end = ["get-offsets", "--bootstrap-server", node.address, "--topic", f"dlq.{group}"]
        until("the letter is there", lambda: tool(*end).stdout.endswith(f":{offset + 1}\n"))
        place = f"--topic dlq.{group} --partition 0 --offset {offset}"
        return on(node, f"console-consumer {place} --max-messages 1").strip()

    write(node, "cards", "open")
    assert letter("plain", 0) == "open"

    on(node, "configs --alter --topic cards --add-config encryption.key=cards-1")
    write(node, "cards", "secret")
    assert (letter("new", 1, records=2), letter("plain", 1)) == ("secret", "null")
    assert b"secret" not in stored_records(node.directory)


def test_a_letter_waits_for_its_queue_even_across_a_restart(own_node_with: Callable[..., Node]) -> None:
    node = own_node_with("group.share.min.heartbeat.interval.ms=100", "group.share.heartbeat.interval.ms=100")
    on(node, "topics --create --topic jobs")
    write(node, "jobs", "payment")
    queue = "errors.deadletterqueue.topic.name=dlq.jobs,errors.deadletterqueue.copy.record.enable=true"
    on(node, f"configs --alter --group workers --add-config share.auto.offset.reset=earliest,{queue}")
    on(node, "console-share-consumer --topic jobs --group workers --reject --max-messages 1")

    node.stop()
    node.start(node.port())
    on(node, "topics --create --topic dlq.jobs --config errors.deadletterqueue.group.enable=true")
    until("the letter is there", lambda: on(node, "console-consumer --topic dlq.jobs --exit-at-end") == "payment\n")
