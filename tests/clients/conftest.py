"""Nodes that tests share, and nodes for one test. With CI=true, a test that would be skipped fails."""

import os
import tempfile
from collections.abc import Callable, Generator, Iterator

import pytest

from support.node import Node
from support.web import RegistryNode


def fail_if_skipped(report: pytest.TestReport | pytest.CollectReport) -> None:
    if report.skipped and os.environ.get("CI") == "true":
        report.outcome, report.longrepr = "failed", f"CI=true allows no skipped test: {report.longrepr}"


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport() -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    fail_if_skipped(report)
    return report


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report() -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    fail_if_skipped(report)
    return report


@pytest.fixture(scope="session")
def node() -> Iterator[Node]:
    with tempfile.TemporaryDirectory() as directory:
        running = Node(os.path.join(directory, "data"), "num.partitions=4").start()
        yield running
        running.stop()


@pytest.fixture(scope="session")
def registry_node() -> Iterator[RegistryNode]:
    """A node for the tests of schemas and of records over HTTP. Each has topics and subjects of its own."""
    with tempfile.TemporaryDirectory() as directory:
        running = RegistryNode(os.path.join(directory, "data")).start()
        yield running
        running.stop()


@pytest.fixture
def own_node() -> Iterator[Node]:
    """A node that a test may kill."""
    with tempfile.TemporaryDirectory() as directory:
        running = Node(os.path.join(directory, "data")).start()
        yield running
        running.end()


@pytest.fixture
def own_node_with() -> Iterator[Callable[..., Node]]:
    """Makes a node with settings of the test's choosing."""
    with tempfile.TemporaryDirectory() as directory:
        made: list[Node] = []

        def make(*overrides: str) -> Node:
            made.append(Node(os.path.join(directory, f"data-{len(made)}"), *overrides).start())
            return made[-1]

        yield make
        for running in made:
            running.end()
