"""From Apache Kafka to the project's plain image and back, by nothing but a change of `spec.kafka.image`."""

import functools
import json
from pathlib import Path

from kube_drills import java
from kube_drills.commands import TIMEOUT_SECONDS, run, until
from kube_drills.drill import IMAGE, VLTAVA, Drill, is_ready, runs
from kube_drills.strimzi import objects
from kube_drills.strimzi.settings import Node, server_config
from rig import KUBE


def combined(drill: Drill) -> None:
    """Kafka to Vltava and back under a stand-in for Strimzi, with three nodes that have both roles."""
    there_and_back(drill, [Node(drill.name, f"c-both-{id_}", id_, "broker,controller") for id_ in range(3)])


def split(drill: Drill) -> None:
    """The same with three controllers and three brokers."""
    roles = ["controller"] * 3 + ["broker"] * 3
    there_and_back(drill, [Node(drill.name, f"c-{role}-{id_}", id_, role) for id_, role in enumerate(roles)])


@functools.cache
def kafka_image() -> str:
    run(KUBE, "image", "kafka", "localhost/kafka", Path(java.strimzi_jars()).parent, Path(__file__).parent / "kafka")
    return "localhost/kafka"


def there_and_back(drill: Drill, nodes: list[Node]) -> None:
    items = objects.of_cluster(drill.folder, nodes) + [objects.pod(node, kafka_image()) for node in nodes]
    drill.kubectl("create", "--filename=-", given=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    load = drill.start_load({"bootstrap.servers": f"c-kafka-bootstrap.{drill.name}.svc:9092"})
    until("Kafka's pods", lambda: all(map(is_ready, drill.objects("pods").values())))
    load.begin()
    with drill.step("takeover check in Kafka's pods"):
        for node in {node.roles: node for node in nodes}.values():
            check_takeover(drill, node)
    for name, image, program in ("to Vltava", IMAGE, "vltava"), ("back to Kafka", kafka_image(), "java"):
        with drill.step(name):
            roll(drill, nodes, image)
            for node in nodes:
                running = drill.kubectl("exec", node.pod, "--", "cat", "/proc/1/comm").strip()
                assert running == program, f"{node.pod} runs {running}"


def check_takeover(drill: Drill, node: Node) -> None:
    """As docs/start/strimzi.md says, the program is copied to the data volume. It fails if it finds an obstacle."""
    copy = drill.volume(f"data-0-{node.pod}") / "vltava"
    run("strip", "-o", copy, VLTAVA)
    check = "/var/lib/kafka/data-0/vltava", "takeover", "check", "/opt/kafka/custom-config/server.config"
    drill.kubectl("exec", node.pod, "--", *check)
    copy.unlink()


def roll(drill: Drill, nodes: list[Node], image: str) -> None:
    """Each pod is replaced once. Afterwards the operator must find no reason to change or restart any."""
    for node in nodes:
        (drill.folder / f"{node.pod}.config").write_text(server_config(node, nodes))
        (drill.folder / f"{node.pod}.json").write_text(json.dumps(objects.pod(node, image)))
    arguments = [drill.folder, drill.name, objects.CLUSTER_ID, TIMEOUT_SECONDS, *(node.pod for node in nodes)]
    run(*java.command(java.strimzi_jars(), "Roller", *arguments))
    restarted = [name for name, (_, restarts) in runs(drill.objects("pods")).items() if restarts]
    assert not restarted, f"containers have restarted: {restarted}"
