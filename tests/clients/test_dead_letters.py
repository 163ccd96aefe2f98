"""Dead letters of an encrypted topic."""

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
    on(node, "topics --create --topic cards --config encryption.key=cards-1")
    on(node, "topics --create --topic dlq.plain --config errors.deadletterqueue.group.enable=true")
    write(node, "cards", "secret")

    def letter(group: str) -> str:
        """Has a group reject the record, and returns the value in its queue."""
        queue = f"errors.deadletterqueue.topic.name=dlq.{group},errors.deadletterqueue.copy.record.enable=true"
        on(node, f"configs --alter --group {group} --add-config share.auto.offset.reset=earliest,{queue}")
        on(node, f"console-share-consumer --topic cards --group {group} --reject --max-messages 1")
        end = ["get-offsets", "--bootstrap-server", node.address, "--topic", f"dlq.{group}"]
        until("the letter is there", lambda: tool(*end).stdout.endswith(":1\n"))
        return on(node, f"console-consumer --topic dlq.{group} --partition 0 --offset 0 --max-messages 1").strip()

    assert (letter("new"), letter("plain")) == ("secret", "null")
    assert b"secret" not in stored_records(node.directory)
