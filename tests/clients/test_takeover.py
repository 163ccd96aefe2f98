"""`vltava takeover` with nodes of Apache Kafka: the short form of scripts/takeover-drill."""

import json
from pathlib import Path

import apache_kafka
import pytest
from mixed_cluster import KAFKA, VLTAVA, Shape
from takeover import Drill, Size


@pytest.mark.skipif(bool(apache_kafka.missing()), reason=apache_kafka.missing())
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
        drill.cluster.nodes[2].kill()
        assert drill.replace(KAFKA)[0] == 2
        drill.check()
