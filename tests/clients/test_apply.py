"""`vltava export`, `plan` and `apply`, against Vltava and Apache Kafka."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from drills.mirror_cluster import Region, Stage, output_of, run, stage_in
from support import TOP, apache_kafka
from support.node import KAFKA, VLTAVA, binary, until

SAMPLE = re.findall(r"(?s)```yaml\n(.*?)```", (TOP / "docs/run/apply.md").read_text())[0].replace(
    "replicas: 3", "replicas: 1"
)
PLAIN = "topics:\n  typed:\n    partitions: 2\n    config:\n      retention.ms: 86400000\n      iceberg.mode: off\n"


class Declared(Region):
    def __init__(self, stage: Stage, name: str, program: str = VLTAVA) -> None:
        super().__init__(stage, name)
        self.node.settings["authorizer.class.name"] = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
        self.node.settings["super.users"] = "User:ANONYMOUS"
        self.file = self.directory / "cluster.yaml"
        self.format(program).start(program)

    def tool(self, line: str) -> str:
        return output_of(binary(), *line.split(), "--bootstrap-server", self.address)

    def ends(self, code: int, line: str, content: Any) -> str:
        self.file.write_bytes(content if isinstance(content, bytes) else yaml.safe_dump(content).encode())
        done = run(binary(), *line.split(), "-b", self.address, str(self.file))
        assert done.returncode == code, done
        return done.stdout + done.stderr


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Declared]:
    with stage_in(tmp_path_factory.mktemp("apply")) as stage:
        yield Declared(stage, "destination")


@pytest.mark.parametrize(
    "program",
    [VLTAVA, pytest.param(KAFKA, marks=pytest.mark.skipif(bool(apache_kafka.missing()), reason="needs Java"))],
)
def test_the_sample_is_applied_exported_and_taken_back(
    tmp_path: Path, program: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with stage_in(tmp_path) as stage:
        site, files = Declared(stage, "source", program), yaml.safe_load(SAMPLE)
        del files["links"]
        assert "SHOP_PASSWORD} has no value" in site.ends(2, "apply", files)
        monkeypatch.setenv("SHOP_PASSWORD", "hush")
        if program == KAFKA:
            assert "only Vltava has" in site.ends(1, "apply", files)
            del files["rules"], files["tenants"]
        assert "+ topic orders" in site.ends(4, "plan", files) and not site.tool("topics --list").strip()
        assert "hush" not in site.ends(0, "apply", files)
        site.ends(0, "plan", files)
        site.tool("acls --add --deny-principal User:shop --operation TwoPhaseCommit --transactional-id 007")
        until("the ACL is shown", lambda: "007" in site.tool("acls --list"))
        site.ends(0, "plan", site.tool("export").encode())
        assert "007 is not in the files" in site.ends(4, "plan", files)
        files["users"]["shop"]["acls"].pop()
        assert "- User:shop: allow Read on each group with the prefix shop." in site.ends(0, "apply", files)
        site.ends(0, "apply --prune", {"owner": "other", "principals": files["principals"]})
        assert "need --prune" in site.ends(1, "apply", {"owner": "platform"})
        assert "until it has also left those of the owner other" in site.ends(4, "apply --prune", {"owner": "platform"})
        left = yaml.safe_load(site.tool("export"))
        assert set(left) == {"topics", "users", "principals"} and list(left["users"]["shop"]) == ["acls"]
        assert [acl["name"] for acl in left["users"]["shop"]["acls"]] == ["007"] and "orders" in left["topics"]


def test_losses_and_lifted_masks_need_consent_and_a_missing_line_is_neither(site: Declared) -> None:
    def files(**config: Any) -> Any:
        return {
            "owner": "care",
            "topics": {"kept": {"config": {key.replace("_", "."): it for key, it in config.items()}}},
        }

    site.ends(0, "apply", files(retention_ms=-1, masked_tags="PII", segment_ms=5000))
    told = site.ends(0, "apply", files())
    assert "keeps retention.ms" in told and "keeps masked.tags" in told and "5000 -> (inherited)" in told
    for flag, changed in (
        ("loss", files(retention_bytes=9)),
        ("loss", files(cleanup_policy="compact")),
        ("unmask", files(masked_tags="")),
    ):
        assert f"need --allow-{flag}" in site.ends(1, "apply", changed)
    site.ends(0, "apply --allow-unmask", files(masked_tags=""))


def test_another_state_topic_is_neither_forged_nor_emptied(site: Declared) -> None:
    apply, acl = "apply --prune --state-topic own.applied", "--allow-principal User:app --operation Write --topic"
    site.tool("topics --create --topic own.applied")
    site.ends(0, apply, {"quotas": [{"client-id": "own", "producer_byte_rate": 1}]})
    until("it is compacted", lambda: "cleanup.policy=compact" in site.tool("topics --describe --topic own.applied"))
    site.tool(f"acls --add {acl} own. --resource-pattern-type prefixed")
    assert "User:app could forge" in site.ends(1, apply, {"owner": "default", "topics": {"own.more": {}}})
    site.tool(f"acls --add {acl} own.applied")
    assert "- client-id own" in site.ends(0, apply, {"owner": "default", "topics": {"own.more": {}}})


def test_a_failover_is_not_undone(site: Declared) -> None:
    source = Declared(site.stage, "source")
    source.create("moved", 1)
    link = {"config": {"bootstrap.servers": source.link_address}, "topics": ["moved"]}
    files = {"owner": "dr", "links": {"east": link}, "topics": {"moved": {"config": {"flush.messages": 1}}}}
    site.ends(0, "apply", files)
    site.ends(0, "plan", site.tool("export").encode())
    assert "still mirrors moved" in site.ends(1, "apply --prune", {"owner": "dr"})
    site.tool("cluster-mirrors --stop --now --no-fence --mirror east")
    assert site.ends(0, "apply", files) == "All brokers show the result.\n"
    assert "STOPPED" in site.tool("cluster-mirrors --describe")


def test_a_killed_run_is_finished_by_the_next(site: Declared) -> None:
    acls = [{"resource": "topic", "name": f"many-{at}", "operations": ["Read"]} for at in range(250)]
    files = {"owner": "many", "topics": {f"many-{at}": {} for at in range(250)}, "users": {"many": {"acls": acls}}}
    site.ends(4, "plan", files)
    with subprocess.Popen([binary(), "apply", "-b", site.address, str(site.file)], stdout=subprocess.DEVNULL) as first:
        until("it has begun", lambda: "many-" in site.tool("topics --list"))
        first.kill()
    site.ends(0, "apply", files)
    site.ends(0, "plan", files)


def test_files_read_alike_as_people_save_them(site: Declared) -> None:
    text = PLAIN + "owner: typed\n"
    site.ends(0, "apply", text.encode())
    others = [text.replace("\n", "\r\n"), f"---\n# č\n{text}users:\nquotas:\n...\n---\n", text.rstrip()]
    others += [text.replace("86400000", number) for number in ('"86400000"', "8.64e+07")]
    for content in [text.encode("utf-8-sig"), text.encode("utf-16"), *(one.encode() for one in others)]:
        site.ends(0, "plan", content)


@pytest.mark.parametrize(
    ("old", "new", "code", "told"),
    [
        ("partitions", "partitons", 2, ":3: unknown field"),
        ("    partitions", "\tpartitions", 2, ":3: "),
        ("86400000", "", 2, ":5: retention.ms has no value"),
        ("86400000", "1 month", 2, ":5: Invalid value 1 month"),
        ("retention.ms", "retension.ms", 1, "retension.ms"),
        ("partitions: 2", "replicas: 2", 1, ":2: topic wrong"),
        ("off\n", "off\n  wrong: {}\n", 2, ":7: duplicate"),
        ("off\n", "off\nrules: {one: partitions = 1}\n", 1, ":2: topic wrong: it would break"),
        ("off\n", "off\ntenants: {wro: {partitions: 1}}\n", 1, ":2: topic wrong: 2 partitions"),
        ("off\n", "off\nusers: {a: {password: hush}}\n", 2, ":7: a password is"),
        (
            "off\n",
            "off\nusers: {a: {acls: [{resource: topic, name: a, operations: [Reed]}]}}\n",
            2,
            ":7: an ACL has no",
        ),
        ("off\n", "off\nlinks: {a: {config: {bootstrap.servers: a}}}\n", 1, ":7: link a"),
    ],
)
def test_a_mistake_is_named_with_its_line_and_changes_nothing(
    site: Declared, old: str, new: str, code: int, told: str
) -> None:
    text = PLAIN.replace("typed", "wrong").replace(old, new) + "---\ntopics: {innocent: {}}\n"
    printed = site.ends(code, "apply", text.encode())
    assert told in printed and "hush" not in printed and "innocent" not in site.tool("topics --list")
