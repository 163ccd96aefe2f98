"""Records the interfaces and the data of a release in tests/released. scripts/record-release runs it."""

import lzma
import shutil
import socket
import sys
import tarfile
import tempfile
import time
from contextlib import closing
from pathlib import Path

from support import (
    released_applied,
    released_capture,
    released_cluster,
    released_commands,
    released_data,
    released_history,
    released_killed,
    released_last_values,
    released_offers,
    released_removals,
    released_saved,
    released_switch,
    released_tables,
)
from support.released_cluster import DataCluster
from support.released_data import DataNode
from support.released_offers import RELEASES, Controller, Offers, lines_of

HEADS = {
    "commands": "Commands with the options that they accept. An option with = takes a value.",
    "settings": "The keys of nodes, topics, groups and client metrics.",
    "apis": "The versions of APIs and the levels of features, at the listeners of a broker and of a controller.",
    "paths": "HTTP paths, with the status, the type and the upper fields of their answers.",
    "paths-of-cluster": "Paths of the schema registry and of REST, and reports about mirrors, with their fields.",
    "reports": "Our own commands for programs, with their exit codes and the upper fields of their JSON.",
    "metrics": "The series of a node that is broker and controller, with their labels and types.",
    "metrics-of-controller": "The series of a node that is a controller alone.",
    "metrics-documented": "The series of docs/reference/metrics.md with their labels.",
    "files": "Scripts, units and templates.",
    "variables": "Variables of the environment. A name that ends with _ is a prefix, and * is any text.",
    "contents": "The contents of the directory `data` in data.tar.xz, as the release serves them.",
    "contents-of-backup": "The contents of a new node after the release has restored `backup` of data.tar.xz.",
    "contents-of-cluster": "The contents of the nodes and the store in cluster.tar.xz, as the release serves them.",
}
PACKED_BYTES_MAX = 300_000
# Each of these modules can `write` the `PARTS` of its `ARCHIVE`, and `check` that a program goes on with them.
SELF_CHECKING = [
    released_tables,
    released_saved,
    released_killed,
    released_last_values,
    released_history,
    released_switch,
    released_applied,
    released_removals,
    released_capture,
]


def pack(folder: Path, parts: list[str], archive: Path) -> None:
    def without_owner(entry: tarfile.TarInfo) -> tarfile.TarInfo:
        return entry.replace(uid=0, gid=0, uname="", gname="", mtime=int(entry.mtime), deep=False)

    with tarfile.open(archive, "w:xz") as packed:
        for name in parts:
            packed.add(folder / name, name, filter=without_owner)
    whole = lzma.decompress(archive.read_bytes())
    assert archive.stat().st_size < PACKED_BYTES_MAX
    assert str(folder).encode() not in whole, "the data has a path of this machine"
    # Random ids have short names in them by chance.
    host = socket.gethostname().encode()
    assert len(host) < 5 or host not in whole, "the data has the name of this machine"


def observe(release: Path, folder: Path) -> tuple[dict[str, list[str]], dict[str, Offers]]:
    """The contents of the packed data and the interfaces of running nodes, by the same steps as in the tests."""
    released_data.unpack(release, folder)
    with closing(DataNode(folder).start()) as node, closing(Controller(folder / "controller")) as controller:
        controller.serve()
        contents = {"contents": sorted(released_data.contents(node))}
        released_data.go_on(node)
        offers = {
            "apis": released_offers.apis("broker", node.port()) | controller.apis,
            "paths": released_offers.paths(node),
            "reports": released_offers.reports(node),
        }
        # Some series come with the second scrape, or with work in the background.
        for _ in range(2):
            time.sleep(1)
            offers["metrics"] = released_offers.series(node.metrics)
            offers["metrics-of-controller"] = released_offers.series(controller.metrics)
    contents["contents-of-backup"] = released_data.restored_contents(folder / "restored", folder / "backup")
    released_cluster.unpack(release, folder / "cluster")
    with closing(DataCluster(folder / "cluster").start()) as cluster:
        contents["contents-of-cluster"] = sorted(released_cluster.contents(cluster))
        offers["paths-of-cluster"] = released_cluster.offers(cluster)
        released_cluster.go_on(cluster)
    return contents, offers


def record(release: Path, checkout: Path, folder: Path) -> None:
    release.mkdir(parents=True, exist_ok=True)
    # A test of the release has shown that it encodes these samples. Those of 0.3.0 were added later.
    if not (release / "json.txt").exists():
        shutil.copy(checkout / "tests/golden/json.txt", release)
    for module in SELF_CHECKING:
        written = folder / module.__name__
        module.write(written)
        pack(written, module.PARTS, release / module.ARCHIVE)
        module.check(release, folder / f"{module.__name__}-again")
    released_data.write(folder / "written")
    pack(folder / "written", ["data", "backup"], release / "data.tar.xz")
    released_cluster.write(folder / "cluster")
    pack(folder / "cluster", released_cluster.PARTS, release / released_cluster.ARCHIVE)
    lists, offers = observe(release, folder / "first")
    # Lines that depend on luck would make the tests fail by luck.
    for run in ("second", "third"):
        lists_again, again = observe(release, folder / run)
        assert lists_again == lists, "the release serves its own data in different ways"
        for kind, found in offers.items():
            offers[kind] = {name: facts & again[kind][name] for name, facts in found.items() if name in again[kind]}
    offers["commands"] = dict(released_commands.commands())
    for command, options in offers["commands"].items():
        assert released_commands.working(command, options) == options, f"{command} refuses options of its help"
    offers["settings"] = released_offers.settings()
    offers["metrics-documented"] = released_offers.documented_series(checkout)
    offers["files"] = released_offers.files(checkout)
    offers["variables"] = released_offers.variables(checkout)
    for kind, lines in (lists | {kind: lines_of(found) for kind, found in offers.items()}).items():
        (release / f"{kind}.txt").write_text("".join(f"{line}\n" for line in [f"# {HEADS[kind]}", *lines]))
        print(f"{kind}.txt: {len(lines)} lines")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        record(RELEASES / sys.argv[1], Path(sys.argv[2]), Path(temporary))
