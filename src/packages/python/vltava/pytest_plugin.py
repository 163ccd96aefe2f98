"""The fixture `vltava`, and the marker of the same name that configures it. pytest loads this module by itself."""

import contextlib
from collections.abc import Iterator

import pytest

from ._cluster import Cluster, VltavaError

LOG_LINES = 40


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "vltava(nodes, settings, from_dir, port, log): the cluster of the fixture")


@pytest.fixture
def vltava(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A Kafka-compatible cluster for this test alone. `@pytest.mark.vltava(...)` takes the arguments of `Cluster`."""
    marker = request.node.get_closest_marker("vltava")
    with Cluster(*marker.args, **marker.kwargs) if marker else Cluster() as cluster:
        yield cluster
        # The logs are about to be removed. pytest shows these sections if the test has failed.
        with contextlib.suppress(VltavaError, OSError):
            for node in cluster.nodes():
                lines = node.log.read_text(errors="replace").splitlines()[-LOG_LINES:] if node.log else []
                request.node.add_report_section("teardown", f"log of node {node.id}", "\n".join(lines))
