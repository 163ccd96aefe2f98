"""Kafka Streams and Kafka Connect on one node. scripts/drill ecosystem has three, and more frameworks."""

from pathlib import Path

import pytest

from drills.ecosystem import connect, streams
from drills.ecosystem.site import running
from support import apache_kafka

pytestmark = pytest.mark.skipif(bool(apache_kafka.missing()), reason=apache_kafka.missing())


def test_streams_writes_each_result_once_through_crashes(tmp_path: Path) -> None:
    with running(tmp_path, 1) as site:
        streams.drill(site, "streams")


def test_connect_copies_each_line_once_through_crashes(tmp_path: Path) -> None:
    with running(tmp_path, 1) as site:
        connect.drill(site)
