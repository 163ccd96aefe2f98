"""`vltava takeover`: the short form of scripts/takeover-drill with nodes of Apache Kafka, and its check of a node."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from drills.takeover import Drill, Size
from support import apache_kafka
from support.mixed_cluster import Shape
from support.node import KAFKA, VLTAVA, binary, until
from support.tiered_cluster import Cluster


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
