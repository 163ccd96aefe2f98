"""A saved test cluster starts whole or not at all, and without the clients of its original."""

import json
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer

from support.dev_test import Dev, fetch_request, offset, produce
from support.messages import Connection
from support.node import binary, overrides


@pytest.mark.parametrize("has_list", [True, False])
def test_an_incomplete_copy_is_refused(tmp_path: Path, has_list: bool) -> None:
    saved = tmp_path / "saved"
    with closing(Dev(tmp_path)) as dev:
        dev.do("topic a", "topic empty")
        produce(dev.connect(), "a")
        dev.do(f"save {saved}")
    if not has_list:
        (saved / "saved.json").write_text(json.dumps({"cluster_id": dev.first["cluster_id"], "nodes": 1}))

    def without(pattern: str) -> Path:
        shutil.rmtree(tmp_path / "copy", ignore_errors=True)
        return Path(shutil.copytree(saved, tmp_path / "copy", ignore=shutil.ignore_patterns(pattern)))

    def refusal(folder: Path) -> str:
        with closing(Dev(tmp_path, "--from", str(folder))) as copy:
            return str(copy.first.get("error"))

    for pattern in ("*.log", "a-0", "__*", "*.properties", "*.metadata", "data"):
        assert "cannot be copied whole" in refusal(without(pattern)), pattern
    name = f"node-1/data/a-0/{0:020}.log"
    whole = (saved / name).read_bytes()
    for content in [b"", whole[:-1], *([whole[:-1] + b"x"] if has_list else [])]:
        ((folder := without("")) / name).write_bytes(content)
        assert "a-0" in refusal(folder)
    with closing(Dev(tmp_path, "--from", str(without(".lock")))) as copy:
        assert offset(copy.connect(), "a") == 1
    if has_list:
        (saved / "saved.json").write_text((saved / "saved.json").read_text().replace(".lock", "../../../x"))
        assert "is damaged" in refusal(saved)


def test_a_copy_has_no_members_and_no_open_transaction(tmp_path: Path) -> None:
    with closing(Dev(tmp_path, "--nodes", "3")) as dev:
        dev.do("topic a")
        producer = Producer(dev.client(transactional_id="x"))
        producer.init_transactions(60)
        producer.begin_transaction()
        producer.produce("a", b"open")
        assert producer.flush(60) == 0
        reading = {"auto_offset_reset": "earliest", "isolation_level": "read_uncommitted", "enable_auto_commit": False}
        consumers = [Consumer(dev.client(group_id=it, group_protocol=it, **reading)) for it in ("classic", "consumer")]
        for consumer in consumers:
            consumer.subscribe(["a"])
            assert consumer.poll(60) is not None
        dev.do(f"save {tmp_path}/saved")
        for consumer in consumers:
            consumer.close()
        del producer
    with closing(Dev(tmp_path, "--from", f"{tmp_path}/saved")) as copy:
        assert "has no members" in copy.error("expire group classic")
        assert "has no members" in copy.error("expire group consumer")
        assert "no open transaction" in copy.error("expire transaction x")


def test_a_copy_without_its_master_key_is_refused(tmp_path: Path) -> None:
    (tmp_path / "keys").write_bytes(subprocess.check_output([binary(), "master-keys", "new", "k"]))
    keys = overrides(f"encryption.keys.location={tmp_path}/keys")
    with closing(Dev(tmp_path, *keys)) as dev:
        dev.do("topic a encryption.key=k partitions=2")
        assert produce(dev.connect(), "a") == {"a": 0}
        dev.do(f"save {tmp_path}/saved")
    with closing(Dev(tmp_path, "--from", f"{tmp_path}/saved", *keys)) as copy:
        assert offset(copy.connect(), "a") == 1
    with closing(Dev(tmp_path, "--from", f"{tmp_path}/saved")) as copy:
        assert "encryption.key=k" in copy.first["error"]


def test_users_log_in_at_both_addresses_and_a_copy_takes_new_passwords(tmp_path: Path) -> None:
    with closing(Dev(tmp_path, "--nodes", "2", "--user", "ann=old", "--user", "bob=kept")) as dev:
        dev.do(f"save {tmp_path}/saved")
    options = ["--from", f"{tmp_path}/saved", "--user", "ann=n=e,w", "--advertise", "127.0.0.1"]
    with closing(Dev(tmp_path, *options)) as dev:
        for field, user, password, bits in [("bootstrap", "ann", "n=e,w", 256), ("advertised", "bob", "kept", 512)]:
            servers = dev.first[f"{field}_servers"]
            login = {"sasl_mechanism": f"SCRAM-SHA-{bits}", "sasl_username": user, "sasl_password": password}
            settings = dev.client(bootstrap_servers=servers, security_protocol="SASL_PLAINTEXT", **login)
            brokers = Producer(settings).list_topics(timeout=60).brokers.values()
            assert {f"{one.host}:{one.port}" for one in brokers} == set(servers.split(","))
            with pytest.raises(EOFError):
                Connection(int(servers.rsplit(":", 1)[1])).ask("Fetch", 12, fetch_request())
