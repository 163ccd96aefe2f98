"""The fixture `vltava`, and the marker of the same name that configures it. pytest loads this module by itself."""

import contextlib
import inspect
from collections.abc import Iterator
from typing import Any

import pytest

from ._cluster import Cluster, VltavaError

LOG_LINES = 40


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "vltava(nodes, settings, ...): the arguments of the fixture's Cluster")


def _options(test: pytest.Item) -> dict[str, Any]:
    """The arguments of all markers of a test. The closest has the last word on each argument and each setting."""
    options: dict[str, Any] = {}
    for marker in reversed(list(test.iter_markers("vltava"))):
        given = inspect.signature(Cluster).bind(*marker.args, **marker.kwargs).arguments
        if given.get("from_dir"):
            options.pop("nodes", None)
        options |= {**given, "settings": {**options.get("settings", {}), **(given.get("settings") or {})}}
    return options


@pytest.fixture
def vltava(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A Kafka-compatible cluster for this test alone. `@pytest.mark.vltava(...)` takes the arguments of `Cluster`."""
    with Cluster(**_options(request.node)) as cluster:
        yield cluster
        # The logs are about to be removed. pytest shows these sections if the test has failed.
        with contextlib.suppress(VltavaError, OSError):
            for node in cluster.nodes():
                lines = node.log.read_text(errors="replace").splitlines()[-LOG_LINES:] if node.log else []
                request.node.add_report_section("teardown", f"log of node {node.id}", "\n".join(lines))
