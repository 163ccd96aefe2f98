"""`vltava takeover`: the short form of scripts/drill takeover with nodes of Apache Kafka, and its check of a node."""

import base64
import json
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest

from drills.takeover import Drill, Size
from support import apache_kafka
from support.mixed_cluster import Shape
from support.node import KAFKA, VLTAVA, Node, binary, until
from support.tiered_cluster import Cluster
from support.web import tool


@pytest.mark.skipif(bool(apache_kafka.missing()), reason=apache_kafka.missing())
@pytest.mark.timeout(1200)
def test_three_nodes_there_and_back_under_load(tmp_path: Path) -> None:
    with Drill(tmp_path, Shape(), Size()) as drill:
        drill.start()
        # A plain cluster has no obstacle, and a dry run stops nothing.
        check = " ".join(drill.cluster.command("takeover", "check", f"{tmp_path}/{{id}}/server.properties"))
        plan = json.loads(drill.run(*drill.takeover_options(VLTAVA, "--dry-run", "--check", check)))
        assert (len(plan["nodes"]), plan["obstacles"], drill.cluster.stops) == (3, [], [])
        refused = drill.cluster.tool(*drill.takeover_options(VLTAVA, "--check", "test {id} != 2"))
        assert (refused.returncode, drill.cluster.stops) == (1, []) and "node 2 fails its check" in refused.stderr

        # A start fails. The takeover goes on only for an operator who names the node that is down.
        first = plan["nodes"][0]["id"]
        drill.fail_once(VLTAVA, first)
        refused = drill.cluster.tool(*drill.takeover_options(VLTAVA))
        assert refused.returncode == 1 and f"node {first} is down" in refused.stderr
        assert drill.replace(VLTAVA, first) == [first]
        assert sorted([first, *drill.replace(VLTAVA)]) == [1, 2, 3]
        assert drill.replace(VLTAVA) == []

        # The way back begins with a node that has died.
        drill.cluster.servers[2].kill()
        refused = drill.cluster.tool(*drill.takeover_options(KAFKA, "--check", "true"))
        assert refused.returncode == 1 and "files are not examined" in refused.stderr, refused
        assert drill.replace(KAFKA)[0] == 2
        drill.check()


def test_a_node_that_comes_back_without_its_records_is_a_surprise(tmp_path: Path) -> None:
    nodes, wanted = Cluster(tmp_path, 1, {"remote.log.storage.system.enable": "false"}), tmp_path / "start"
    server = nodes.servers[1]
    try:
        nodes.start()
        topic = nodes.create([1], settings={}).produce(0, 3)
        commands = ["--stop", f"kill {server.process.pid}", "--start", f"touch {wanted}", "--timeout", "60"]
        line = [binary(), "takeover", "-b", nodes.address, "--back", "--accept-harm", "--accept-obstacles", *commands]
        with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as takeover:
            until("the node is to start", wanted.exists)
            server.process.wait(60)
            shutil.rmtree(nodes.segments(topic, 1)[0].parent)
            server.start()
            said = takeover.communicate(timeout=120)[0]
        assert takeover.returncode == 1 and f"{topic.name}-0 ended at 3, and now at 0" in said, said
    finally:
        nodes.end()


def test_the_way_back_finds_encrypted_files_without_a_check(own_node_with: Callable[..., Node], tmp_path: Path) -> None:
    (keys := tmp_path / "keys").write_text(f"k = {base64.b64encode(os.urandom(32)).decode()}\n")
    node = own_node_with(f"encryption.keys.location={keys}", "schema.registry.listener=")

    def run(line: str) -> subprocess.CompletedProcess[str]:
        return tool(*line.split(), "-b", node.address)

    back = "takeover --back --dry-run --accept-harm"
    unchecked = run(back)
    assert unchecked.returncode == 1 and "give --check" in unchecked.stdout, unchecked
    assert run(f"{back} --check WAY={{back}}").returncode == 0
    run("topics --create --topic cards --config encryption.key=k").check_returncode()
    run("verifiable-producer --topic cards --max-messages 1").check_returncode()
    run("configs --alter --topic cards --add-config encryption.key=none").check_returncode()
    refused = run(back)
    assert refused.returncode == 1 and "encrypted segments of cards" in refused.stdout, refused
