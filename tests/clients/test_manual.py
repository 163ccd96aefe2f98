"""The commands of the manual's short pages, as they are printed."""

import os
import re
import shutil
import subprocess
import sys
import tomllib
from contextlib import ExitStack
from pathlib import Path

import pytest
import yaml

from support import TOP
from support.lake import install_extensions
from support.masked_site import MaskedSite
from support.node import Node, binary, free_ports, until
from support.web import Web, tool

PLATFORMS = ("hybrid", "hub", "tenants", "apply")


def page_named(name: str) -> Path:
    [page] = (TOP / "docs").rglob(f"{name}.md")
    return page


@pytest.mark.parametrize(
    ("page", "heading", "shown"),
    [
        (
            "tenants",
            "Quotas",
            ["name=shop., patternType=PREFIXED", "producer_byte_rate=", "controller_mutation_rate=10"],
        ),
        ("clients", None, ["ahoj"]),
        ("production", "Checklist", ["min.insync.replicas=2", "undo.window.ms=21600000"]),
    ],
)
def test_the_commands_of_a_page_work(tmp_path: Path, page: str, heading: str | None, shown: list[str]) -> None:
    text = page_named(page).read_text()
    if heading:
        text = text.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    script = "\n".join(re.findall(r"^    (.*)", text, re.MULTILINE))
    (tmp_path / "vltava").symlink_to(Path(binary()).resolve())
    with MaskedSite(tmp_path / "site") as site:
        variables = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "VLTAVA_BOOTSTRAP_SERVER": site.address}
        printed = subprocess.check_output(["bash", "-euc", script], env=variables, text=True, timeout=120)
    assert all(text in printed for text in shown), printed


@pytest.mark.parametrize(
    "pages",
    [["quick-start"], ["commands"], ["secured-cluster", "tasks"], ["tables"], ["switching"], ["regions"]]
    + [[page] for page in PLATFORMS],
    ids="+".join,
)
def test_a_tutorial_prints_what_its_page_shows(tmp_path: Path, pages: list[str]) -> None:
    (tmp_path / "vltava").symlink_to(Path(binary()).resolve())
    (tmp_path / "make-certs").symlink_to(TOP / "scripts/make-certs")
    shutil.copytree(TOP / "config/platforms", tmp_path, dirs_exist_ok=True)
    if pages[0] in ("tables", "hybrid", "hub"):
        install_extensions(tmp_path)
    clients = str(TOP / "tests/clients")
    path = f"{tmp_path}:{Path(sys.executable).parent}:{os.environ['PATH']}"
    variables = {"PATH": path, "HOME": str(tmp_path), "PYTHONPATH": clients}
    # The nodes end with the first process of the namespace.
    own = ["unshare", "--map-root-user", "--net", "--pid", "--kill-child", "sh", "-c", 'ip link set lo up; exec "$@"']
    reader = [sys.executable, "-m", "support.tutorial", *(str(page_named(page)) for page in pages)]
    done = subprocess.run([*own, "-", *reader], cwd=tmp_path, env=variables, timeout=600, check=False)
    # A node that ends in the background says why only in its log.
    assert done.returncode == 0, "\n".join(f"{log.name}: {log.read_text()[-1000:]}" for log in tmp_path.glob("*.log"))


def test_the_manual_chooses_no_port_that_an_outgoing_connection_may_hold() -> None:
    files = [TOP / "README.md", *TOP.glob("docs/**/*.md"), *TOP.glob("config/platforms/**/*.*")]
    ports = {(file.name, int(port)) for file in files for port in re.findall(r"localhost:(\d+)", file.read_text())}
    assert ports
    # Linux gives the ports from 32768 on to outgoing connections.
    assert not {(name, port) for name, port in ports if port >= 32768}


def test_each_release_has_a_row_and_a_lower_version_than_this_one() -> None:
    version = tomllib.loads((TOP / "Cargo.toml").read_text())["workspace"]["package"]["version"]
    assert re.fullmatch(rf"vltava {version} \(.*\), commit [0-9a-f]{{8,}}\n", tool("--version").stdout)
    rows = re.findall(r"^\| ([\d.]+).* \| ([0-9a-f]{7,}) \|$", page_named("upgrading").read_text(), re.MULTILINE)
    assert {commit for _, commit in rows} >= {folder.name for folder in (TOP / "tests/released").glob("*/")}
    assert all([*map(int, earlier.split("."))] < [*map(int, version.split("."))] for earlier, _ in rows)


def test_the_commands_for_feature_levels_and_going_back_work(own_node: Node) -> None:
    lines = re.findall(r"^ +vltava ((?:features|storage) .*)", page_named("upgrading").read_text(), re.MULTILINE)
    assert any("downgrade" in line for line in lines)
    for line in lines:
        done = tool(*line.replace("HOST:9092", own_node.address).split())
        assert done.returncode == 0, (line, done.stdout, done.stderr)


def test_the_settings_of_the_compose_file_make_a_cluster(tmp_path: Path) -> None:
    """Without a container engine: each name and port of the file becomes a port of this machine."""
    services = yaml.safe_load((TOP / "config/container/compose.yaml").read_text())["services"]
    ports = {name: dict(zip(("9092", "9093", "9094", "8080"), free_ports(4))) for name in services}
    # A node writes its settings below /opt, as in Kafka's image.
    apart = ["unshare", "--map-root-user", "--mount", "sh", "-c", 'mount -t tmpfs none /opt; exec "$0" container']
    with ExitStack() as stack:
        for name, service in services.items():
            published = service["ports"][0].split(":")[1]

            def local(found: re.Match[str], own: str = name, outer: str = published) -> str:
                host = found[1] if found[1] in ports else own
                return f"127.0.0.1:{ports[host]['9092' if found[2] == outer else found[2]]}"

            known = {key: re.sub(r"([\w.]*):(\d{4,5})", local, str(it)) for key, it in service["environment"].items()}
            known |= {"KAFKA_LOG_DIRS": str(tmp_path / name), "PATH": os.environ["PATH"]}
            stack.callback(stack.enter_context(subprocess.Popen([*apart, binary()], env=known)).kill)
        status = ("cluster", "status", "-b", f"127.0.0.1:{ports['node1']['9092']}")
        until("three brokers serve", lambda: "3 of 3 serve" in tool(*status).stdout)
        assert Web(ports["node1"]["8080"]).call("POST", "/api/session", {}).status == 200
