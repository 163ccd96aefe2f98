"""Nodes, clusters, servers and data that the tests and the drills share."""

from pathlib import Path

# The top folder of the repository.
TOP = Path(__file__).parents[3]
