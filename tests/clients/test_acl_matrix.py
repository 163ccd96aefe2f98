"""Whether the authorizer gives the answers of Apache Kafka: every API, and every way to have or lack a permission."""

import difflib
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from support import TOP
from support.acl_cases import served, settings
from support.acl_matrix import Matrix
from support.acl_requests import NOWHERE, requests
from support.node import Server, free_ports

KAFKAS = TOP / "tests/clients/support/acl_matrix.txt"
# They concern connections, not resources; clients' metrics are off, and topologies are described to plug-ins only.
NOT_ASKED = {
    "ApiVersions",
    "SaslHandshake",
    "SaslAuthenticate",
    "GetTelemetrySubscriptions",
    "PushTelemetry",
    "StreamsGroupTopologyDescriptionUpdate",
}
# The rows of docs/reference/differences.md that show here: the requests, Kafka's response, and ours.
DIFFERENCES = [
    (r"Metadata .* creates", r"t-own: UNKNOWN_TOPIC_OR_PARTITION", "t-own: NONE (NONE)"),
    (r"DescribeUserScramCredentials .* of all users", r"timed out", "CLUSTER_AUTHORIZATION_FAILED"),
]


@pytest.fixture
def matrix(tmp_path: Path) -> Iterator[Matrix]:
    ports = free_ports(2)
    node = Server(str(tmp_path / "node"), **settings(*ports)).start(*ports)
    yield Matrix(*ports)
    node.end()


def expected() -> Iterator[str]:
    """Kafka's answers, with the differences."""
    request = ""
    for line in KAFKAS.read_text().splitlines():
        request = request if line.startswith(" ") else line
        told = line
        for which, kafkas, ours in DIFFERENCES:
            if re.match(which, request):
                told = re.sub(kafkas, ours, told)
        yield told


def test_every_user_gets_kafkas_answers(matrix: Matrix) -> None:
    told = matrix.run().splitlines()
    difference = "\n".join(difflib.unified_diff([*expected()], told, "Kafka", "Vltava", lineterm="", n=3))
    assert not difference, difference


def test_every_api_is_asked() -> None:
    assert {request.api for request in requests([NOWHERE] * 3)} == set(served()) - NOT_ASKED
