"""Secrets of settings and wrapped master keys from Vault. `scripts/drill vault` runs this with the real program."""

import os
import subprocess
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from support.node import Server, binary, stored_records, until
from support.tiered_cluster import BROKER, EARLIEST_LOCAL, TIERED, Cluster, Topic, values
from support.vault import POD_TOKEN, ROLE_ID, SECRET_ID, StandIn, Vault, approle, place, start, variables

SECRET = "nobody-may-see-this"
STORAGE_ERROR = 56
NODE = {
    "node.id": 1,
    "process.roles": "broker,controller",
    "controller.quorum.voters": "1@127.0.0.1:9093",
    "listeners": "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
    "controller.listener.names": "CONTROLLER",
}
ENCRYPTED = {"encryption.key": "orders"}


@pytest.fixture(scope="module")
def shared_vault(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vault]:
    with closing(start(tmp_path_factory.mktemp("vault") / "own")) as running:
        yield running


@pytest.fixture
def vault(shared_vault: Vault) -> Iterator[Vault]:
    yield shared_vault
    shared_vault.unseal()
    shared_vault.withdraw_below(1)
    shared_vault.allow_decrypting(True)


def run(*arguments: str | Path, code: int = 0, environment: dict[str, str] | None = None) -> str:
    """The output of a command. It sees no variable of Vault but these."""
    own = {name: text for name, text in os.environ.items() if not name.startswith("VAULT_")}
    command = [binary(), *map(str, arguments)]
    done = subprocess.run(
        command, env=own | (environment or {}), capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


def properties(file: Path, settings: dict[str, Any]) -> Path:
    file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
    return file


@pytest.fixture
def keys(vault: Vault, tmp_path: Path) -> Path:
    """A key file with the wrapped key `orders`."""
    file = tmp_path / "keys"
    file.write_text(run("master-keys", "new", "orders", "--wrap", environment=variables(vault)))
    return file


@pytest.fixture
def cluster_with(tmp_path: Path) -> Iterator[Callable[..., Cluster]]:
    made: list[Cluster] = []

    def make(settings: dict[str, Any], count: int = 1) -> Cluster:
        usual = {"vault.refresh.interval.ms": 250, "remote.log.storage.system.enable": "false"}
        usual |= {"broker.heartbeat.interval.ms": 200}
        made.append(Cluster(tmp_path, count, usual | settings))
        made[-1].start()
        return made[-1]

    yield make
    for cluster in made:
        for server in cluster.servers.values():
            server.end()


def page(cluster: Cluster, path: str, broker: int = 1) -> str:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(f"http://127.0.0.1:{cluster.metrics_ports[broker]}{path}", timeout=60) as answer:
        return str(answer.read().decode())


def until_key(cluster: Cluster, available: int, confirmed: int, broker: int = 1) -> None:
    wanted = {"available": available, "confirmed": confirmed}
    lines = {f'vltava_master_key_{name}{{key="orders"}} {value}' for name, value in wanted.items()}
    until(f"the key is {wanted}", lambda: lines <= set(page(cluster, "/metrics", broker).splitlines()))


def until_metric(cluster: Cluster, line: str) -> None:
    until(line, lambda: line in page(cluster, "/metrics").splitlines())


def assert_offline(topic: Topic) -> None:
    [answer] = topic.fetch({0: 0}, max_wait_ms=100)
    assert (answer["error_code"], answer["records"] or b"") == (STORAGE_ERROR, b"")


def restart(cluster: Cluster, broker: int = 1) -> None:
    cluster.servers[broker].stop()
    cluster.servers[broker].start()
    cluster.until_up(broker)


@pytest.mark.parametrize("way", ["token", "variables", "approle", "approle-file", "kubernetes"])
def test_each_login_reads_a_secret(vault: Vault, tmp_path: Path, way: str) -> None:
    vault.put("vltava/data/node", {"dir": str(tmp_path / "data"), "id": 1})
    file = tmp_path / "credential"
    logins: dict[str, dict[str, Any]] = {
        "token": {"vault.token.file": file},
        "approle": {"vault.approle.role.id": ROLE_ID, "vault.approle.secret.id": "${env:SECRET_ID}"},
        "approle-file": {"vault.approle.role.id": ROLE_ID, "vault.approle.secret.id.file": file},
        "kubernetes": {"vault.kubernetes.role": "vltava", "vault.kubernetes.token.file": file},
    }
    settings = NODE | {
        # The chart and Strimzi set this list, without Vault.
        "config.providers": "env",
        "config.providers.env.class": "org.apache.kafka.common.config.provider.EnvVarConfigProvider",
        "log.dirs": "${vault:team/kv/vltava/data/node:dir}/${vault:team/kv/data/vltava/data/node:id}",
    }
    environment = variables(vault) if way == "variables" else {"SECRET_ID": SECRET_ID}
    node = properties(tmp_path / "node", settings | (place(vault) | logins[way] if way in logins else {}))
    file.write_text({"token": vault.new_token(seconds=120), "kubernetes": POD_TOKEN}.get(way, SECRET_ID) + "\r\n")
    run("storage", "format", "-t", Server.CLUSTER_ID, "-c", node, environment=environment)
    assert (tmp_path / "data/1/meta.properties").exists()


def test_checks_name_the_cause_and_never_the_secret(vault: Vault, tmp_path: Path) -> None:
    vault.put("vltava", {"password": SECRET})
    reference = "${vault:team/kv/vltava:password}"
    usual = NODE | approle(vault) | {"log.dirs": tmp_path, "vault.retry.timeout.ms": 0, "ssl.key.password": reference}
    cases: list[tuple[dict[str, Any], str]] = [
        ({"ssl.key.password": "${vault:team/kv/vltava:other}"}, "has no other"),
        ({"ssl.key.password": "${vault:team/kv/vltava/none:a}"}, "Vault has no secret at team/kv/data/vltava/none"),
        ({"ssl.key.password": "${vault:team/kv/foreign:a}"}, "permission denied"),
        ({"ssl.key.password": "${vault:password}"}, "must be ${vault:PATH:KEY}"),
        ({"vault.address": ""}, "neither vault.address nor VAULT_ADDR"),
        ({"vault.address": "http://0.0.0.0:1"}, "vault.plaintext.passwords=true"),
        ({"vault.ca.file": ""}, "certificate"),
        ({"vault.approle.secret.id": SECRET}, "invalid role or secret ID"),
        ({"vault.namespace": reference}, "cannot come from Vault"),
        ({"log.encryption.key": reference}, "cannot be a secret"),
        ({"max.connections": reference}, "Invalid value [hidden] for configuration max.connections"),
    ]
    for change, says in cases:
        said = run("config", "check", properties(tmp_path / "node", usual | change), code=1)
        assert says in said and SECRET not in said, said
    node = properties(tmp_path / "node", usual)
    run("storage", "format", "-t", Server.CLUSTER_ID, "-c", node)
    assert "Kafka does not ask Vault" in run("takeover", "check", "--back", node, code=1)
    vault.seal()
    for command in (["server"], ["config", "check"], ["takeover", "check"]):
        assert "Vault is sealed" in run(*command, node, code=1)


def test_clients_can_neither_see_nor_name_a_secret(vault: Vault, cluster_with: Callable[..., Cluster]) -> None:
    vault.put("vltava", {"password": SECRET})
    reference = "${vault:team/kv/vltava:password}"
    cluster = cluster_with(approle(vault) | {"ssl.provider": reference})
    assert cluster.alter(BROKER, "1", {"vault.address": "https://127.0.0.1:1"}) != 0
    listed = {"ssl.secure.random.implementation": reference, "listener.name.plaintext.ssl.provider": "other"}
    assert cluster.alter(BROKER, "1", listed) == 0

    def described() -> dict[str, Any]:
        resource = {"resource_type": BROKER, "resource_name": "1", "configuration_keys": None}
        answer = cluster.ask("DescribeConfigs", 4, {"resources": [resource], "include_synonyms": True})
        return {one["name"]: one for one in answer["results"][0]["configs"]}

    until("the reference is stored", lambda: described()["ssl.secure.random.implementation"]["value"] == reference)
    assert described()["ssl.provider"]["is_sensitive"]
    for secret in (SECRET, SECRET_ID):
        assert secret not in str(described()) + cluster.log(1)
    vault.seal()
    assert "running" in run("status", "--actors", "--config", cluster.servers[1].file)


def test_a_key_outlasts_outages_and_goes_when_it_is_refused(
    vault: Vault, keys: Path, cluster_with: Callable[..., Cluster]
) -> None:
    cluster = cluster_with(approle(vault) | {"encryption.keys.location": keys})
    topic = cluster.create([1], settings=ENCRYPTED).produce(0, 2)
    version = vault.rotate()
    vault.revoke_logins()
    vault.seal()
    until_key(cluster, available=1, confirmed=0)
    assert topic.produce(2, 4).read() == values(0, 4)
    assert "a restart would lose it" in run("cluster", "status", "-b", cluster.address, code=1)
    vault.unseal()
    until_key(cluster, available=1, confirmed=1)
    assert "is missing" not in cluster.log(1)

    vault.allow_decrypting(False)
    until_key(cluster, available=0, confirmed=0)
    assert_offline(topic)
    assert "broker 1 lacks a master key" in run("why", "-b", cluster.address, "isr", f"{topic.name}-0", code=1)
    vault.allow_decrypting(True)
    until_key(cluster, available=1, confirmed=1)

    newer = keys.with_name("newer")
    run("master-keys", "wrap", keys, "--to", newer, environment=variables(vault))
    vault.withdraw_below(version)
    until_key(cluster, available=0, confirmed=0)
    assert_offline(topic)
    until(
        "the status has the reason", lambda: "too old" in run("status", "--actors", "--config", cluster.servers[1].file)
    )
    newer.replace(keys)
    assert topic.produce(4, 6).read() == values(0, 6)
    assert b"record" not in stored_records(cluster.segments(topic, 1)[0].parent)


def test_a_token_file_is_read_again(vault: Vault, keys: Path, cluster_with: Callable[..., Cluster]) -> None:
    file = keys.with_name("token")
    file.write_text(vault.new_token(seconds=600, is_renewable=False))
    cluster = cluster_with(place(vault) | {"encryption.keys.location": keys, "vault.token.file": file})
    vault.revoke(file.read_text())
    until_key(cluster, available=0, confirmed=0)
    assert f"stays in use, but a restart would lose it: the token in {file} is not valid" in cluster.log(1)
    file.write_text(variables(vault)["VAULT_TOKEN"])
    until_key(cluster, available=1, confirmed=1)


def test_a_token_warns_before_its_end_and_leaves_the_key(
    vault: Vault, keys: Path, cluster_with: Callable[..., Cluster]
) -> None:
    file = keys.with_name("token")
    file.write_text(first := vault.new_token(seconds=600, is_renewable=False))
    cluster = cluster_with(place(vault) | {"encryption.keys.location": keys, "vault.token.file": file})
    file.write_text(vault.new_token(seconds=6, is_renewable=False))
    vault.revoke(first)
    for state in ("expiring", "refused"):
        until_metric(cluster, f'vltava_service_credentials_{state}{{service="vault"}} 1')
    assert "the token for Vault expires in" in cluster.log(1)
    until_key(cluster, available=1, confirmed=0)


def test_a_start_waits_for_a_secret_id_and_a_policy_counts_without_one(
    tmp_path: Path, cluster_with: Callable[..., Cluster]
) -> None:
    with closing(StandIn(tmp_path / "vault")) as vault:
        vault.put("vltava", {"password": SECRET})
        keys, vault.life_seconds = tmp_path / "keys", 600
        keys.write_text(run("master-keys", "new", "orders", "--wrap", environment=variables(vault)))
        own = {"encryption.keys.location": keys, "ssl.key.password": "${vault:team/kv/vltava:password}"}
        cluster = cluster_with(approle(vault) | own)
        cluster.servers[1].stop()
        vault.replace_secret_id("second")
        with open(cluster.servers[1].start().file, "a") as file:
            until("it waits", lambda: "waiting for another secret id" in cluster.log(1))
            file.write("vault.approle.secret.id=second\n")
        cluster.until_up(1)
        assert vault.failed_logins == 1
        vault.replace_secret_id("third")
        vault.allow_decrypting(False)
        until_key(cluster, available=0, confirmed=0)


def test_a_start_without_vault_leaves_only_its_topics_offline(
    vault: Vault, keys: Path, tmp_path: Path, cluster_with: Callable[..., Cluster]
) -> None:
    private, public, bucket = tmp_path / "private.pem", tmp_path / "public.pem", tmp_path / "bucket"
    subprocess.run(["openssl", "genpkey", "-quiet", "-algorithm", "RSA", "-out", private], check=True)
    subprocess.run(["openssl", "pkey", "-in", private, "-pubout", "-out", public], check=True)
    bucket.mkdir()
    store: dict[str, Any] = {"enabled": "true", "key.pair.id": "a", "key.pairs": "a"}
    store |= {"key.pairs.a.public.key.file": public, "key.pairs.a.private.key.file": private}
    settings = {f"rsm.config.encryption.{key}": one for key, one in store.items()} | {
        "remote.log.storage.system.enable": "true",
        "remote.log.storage.manager.class.name": "io.aiven.kafka.tieredstorage.RemoteStorageManager",
        "rsm.config.storage.backend.class": "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage",
        "rsm.config.storage.root": bucket,
        "rsm.config.chunk.size": 4096,
        "encryption.keys.location": keys,
    }
    cluster = cluster_with(approle(vault) | settings)
    local = cluster.create([1], settings=ENCRYPTED).produce(0, 4)
    tiered = cluster.create([1], settings=TIERED | ENCRYPTED).fill(6)
    cluster.servers[1].kill()
    vault.seal()
    assert "its topics are offline" in run("config", "check", cluster.servers[1].file, code=1)
    cluster.start()
    assert cluster.create([1], settings={}).produce(0, 2).read() == values(0, 2)
    local.until_led_by(1)
    assert_offline(local)
    until("remote records wait for the key", lambda: tiered.fetch({0: 0})[0]["error_code"] == STORAGE_ERROR)
    vault.unseal()
    assert local.produce(4, 6).read() == values(0, 6)
    tiered.produce(6, 10).until_offset(EARLIEST_LOCAL, 8)
    assert tiered.read() == values(0, 10)
    assert "damaged" not in cluster.log(1)


def test_a_follower_without_its_key_stays_out_of_the_in_sync_set(
    vault: Vault, keys: Path, cluster_with: Callable[..., Cluster]
) -> None:
    cluster = cluster_with(approle(vault) | {"encryption.keys.location": keys, "replica.lag.time.max.ms": 3000}, 2)
    topic = cluster.create([2, 1], settings=ENCRYPTED).produce(0, 2)
    plain = cluster.create([2, 1], settings={}).produce(0, 2)
    vault.seal()
    restart(cluster, 2)
    plain.move([2, 1])
    assert (topic.state()["leader_id"], topic.state()["isr_nodes"]) == (1, [1])
    topic.produce(2, 4)
    vault.unseal()
    topic.move([2, 1])
    assert topic.read() == values(0, 4)


def test_tools_wrap_keys_and_read_with_them(vault: Vault, tmp_path: Path, cluster_with: Callable[..., Cluster]) -> None:
    keys, wrapped, saved = tmp_path / "keys", tmp_path / "wrapped", tmp_path / "backup"
    keys.write_text(run("master-keys", "new", "orders") + f"with\\ space = {'ab' * 32}\n")
    cluster = cluster_with(approle(vault) | {"encryption.keys.location": keys})
    topic = cluster.create([1], settings=ENCRYPTED).produce(0, 4)
    run("master-keys", "wrap", keys, "--to", wrapped, environment=variables(vault))
    assert "cannot create" in run("master-keys", "wrap", keys, "--to", keys, code=1, environment=variables(vault))
    assert wrapped.read_text().count(" = vault:v") == 2 and wrapped.stat().st_mode & 0o077 == 0
    wrapped.replace(keys)
    until_key(cluster, available=1, confirmed=1)
    assert topic.read() == values(0, 4)

    as_node = ["--vault-config", cluster.servers[1].file]
    assert "with space: wrapped by v" in run("master-keys", "check", keys, *as_node)
    assert "permission denied" in run("master-keys", "new", "more", "--wrap", *as_node, code=1)
    dump = [
        "dump-log",
        "--print-data-log",
        "--encryption-keys",
        str(keys),
        "--files",
        str(cluster.segments(topic, 1)[0]),
    ]
    assert "record 3" in run(*dump, *as_node)
    assert "neither vault.address nor VAULT_ADDR" in run(*dump, code=1)
    common = ["-b", cluster.address, "--encryption-keys", str(keys), *as_node]
    run("backup", "--to", saved, *common)
    assert not any(b"record 3" in file.read_bytes() for file in saved.rglob("*") if file.is_file())
    run("topics", "--bootstrap-server", cluster.address, "--delete", "--topic", topic.name)
    until("the topic is gone", lambda: not topic.state())
    vault.seal()
    assert "Vault is sealed" in run("restore", "--from", saved, *common, code=1)
    assert "Vault is sealed" in run("master-keys", "check", keys, *as_node, code=1)
    vault.unseal()
    run("restore", "--from", saved, *common)
    assert topic.read() == values(0, 4)
