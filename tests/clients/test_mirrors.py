"""Region mirrors with real clients: the short form of scripts/drill mirror, a link that logs in, and a pause."""

import re
import socket
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient

from drills.mirror_cluster import TIMEOUT, Link, Region, output_of, run, stage_in
from drills.mirror_load import PARTITIONS, TOPIC, Writer, assert_same, stored_at
from drills.mirror_moves import switch
from support import TOP, apache_kafka
from support.crash_txn import client
from support.dev_test import Dev, produce
from support.mixed_cluster import PASSWORD, jaas
from support.node import KAFKA, binary, overrides, until
from support.web import tool

OWN_RETENTION = {"mirror.topic.properties.exclude": "retention.ms"}


@pytest.mark.skipif(bool(apache_kafka.missing()), reason=apache_kafka.missing())
def test_a_planned_switch_from_kafka_loses_nothing_and_repeats_nothing(tmp_path: Path) -> None:
    with stage_in(tmp_path) as stage:
        switch(stage, KAFKA, commits=10)


def test_a_copy_that_is_deleted_and_started_again_between_two_fetches_is_filled(tmp_path: Path) -> None:
    with_sessions = overrides("max.incremental.fetch.session.cache.slots=10")
    with closing(Dev(tmp_path, *with_sessions)) as east, closing(Dev(tmp_path)) as west:
        address, link = west.first["bootstrap_servers"], tmp_path / "link.properties"
        settings = ["mirror.metadata.refresh.interval.ms=100", "mirror.sync.interval.ms=3600000"]
        link.write_text("\n".join([f"bootstrap.servers={east.first['bootstrap_servers']}", *settings]))

        def mirrors(*options: str | Path) -> str:
            said = tool("cluster-mirrors", "-b", address, "--mirror", "east", *options)
            assert said.returncode == 0, said.stderr
            return said.stdout

        def write_and_await(end: int) -> None:
            with closing(east.connect()) as connection:
                assert produce(connection, "t") == {"t": 0}
            until("the copy has the record", lambda: re.search(rf"\nt +0 +{end} +{end} ", mirrors("--describe")))

        east.do("topic t retention.ms=-1")
        mirrors("--create", "--mirror-config", link)
        mirrors("--start", "--topics", "t")
        write_and_await(1)

        # While the link's two tasks wait for the source's metadata, they do not notice that the copy is gone.
        east.do("fail Metadata delay=1h times=2")
        until("the link waits", lambda: east.hits() == [2])
        tool("topics", "-b", address, "--delete", "--topic", "t").check_returncode()
        # A copy that is created by hand has an id of its own.
        west.do("topic t")
        mirrors("--start", "--topics", "t")
        east.do("fail none")
        write_and_await(2)


def test_a_link_logs_in_with_scram_over_tls(tmp_path: Path) -> None:
    tls = tmp_path / "tls"
    output_of(str(TOP / "scripts" / "make-certs"), str(tls), "node")
    protection = {
        "listener.security.protocol.map": "BROKER:PLAINTEXT,LINK:SASL_SSL,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-512",
        "listener.name.link.scram-sha-512.sasl.jaas.config": jaas("scram"),
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": tls / "node.pem",
    }
    login = {
        "security.protocol": "SASL_SSL",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": tls / "trust.pem",
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.jaas.config": jaas("scram"),
    }
    with stage_in(tmp_path) as stage:
        source = Region(stage, "source").format(more={1: protection}).start()
        destination = Region(stage, "destination").format().start()
        user = f"--entity-type users --entity-name node --add-config SCRAM-SHA-512=[password={PASSWORD}]"
        output_of(binary(), "configs", "--bootstrap-server", source.address, "--alter", *user.split())
        source.create(TOPIC, PARTITIONS)
        writer = Writer(source.address, "source")
        stage.start(writer)

        wrong = login | {"sasl.jaas.config": jaas("scram").replace(PASSWORD, "mistaken")}
        unauthorized = Link("unauthorized", source, destination).configure("--create", wrong)
        refused = run(*unauthorized.command("--start", "--topics", TOPIC))
        assert refused.returncode == 1 and "The request to the source failed" in refused.stderr
        assert "mistaken" not in refused.stdout + refused.stderr

        link = Link("there", source, destination).configure("--create", login)
        link.start(TOPIC)
        link.await_mirroring(TOPIC)
        assert PASSWORD not in str(link.ask("--describe"))
        stage.until("a transaction is aborted", lambda: writer.aborts)
        stage.finish(writer)
        assert link.stop(TOPIC)["in_order"]
        assert_same("the destination's topic", stored_at(destination.address), writer.committed)


