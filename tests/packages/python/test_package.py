"""Each method of the installed package, and its errors."""

import os
import signal
import subprocess
import sys
from datetime import timedelta
from importlib import metadata, resources
from pathlib import Path

import pytest
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from vltava import Cluster, VltavaError

from example_support import read_all, send


def test_the_wheel_has_the_command_and_types() -> None:
    printed = subprocess.check_output([Path(sys.prefix, "bin/vltava"), "--version"], text=True)
    assert printed.startswith(f"vltava {metadata.version('vltava-broker')} ")
    assert resources.files("vltava").joinpath("py.typed").is_file()


@pytest.mark.vltava(nodes=3, settings={"auto.create.topics.enable": False})
def test_nodes_and_leaders(vltava: Cluster) -> None:
    assert vltava.bootstrap_servers.split(",") == [node.address for node in vltava.nodes()]
    vltava.create_topic("orders", partitions=2, replicas=3)
    for node in (2, 3):
        vltava.lead("orders", 1, node)
        assert vltava.leader("orders", 1) == node
    steps = [(vltava.pause, "paused"), (vltava.resume, "running"), (vltava.stop, "down"), (vltava.start, "running")]
    for step, state in [*steps, (vltava.kill, "down")]:
        step(2)
        assert vltava.nodes()[1].state == state


def test_faults(vltava: Cluster) -> None:
    producer = Producer({"bootstrap.servers": vltava.bootstrap_servers, "client.id": "my shop"})
    rule = vltava.fail("Produce", error="INVALID_RECORD", topic="orders", client="my shop", times=1)
    with pytest.raises(KafkaException, match="INVALID_RECORD"):
        send(producer, "orders", "tea")
    slow, deaf = vltava.fail("Produce", delay=0.01), vltava.fail("Fetch", drop=True)
    send(producer, "orders", "coffee")
    assert [(fault.id, fault.hits) for fault in vltava.faults()] == [(rule, 1), (slow, 1), (deaf, 0)]
    vltava.clear_faults()
    assert vltava.faults() == []


def test_a_saved_state_starts_and_expires(vltava: Cluster, tmp_path: Path) -> None:
    vltava.create_topic("orders", settings={"retention.ms": 86_400_000})
    send(Producer({"bootstrap.servers": vltava.bootstrap_servers}), "orders", "tea")
    vltava.save(tmp_path / "saved state")
    with Cluster(from_dir=tmp_path / "saved state") as copy:
        assert read_all(copy.bootstrap_servers, "orders") == ["tea"]
        copy.expire_topic("orders", timedelta(days=2))
        with Consumer({"bootstrap.servers": copy.bootstrap_servers, "group.id": "test"}) as consumer:
            assert consumer.get_watermark_offsets(TopicPartition("orders", 0)) == (2, 2)


@pytest.mark.vltava(log=True)
def test_a_wrong_command_raises_and_closing_leaves_nothing(vltava: Cluster) -> None:
    with pytest.raises(VltavaError, match="lose"):
        vltava.fail("Produce")
    [node] = vltava.nodes()
    vltava.close()
    assert node.pid and not Path(f"/proc/{node.pid}").exists() and not vltava.directory.exists()
    with pytest.raises(VltavaError, match="has ended"):
        vltava.nodes()


def test_the_answer_to_an_interrupted_command_is_skipped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # This stand-in interrupts its parent during the first command, and answers only after the second.
    ready = '{"ok":true,"bootstrap_servers":"","cluster_id":"","schema_registry":null,"directory":""}'
    answers = """echo '{"ok":true,"leader":1}'; echo '{"ok":true,"leader":2}'"""
    program = tmp_path / "vltava"
    program.write_text(f"#!/bin/sh\necho '{ready}'; read -r _; kill -USR1 $PPID; read -r _; {answers}\n")
    program.chmod(0o755)
    monkeypatch.setenv("VLTAVA", str(program))
    signal.signal(signal.SIGUSR1, signal.default_int_handler)
    with Cluster() as cluster:
        with pytest.raises(KeyboardInterrupt):
            cluster.leader("first", 0)
        assert cluster.leader("second", 0) == 2


def test_a_failed_start_says_why(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(VltavaError, match="num.partitions"):
        Cluster(settings={"num.partitions": "many"})
    for program, message in [("/no/program", "cannot run /no/program.*VLTAVA"), ("false", "ended before it served")]:
        monkeypatch.setenv("VLTAVA", program)
        with pytest.raises(VltavaError, match=message):
            Cluster()


def test_the_wheel_for_other_platforms_needs_the_variable() -> None:
    command = [sys.executable, "-S", "-c", "import vltava; vltava.Cluster().close()"]
    without = subprocess.run(command, cwd="elsewhere", capture_output=True, text=True, check=False)
    assert "has no vltava program for Linux" in without.stderr and "set VLTAVA" in without.stderr
    subprocess.run(command, cwd="elsewhere", env={**os.environ, "VLTAVA": f"{sys.prefix}/bin/vltava"}, check=True)


def test_a_mistyped_setting_and_an_unused_fault_raise() -> None:
    with pytest.raises(VltavaError, match="did you mean num.partitions"):
        Cluster(settings={"num.partition": 3})
    with pytest.raises(VltavaError, match="no request has met.*partition=0"), Cluster() as cluster:
        cluster.fail("Produce", lose=True, topic="odrers", partition=0)
    assert not cluster.directory.exists()


def test_a_fault_that_cannot_be_checked_raises_once() -> None:
    cluster = Cluster()
    cluster.fail("Produce", lose=True)
    cluster._process.terminate()
    cluster._process.wait()
    with pytest.raises(VltavaError, match="cannot tell whether"):
        cluster.close()
    cluster.close()


@pytest.mark.vltava(2, settings={"num.partitions": 3})
class TestMarkers:
    @pytest.mark.vltava(settings={"broker.rack": "a"}, users={"ann": "secret"}, advertise="127.0.0.1")
    def test_they_add_up(self, vltava: Cluster) -> None:
        vltava.create_topic("orders")
        login = {"sasl.mechanism": "SCRAM-SHA-512", "sasl.username": "ann", "sasl.password": "secret"}
        servers = {"bootstrap.servers": vltava.advertised_servers, "security.protocol": "SASL_PLAINTEXT"}
        found = Producer({**servers, **login}).list_topics(timeout=60)
        assert (len(found.brokers), len(found.topics["orders"].partitions)) == (2, 3)
