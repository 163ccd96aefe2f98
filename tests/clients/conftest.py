"""Nodes that tests share, and nodes for one test."""

import os
import tempfile
from collections.abc import Callable, Iterator

import pytest
from node import Node

from web import RegistryNode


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
