"""What an operator hands to others: the archive of `vltava bug-report`, and the logs."""

import json
import re
import tarfile
from pathlib import Path

from support.node import free_ports, until, write_properties
from support.nodes import Nodes
from support.web import tool

JAAS = 'org.apache.kafka.common.security.plain.PlainLoginModule required username="ann" password="planted";'
SECRETS = {
    "ssl.key.password": "planted",
    "delegation.token.secret.key": "planted",
    "listener.name.other.plain.sasl.jaas.config": JAAS,
    "sasl.oauthbearer.token.endpoint.url": "https://ann:planted@127.0.0.1:1/planted?key=planted",
    "sasl.oauthbearer.jwks.endpoint.url": "https://ann:planted/pl@nted@127.0.0.1:1",
    "console.oidc.authorization.parameters": "hint=planted",
    "some.plugin.licence": "planted",
}


def report(path: Path, *options: str) -> dict[str, str]:
    """The files of a new archive, which has nothing that was planted."""
    done = tool("bug-report", "-o", path, *options)
    assert done.returncode == 0 and path.stat().st_mode & 0o077 == 0, done
    with tarfile.open(path) as archive:
        files = {
            one.name.partition("/")[2]: file.read().decode() for one in archive if (file := archive.extractfile(one))
        }
    assert not re.findall("(?i).*pl[a@]nted.*", "\n".join([*files.values(), done.stdout, done.stderr]))
    assert files["missing.txt"] in done.stdout
    return files


def test_a_report_has_each_node_and_no_secret(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, {1: "broker", 11: "controller"}, SECRETS)
    nodes.open_http("metrics.prometheus.listener")
    login = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.jaas.config": JAAS}
    write_properties(tmp_path / "link", {"bootstrap.servers": f"127.0.0.1:{free_ports(1)[0]}", **login})
    try:
        nodes.format().start()
        for line in (
            "topics --create --topic orders --config retention.ms=7000000",
            "console-producer --topic orders",
            "configs --alter --user ann --add-config SCRAM-SHA-256=[password=planted]",
            "configs --alter --broker 1 --add-config other.plugin.licence=planted",
            f"cluster-mirrors --create --mirror east --mirror-config {tmp_path}/link",
        ):
            done = tool(*line.split(), "-b", nodes.address, given="planted")
            assert done.returncode == 0, done
        files = report(tmp_path / "report.tar.gz", "-b", nodes.address)
    finally:
        nodes.end()
    version = tool("--version").stdout.split()[1]
    for node in 1, 11:
        assert f"node-{node}: Vltava {version}\n" in files["versions.txt"]
        settings = json.loads(files[f"node-{node}/settings.json"])["set at the start"]
        assert settings["listeners"] == nodes.servers[node].settings["listeners"]
        assert settings["sasl.oauthbearer.token.endpoint.url"] == "https://(hidden)@127.0.0.1:1/(hidden)"
    assert json.loads(files["topics.json"])["orders"]["settings"] == {"retention.ms": "7000000"}
    assert json.loads(files["links.json"])["east"]["sasl.mechanism"] == "PLAIN"
    assert "1 of 1 serve" in files["status.txt"] and 'topic="orders"' in files["node-1/metrics.txt"]
    assert "the metrics of node-11: it has no metrics.prometheus.listener" in files["missing.txt"]
    assert "set retention.ms to 7000000" in files["events.json"] and "the events" not in files["missing.txt"]


def test_a_cluster_that_is_down_gets_a_report_that_replaces_nothing(tmp_path: Path) -> None:
    write_properties(file := tmp_path / "server.properties", {"node.id": 7, **SECRETS})
    damage = "# planted\nMIIplanted+x==\nplanted\nbroker.rack=a\\\nlicence=planted\nnum.partitions=planted\n"
    file.write_text(file.read_text() + damage)
    closed = f"127.0.0.1:{free_ports(1)[0]}"
    files = report(path := tmp_path / "report.tar.gz", "-b", closed, "--node-config", str(file), "--metrics", closed)
    assert json.loads(files["file-1.json"])["settings"]["node.id"] == "7"
    assert "all that the brokers know" in files["missing.txt"] and "the metrics of" in files["missing.txt"]
    before = path.read_bytes()
    assert tool("bug-report", "-b", closed, "-o", path).returncode == 1 and path.read_bytes() == before


def test_clean_restarts_log_no_crash_and_no_rust(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, dict.fromkeys((1, 2, 3), "broker,controller"), {"offsets.topic.num.partitions": 3})
    try:
        nodes.format().start()
        for line in "console-producer", "console-consumer --group billing --exit-at-end":
            assert tool(*line.split(), "--topic", "orders", "-b", nodes.address, given="tea").returncode == 0
        for server in nodes.brokers:
            server.stop()
            server.start(server.port)
            until("it is back", lambda: tool("cluster", "status", "-b", nodes.address).returncode == 0)
        nodes.stop()
    finally:
        nodes.end()
    logs = "".join(map(nodes.log, nodes.servers))
    assert "the controller resigns" in logs
    assert not re.findall(r'.*(?:died|failed=|panic|crash| ERROR |Some\(|=None|Ok\(|self\.|\[\(?"|\w \{ ).*', logs)
