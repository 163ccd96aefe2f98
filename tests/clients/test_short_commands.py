"""Profiles, ranges of records, and JSON in the tools: docs/develop/commands.md."""

import json
import os
import re
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition

from support.masked_site import SECRET, MaskedSite, person
from support.node import binary, until
from support.web import RegistryNode, tool

TOP = Path(__file__).parents[2]
NOW = int(time.time() * 1000)


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[MaskedSite]:
    with MaskedSite(tmp_path_factory.mktemp("commands") / "site") as started:
        started.grant()
        yield started


@pytest.fixture(autouse=True)
def profiles(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder of profiles, in a home of the test's own."""
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("XDG_CONFIG_HOME", "VLTAVA_PROFILE", "VLTAVA_BOOTSTRAP_SERVER"):
        monkeypatch.delenv(name, raising=False)
    (folder := tmp_path / ".config/vltava/profiles").mkdir(parents=True)
    return folder


def save(folder: Path, name: str, text: str, mode: int = 0o600) -> Path:
    (file := folder / f"{name}.properties").write_text(text)
    file.chmod(mode)
    return file


def log_in(folder: Path, site: MaskedSite, user: str) -> None:
    own = {"bootstrap.servers": site.user_address, "schema.registry.url": site.web_as(user).url}
    settings = own | site.properties(user) | {"basic.auth.user.info": f"{user}:{user}"}
    save(folder, user, "".join(f"{name}={value}\n" for name, value in settings.items()))


def use(node: RegistryNode, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    save(folder, "dev", f"bootstrap.servers={node.address}\nschema.registry.url={node.web.url}\n")
    monkeypatch.setenv("VLTAVA_PROFILE", "dev")


def run(line: str, given: str = "", code: int = 0) -> str:
    """The output of a command, or the errors of one that is to fail."""
    done = tool(*line.split(), given=given)
    assert done.returncode == code, done
    return done.stderr if code else done.stdout


def printed(line: str) -> list[str]:
    return sorted(run(f"console-consumer --topic {line}").split())


def stored(address: str, topic: str) -> list[tuple[Any, ...]]:
    """Partition 0, as librdkafka reads it."""
    consumer = Consumer({"bootstrap.servers": address, "group.id": "check", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, 0, 0)])
    found = []
    while (one := consumer.poll(60)) is not None and not one.error():
        found.append((one.key(), one.value(), one.headers(), one.timestamp()))
    consumer.close()
    return found


@pytest.mark.parametrize(
    ("page", "start"), [("docs/develop/commands.md", "# Commands"), ("README.md", "## Next steps")]
)
def test_the_commands_of_the_manual_work(site: MaskedSite, tmp_path: Path, page: str, start: str) -> None:
    text = (TOP / page).read_text().partition(start)[2].partition("\n## How fast it is")[0]
    lines = re.findall(r"^    (.*)", text, re.MULTILINE)
    if page != "README.md":
        lines = [line[2:] for line in lines if line.startswith("$ ") and line != "$ vltava dev"]
        lines.append("vltava acls --list --json")
    script = "\n".join(lines).replace("orders", Path(page).stem)
    registry = f"{site.web_as('ann').url} --set basic.auth.user.info=ann:ann"
    script = script.replace("localhost:9092", site.address).replace("http://localhost:8081", registry)
    (tmp_path / "vltava").symlink_to(Path(binary()).resolve())
    variables = os.environ | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    if page == "README.md":
        # In the place of `vltava dev`, which test_first_day.py finds.
        variables["VLTAVA_BOOTSTRAP_SERVER"] = site.address
    command = ["bash", "-euo", "pipefail", "-c", script]
    done = subprocess.run(
        command, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0 and "WARN" not in done.stderr and "tea\ncoffee\n" in done.stdout, done
    if page != "README.md":
        assert printed(f"commands-copy -b {site.address} --exit-at-end") == ["coffee", "null", "tea"]
        topics, groups, [audit], [settings], acls = map(json.loads, done.stdout.splitlines()[-5:])
        assert [len(one["partitions"]) for one in topics if one["name"] == "commands"] == [3]
        assert {"name": "audit", "type": "Classic", "state": "Empty", "protocol": "consumer"} in groups
        assert sorted(one["lag"] for one in audit["offsets"]) == [0, 0, 1]
        assert settings["entity"] == {"topic": "commands"}
        assert [one["value"] for one in settings["configs"] if one["name"] == "cleanup.policy"] == ["delete"]
        assert ("User:ann", "READ") in [(one["principal"], one["operation"]) for one in acls]


def test_a_line_with_a_cluster_ignores_the_variables(
    site: MaskedSite, registry_node: RegistryNode, profiles: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log_in(profiles, site, "admin")
    monkeypatch.setenv("VLTAVA_PROFILE", "admin")
    created = tool("topics", "--create", "--topic", "chosen")
    assert (created.stdout, created.stderr) == (
        "Created topic chosen.\n",
        f"Using the profile admin: {site.user_address}\n",
    )
    assert tool("topics", "--list").stderr == ""
    for line in ("cluster cluster-id", "transactions list", "features describe", "cluster status", "schemas list"):
        run(line)
    # This node knows no SASL: the profile's login would fail there.
    other = registry_node.address
    assert "chosen" not in run(f"topics --list -b {other}")
    assert run(f"cluster cluster-id -b {other}") != run("cluster cluster-id")
    load = "producer-perf-test --topic own-address --num-records 1 --record-size 1 --throughput -1"
    file = save(profiles.parent, "other", f"bootstrap.servers={other}\n")
    for own in (f"--producer-props bootstrap.servers={other}", f"--producer.config {file}"):
        run(f"{load} {own}")
    run(f"{load} --command-config /dev/stdin", given=file.read_text())
    assert len(printed(f"own-address -b {other} --exit-at-end")) == 3 and "own-address" not in run("topics --list")
    assert "No cluster is named" in run(f"topics --delete --topic chosen --command-config {file}", code=1)
    assert "excludes other properties" in run(f"topics --list --profile admin --command-config {file}", code=1)
    save(profiles, "moved", f"bootstrap.servers={other}\n")
    assert "chosen" in run(f"topics --list --profile moved -b {site.address}")
    monkeypatch.setenv("VLTAVA_BOOTSTRAP_SERVER", other)
    assert "not both" in run("topics --list", code=1)


@pytest.mark.parametrize(
    ("lines", "mode", "cause"),
    [
        ("security.protocl=SSL", 0o600, "line 3: no client has the setting security.protocl"),
        ("security.protocol=TLS", 0o600, "line 3: Invalid value TLS"),
        ("bootstrap.servers=a:hunter2@b", 0o600, "line 3: bootstrap.servers takes HOST:PORT"),
        ("bootstrap.servers=127.0.0.1:2", 0o600, "line 3: bootstrap.servers has another value"),
        ("client.id=a\\\n  b\nhunter2", 0o600, "line 5: this is not a setting"),
        ("group.id=billing", 0o600, "line 3: group.id would apply to every command"),
        ("sasl.jaas.config=hunter2", 0o600, "line 3: sasl.jaas.config has no effect without security.protocol"),
        (
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config=a required b=c hunter2;",
            0o600,
            "line 5: ",
        ),
        ("basic.auth.user.info=a:hunter2", 0o640, "line 3: basic.auth.user.info is a secret"),
        ("schema.registry.url=http://a:hunter2@127.0.0.1:1", 0o604, "line 3: schema.registry.url is a secret"),
    ],
)
def test_a_wrong_profile_gets_file_line_and_cause(profiles: Path, lines: str, mode: int, cause: str) -> None:
    file = save(profiles, "wrong", f"# A comment\nbootstrap.servers=127.0.0.1:1\n{lines}\n", mode)
    for line, code in (("topics --list", 1), ("why healer", 2)):
        said = run(f"{line} --profile wrong", code=code)
        assert f"{file}, {cause}" in said and "hunter2" not in said and said.count("\n") == 1
    assert f"{profiles} has wrong. " in run("topics --list --profile none", code=1)


def test_errors_of_configs_have_no_password(site: MaskedSite) -> None:
    change = f"configs --bootstrap-server {site.address} --alter --user eve --add-config"
    for rest in ("SCRAM-SHA-256=[pasword=hunter2]", "SCRAM-SHA-256=[password=hunter2] --command-config none"):
        assert "hunter2" not in run(f"{change} {rest}", code=1)


def test_ranges_count_records_and_not_offsets(
    registry_node: RegistryNode, profiles: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    use(registry_node, profiles, monkeypatch)
    run("topics --create --topic ranges --partitions 3")
    producer = Producer({"bootstrap.servers": registry_node.address, "transactional.id": "ranges"})
    producer.init_transactions(60)
    start = NOW - 600_000

    def write(*seconds: int) -> None:
        producer.begin_transaction()
        for second in seconds:
            producer.produce("ranges", f"{second:02}", partition=second % 2, timestamp=start + second * 1000)
        producer.flush(60)

    for seconds in ((1, 2), (0,), (3, 4), (5, 6, 8)):
        write(*seconds)
        producer.commit_transaction(60)
    write(*range(10, 50))
    producer.abort_transaction(60)
    write(51)
    committed = "ranges --isolation-level read_committed"
    assert printed(f"{committed} --last 4") == ["04", "05", "06", "08"]
    assert printed(f"{committed} --last 2 --partition 1") == ["03", "05"]
    assert len(printed(f"{committed} --last 99")) == len(printed(f"{committed} --exit-at-end")) == 8
    assert printed("ranges --last 2") == ["49", "51"]
    assert printed(f"{committed} --since {start + 2000} --until {start + 6000}") == ["02", "03", "04", "05"]
    assert printed(f"{committed} --until {start + 2000}") == ["00", "01"]
    assert printed(f"{committed} --until {start + 2000} --exit-at-end") == ["00", "01"]
    assert printed("ranges --since 1s --exit-at-end") == printed("ranges --last 0") == []

    in_group = f"{committed} --group drains --exit-at-end"
    assert len(printed(f"{in_group} --command-property enable.auto.commit=false")) == len(printed(in_group)) == 8
    assert printed(in_group) == []
    producer.commit_transaction(60)
    until("the marker is written", lambda: printed(f"{committed} --last 1") == ["51"])
    assert printed(in_group) == ["51"]
    assert "a total of 0" in run("console-consumer --topic ranges --exit-at-end --timeout-ms 0", code=1)
    assert "There is no topic none." in run("console-consumer --topic none --last 1", code=1)
    assert "would move the offsets" in run("console-consumer --topic ranges --last 1 --group g", code=1)
    assert "not '1767225600'" in run("console-consumer --topic ranges --since 1767225600", code=1)


def test_the_last_records_of_a_compacted_topic(site: MaskedSite) -> None:
    settings = "--config cleanup.policy=compact --config segment.ms=1500 --config min.cleanable.dirty.ratio=0"
    run(f"topics -b {site.address} --create --topic gaps {settings}")
    site.put("gaps", [b"%02d" % at for at in range(24)], keys="ab" + "c" * 20 + "de")
    topic = f"gaps -b {site.address}"
    until("the cleaner has run", lambda: len(printed(f"{topic} --exit-at-end")) == 5)
    assert printed(f"{topic} --last 4") == ["01", "21", "22", "23"]


def test_json_keeps_every_byte(registry_node: RegistryNode, profiles: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    use(registry_node, profiles, monkeypatch)
    proto = 'syntax = "proto3"; message First { int32 a = 1; } message Second { int32 b = 1; }'
    avro = json.dumps({"type": "record", "name": "R", "fields": [{"name": "n", "type": "double"}]})
    ids = [
        registry_node.web.ok("POST", f"/subjects/{subject}/versions", {"schema": text, "schemaType": kind})["id"]
        for subject, kind, text in (("p", "PROTOBUF", proto), ("j", "JSON", "{}"), ("edited-value", "AVRO", avro))
    ]
    protobuf, loose, double = (b"\0" + one.to_bytes(4) for one in ids)
    one = b"\0\0\0\0\0\0\xf0\x3f"
    plain = [None, b"", b"null", 'a\n"ř"\u2028'.encode(), b'{"a": 1.0}', bytes(range(256)), b"\0\0\1\0\0\0\0\7"]
    framed = [protobuf + b"\2\2\x08\1\x10\5", loose + b'{ "a" :\n1.10 }', double + one, double + b"cut"]
    producer = Producer({"bootstrap.servers": registry_node.address})
    for at, data in enumerate(plain + framed):
        headers: list[tuple[str, Any]] = [("a", data), ("a", b"again"), ("", None)]
        producer.produce("bytes", data, key=data, headers=headers, partition=0, timestamp=NOW - at)
    producer.produce("bytes", one, headers=[("__value_schema_id", double)], partition=0)
    producer.flush(60)
    run("topics --create --topic bytes-copy --partitions 1")
    text = run("console-consumer --topic bytes --json --exit-at-end")
    run("console-producer --topic bytes-copy --json --keep-timestamps", text)
    original = stored(registry_node.address, "bytes")
    assert stored(registry_node.address, "bytes-copy") == original and len(original) == 12

    lines = [json.loads(line) for line in text.split("\n")[:-1]]
    assert [line.get("value") for line in lines[7:]] == [{"b": 1}, {"a": 1.1}, {"n": 1}, None, {"n": 1}]
    send = "console-producer --topic edited --json"
    edited = lines[-1] | {"value": {"n": 2}}
    assert "line 1: value and value_base64 differ" in run(send, json.dumps(edited), 1)
    del edited["value_base64"], lines[7]["value_base64"]
    assert "value.schema.full.name" in run(send, json.dumps(lines[7]), 1)
    run(send, json.dumps(edited))
    run(f"avro-{send}", '{"value": {"n": 3}}')
    again = run("console-consumer --topic edited --json --last 9").splitlines()
    assert sorted((line["value"]["n"], line["headers"]) for line in map(json.loads, again)) == [(2, []), (3, [])]


def test_a_wrong_line_of_json_ends_the_producer(site: MaskedSite, tmp_path: Path) -> None:
    run(f"topics -b {site.address} --create --topic lines")
    send = f"console-producer -b {site.address} --topic lines --json"
    for line, cause in {
        '{"id": 7}': "unknown field `id`",
        '{"key": "a"}': "there is no value",
        '{"value": "a", "value": "b"}': "duplicate field `value`",
        '{"value_base64": "a!"}': "value_base64 is not base64",
        '{"value": "a", "value_base64": ""}': "value and value_base64 exclude each other",
        '{"value": {}, "value_schema_id": 1}': "the value has a schema: name the registry",
        "{": "the object does not end",
        '["a"]': "each line must be one object",
    }.items():
        assert f"standard input, line 2: {cause}" in run(send, f"\n{line}\n", 1)
    (file := tmp_path / "records.jsonl").write_text('\ufeff{"value": "sent"}\r\ntea\r\n{"value": "unsent"}')
    with file.open() as given:
        done = subprocess.run([binary(), *send.split()], stdin=given, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and done.stderr.startswith(f"{file}, line 2: "), done
    assert "1 of the records were not stored" in run(send, json.dumps({"value": "a" * (2 << 20)}), 1)
    assert printed(f"lines -b {site.address} --exit-at-end") == ["sent"]


def test_masked_records_are_not_written_back_by_mistake(site: MaskedSite, profiles: Path) -> None:
    site.put("people", [person(site.masked("people"), 1)])
    for user in ("ann", "bob"):
        log_in(profiles, site, user)
    clear, masked = (
        run(f"console-consumer --profile {user} --topic people --last 1 --json") for user in ("ann", "bob")
    )
    assert [json.loads(line)["value"]["ssn"] for line in (clear, masked)] == [SECRET, ""]
    send = "console-producer --profile bob --topic people --json"
    assert "--allow-masked" in run(send, masked, 1)
    run(f"{send} --allow-masked", masked)
    assert len(run("console-consumer --profile ann --topic people --exit-at-end --json").splitlines()) == 2


def test_a_list_as_json_fails_without_output(site: MaskedSite) -> None:
    for line in ("topics --topic none", "consumer-groups --group none", "configs --topic none"):
        done = tool(*line.split(), "--describe", "--json", "-b", site.address)
        assert (done.returncode, done.stdout) == (1, "") and "none" in done.stderr, done
