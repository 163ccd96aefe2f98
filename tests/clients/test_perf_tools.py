"""The tools that measure report planted delays. Each limit follows from these, however slow the machine is."""

import re
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from support.dev_test import Dev, produce
from support.web import tool


@pytest.fixture
def dev(tmp_path: Path) -> Iterator[Dev]:
    with closing(Dev(tmp_path)) as dev:
        dev.do("topic load", "fail Produce delay=200ms", "fail Fetch delay=200ms")
        yield dev


def run(dev: Dev, line: str) -> tuple[str, float]:
    """The tool's output, and the milliseconds for which it has run."""
    begun = time.monotonic()
    done = tool(*line.split(), "--bootstrap-server", dev.first["bootstrap_servers"], "--topic=load")
    done.check_returncode()
    return done.stdout, (time.monotonic() - begun) * 1000


@pytest.mark.parametrize("ending", ["", "--transaction-duration-ms=60000"])
def test_each_record_gets_the_time_of_its_own_acknowledgement(dev: Dev, ending: str) -> None:
    one_by_one = "--record-size=20000 --throughput=-1 --command-property max.in.flight.requests.per.connection=1"
    printed, whole = run(dev, f"producer-perf-test --num-records=9 {one_by_one} {ending}")
    mean, longest = map(float, re.findall(r"([\d.]+) ms avg latency, ([\d.]+) ms max", printed)[-1])
    assert 400 <= mean <= longest - 400 and longest <= whole


def test_the_latency_from_end_to_end_has_the_delay(dev: Dev) -> None:
    printed, whole = run(dev, "e2e-latency --num-records=5 --producer-acks=1 --record-size=10")
    assert 200 <= float(re.findall(r"Avg latency: ([\d.]+)", printed)[0]) <= whole / 5


def test_the_time_of_fetching_has_the_delay(dev: Dev) -> None:
    produce(dev.connect(), "load")
    printed, whole = run(dev, "consumer-perf-test --num-records=1")
    figures = dict(zip(*(line.split(", ") for line in printed.splitlines()[-2:]), strict=True))
    assert 200 <= float(figures["fetch.time.ms"]) <= whole