def test_a_mirror_that_skips_a_gap_aborts_only_the_transactions_that_have_ended(tmp_path: Path) -> None:
    with stage_in(tmp_path) as stage:
        source = Region(stage, "source").format().start()
        destination = Region(stage, "destination").format().start()
        source.create(TOPIC, 1)
        link = Link("there", source, destination).configure("--create", OWN_RETENTION)
        link.start(TOPIC)
        producer, slow = (Producer(client(source.address, **{"transactional.id": it})) for it in ("streams", "slow"))
        producer.init_transactions(TIMEOUT)
        slow.init_transactions(TIMEOUT)

        def write(value: str, writer: Producer = producer) -> None:
            writer.begin_transaction()
            writer.produce(TOPIC, value)
            assert writer.flush(TIMEOUT) == 0

        write("open")
        write("still open", slow)
        link.until(TOPIC, "the records arrive", lambda found: found[0]["destination_offset"] == 2)
        destination.node.stop()
        producer.commit_transaction(TIMEOUT)
        write("missed")
        producer.commit_transaction(TIMEOUT)
        write("kept")
        producer.commit_transaction(TIMEOUT)
        admin = AdminClient(client(source.address))
        for deleted in admin.delete_records([TopicPartition(TOPIC, 0, 5)]).values():
            deleted.result(TIMEOUT)

        destination.start()
        link.until(TOPIC, "it goes on behind the gap", lambda found: found[0]["destination_offset"] == 7)
        slow.commit_transaction(TIMEOUT)
        link.until(TOPIC, "the commit arrives", lambda found: found[0]["destination_offset"] == 8)
        reading = f"console-consumer --topic {TOPIC} --partition 0 --offset 0 --exit-at-end"
        isolation = ["--isolation-level", "read_committed", "--bootstrap-server", destination.address]
        assert output_of(binary(), *reading.split(), *isolation) == "still open\nkept\n"


def test_a_paused_topic_has_a_lag_after_a_restart_and_fails_over_past_a_dead_address(tmp_path: Path) -> None:
    with stage_in(tmp_path) as stage, socket.create_server(("127.0.0.1", 0)) as mute:
        source = Region(stage, "source").format().start()
        destination = Region(stage, "destination").format().start()
        source.create(TOPIC, 1)
        producer = Producer(client(source.address))
        producer.produce(TOPIC, b"one")
        assert producer.flush(TIMEOUT) == 0
        link = Link("there", source, destination).configure("--create", {"mirror.sync.interval.ms": 3_600_000})
        link.start(TOPIC)
        link.until(TOPIC, "the record arrives", lambda found: found[0]["destination_offset"] == 1)
        link.ask("--pause")
        link.configure("--alter", {"bootstrap.servers": f"127.0.0.1:{mute.getsockname()[1]},{source.link_address}"})
        destination.node.stop()
        destination.start()
        link.until(TOPIC, "the new leader counts the lag", lambda found: found[0]["lag_ms"] is not None)

        # The commit comes behind the first round, so only the round of the stop can copy it.
        stage.until("the copier has run", lambda: "groups" in link.ask("--describe")["mirrors"][0]["copier"]["parts"])
        assert destination.committed("readers", TOPIC, 1)[0] < 0
        with source.asker("readers") as asker:
            asker.commit(offsets=[TopicPartition(TOPIC, 0, 1)], asynchronous=False)
        link.stop(TOPIC, "--now", "--no-fence")
        assert destination.committed("readers", TOPIC, 1) == [1]
