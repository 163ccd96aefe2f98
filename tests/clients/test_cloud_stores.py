"""Tiered topics, diskless topics and backups in Azure and Google Cloud Storage, with lost answers and expiring tokens.

These tests use the stand-ins, or the store of VLTAVA_TEST_STORE. `scripts/test-stores` runs them against emulators.
"""

import random
from pathlib import Path

import pytest

from drills.diskless import is_shared
from support.azure_server import KEY, AzureServer
from support.gcs_server import GcsServer
from support.node import until
from support.store_server import StoreServer
from support.stores import CHOSEN, STORES
from support.tiered_cluster import BEGIN, EARLIEST_LOCAL, TIERED, Cluster, Topic, values
from support.web import tool

CLOUDS = ["azure", "gcs"] if CHOSEN == "s3" else [CHOSEN]
CASES = [(kind, "token") for kind in CLOUDS]
CASES += [(kind, access) for kind in CLOUDS if kind.startswith("azur") for access in ("key", "sas")]
# Each character needs an escape in a path, a query or XML.
PREFIX = "a b+c%d&e#f?g=<h>/"


def has_shared_objects(store: StoreServer) -> bool:
    return any(is_shared(key.removeprefix(PREFIX)) for key in list(store.objects))


def write_large_segment(nodes: Cluster) -> tuple[Topic, list[bytes]]:
    """A tiered topic whose first segment takes three blocks or chunks, and is only in the store."""
    topic, producer = nodes.create([1]), nodes.producer()
    records = [random.Random(number).randbytes(size) for number, size in enumerate([300_000, 300_000, 9])]
    for number, record in enumerate(records):
        producer.produce(topic.name, record, partition=0, timestamp=BEGIN + 1000 * number)
    assert producer.flush(60) == 0
    topic.until_offset(EARLIEST_LOCAL, 2, seconds=180)
    return topic, records


@pytest.mark.parametrize(("kind", "access"), CASES)
def test_records_go_to_the_store_and_back(
    kind: str, access: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with STORES[kind]() as store:
        assert isinstance(store, AzureServer | GcsServer)
        if isinstance(store, AzureServer):
            store.access = access
        for name, value in store.environment().items():
            monkeypatch.setenv(name, value)
        settings = {"diskless.linger.ms": 5, "diskless.sweep.interval.ms": 200}
        nodes = Cluster(tmp_path, 1, store.properties(prefix=PREFIX) | settings)
        try:
            nodes.start()
            store.faults(busy=0.1, lost=0.1)
            tiered, records = write_large_segment(nodes)
            store.token.renew(kept=0)
            assert tiered.read() == records
            listed = tool("restore", "--from-tiered", nodes.servers[1].file, "--list")
            assert listed.returncode == 0 and tiered.name in listed.stdout, listed.stderr

            diskless = nodes.create([1], settings={"diskless.enable": "true"}).produce(0, 6)
            assert has_shared_objects(store)
            diskless.alter(TIERED | {"local.retention.ms": 1})
            until("the shared objects are deleted", lambda: not has_shared_objects(store), 180)
            assert diskless.read() == values(0, 6)

            store.faults()
            place = f"{store.scheme}://{store.bucket}/backup of {PREFIX.replace('?', '')}"
            saved = tool("backup", "-b", nodes.address, "--to", place, "--topics", tiered.name)
            assert saved.returncode == 0, saved.stderr
            nodes.ask("DeleteTopics", 4, {"topic_names": [tiered.name], "timeout_ms": 60_000})
            folder = PREFIX + tiered.name
            until("its objects are deleted", lambda: not any(key.startswith(folder) for key in list(store.objects)))
            restored = tool("restore", "-b", nodes.address, "--from", place)
            assert restored.returncode == 0, restored.stderr
            assert tiered.read() == records

            assert access != "token" or store.token.refusals > 0
            forbidden = ["panicked", "upload_id", "sig=", KEY, *store.token.valid]
            assert not any(word in nodes.log(1) for word in forbidden)
        finally:
            nodes.end()


@pytest.mark.parametrize("kind", ["azure", "gcs"])
def test_config_check_takes_the_settings_and_sends_no_request(kind: str, tmp_path: Path) -> None:
    with STORES[kind]() as store:
        if isinstance(store, AzureServer):
            store.access = "connection-string"
        file = Path(Cluster(tmp_path, 1, store.properties()).servers[1].file)
        checked = tool("config", "check", str(file))
        assert checked.returncode == 0 and KEY not in checked.stdout + checked.stderr, checked.stderr

        wrong = {"azure": "azure.upload.block.size", "gcs": "gcs.resumable.upload.chunk.size"}[kind]
        file.write_text(f"{file.read_text()}\nrsm.config.storage.{wrong}=1000\n")
        checked = tool("config", "check", str(file))
        assert checked.returncode != 0 and wrong in checked.stdout + checked.stderr
        assert not store.requests


def test_empty_directories_of_azure_are_removed(tmp_path: Path) -> None:
    with AzureServer() as store:
        store.access = "key"
        nodes = Cluster(tmp_path, 1, store.properties(prefix=PREFIX) | {"diskless.sweep.interval.ms": 200})
        try:
            nodes.start()
            topic = nodes.create([1], settings={"diskless.enable": "true"}).produce(0, 1)
            store.directories = {
                key.rpartition("/")[0] for key in list(store.objects) if is_shared(key.removeprefix(PREFIX))
            }
            assert store.directories
            nodes.servers[1].stop()
            nodes.start()
            assert topic.read() == values(0, 1)
            nodes.ask("DeleteTopics", 4, {"topic_names": [topic.name], "timeout_ms": 60_000})
            until("the directory is removed", lambda: not store.directories)
        finally:
            nodes.end()
