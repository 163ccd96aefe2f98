"""The command line tools for share groups, against a node."""

import json
import re
import subprocess

from support.node import Node, binary

TOPIC = "shared"


def run(node: Node, tool: str, *arguments: str, stdin: str = "") -> str:
    """The output of a tool, which must succeed."""
    command = [binary(), tool, "--bootstrap-server", node.address, *arguments]
    done = subprocess.run(command, check=False, input=stdin, capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr
    return re.sub(" +", " ", done.stdout)


def consume(node: Node, group: str, *arguments: str) -> list[str]:
    shown = [f"--formatter-property=print.{part}=true" for part in ("offset", "delivery")]
    common = ("--topic", TOPIC, "--group", group, "--timeout-ms", "30000", *shown)
    return run(node, "console-share-consumer", *common, *arguments).splitlines()


def test_records_are_shared_released_and_rejected(own_node: Node) -> None:
    run(own_node, "topics", "--create", "--topic", TOPIC, "--partitions", "1")
    run(own_node, "console-producer", "--topic", TOPIC, stdin="".join(f"v{n}\n" for n in range(5)))
    reset = ("--reset-offsets", "--group", "g", "--topic", TOPIC, "--to-earliest", "--execute")
    assert f"g {TOPIC} 0 0\n" in run(own_node, "share-groups", *reset)

    assert consume(own_node, "g", "--max-messages", "2", "--release") == [
        "Offset:0\tDelivery:1\tv0",
        "Offset:1\tDelivery:1\tv1",
    ]
    again = consume(own_node, "g", "--max-messages", "2")
    assert again == ["Offset:0\tDelivery:2\tv0", "Offset:1\tDelivery:2\tv1"]
    assert [line[-2:] for line in consume(own_node, "g", "--max-messages", "1", "--reject")] == ["v2"]

    described = run(own_node, "share-groups", "--describe", "--group", "g")
    assert f"g {TOPIC} 0 3 2\n" in described
    assert "'g'" in run(own_node, "share-groups", "--delete", "--group", "g")
    assert run(own_node, "share-groups", "--list") == ""


def test_every_record_is_acknowledged_as_the_pattern_says(own_node: Node) -> None:
    run(own_node, "topics", "--create", "--topic", TOPIC, "--partitions", "1")
    run(own_node, "console-producer", "--topic", TOPIC, stdin="a\nb\nc\nd\n")
    options = ("--topic", TOPIC, "--group-id", "v", "--max-messages", "5", "--offset-reset-strategy", "earliest")
    pattern = ("--acknowledgement-mode", "sync", "--ack-pattern", "accept,renew")
    told = run(own_node, "verifiable-share-consumer", *options, *pattern)
    events = [json.loads(line) for line in told.splitlines()]
    acknowledged = [event for event in events if event["name"] == "offsets_acknowledged"]
    assert acknowledged[0]["ackTypeCounts"] == {"ACCEPT": 2, "RENEW": 2}
    assert {offset for event in acknowledged[1:] for offset in event["partitions"][0]["offsets"]} <= {1, 3}
    assert events[-1]["name"] == "shutdown_requested"
