"""Each release in tests/released has data that must open. scripts/record-release adds one.

The last release also has lists of its interfaces, which must still work. Its `withdrawn.txt` is written by hand, and
has the lines that were given up on purpose, with the reasons.
"""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing
from pathlib import Path

import pytest
from confluent_kafka import TopicCollection
from confluent_kafka.admin import AdminClient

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
from support.released_offers import RELEASES, TOP, Controller, Offers, lacking, lines_of, offers_of, read_lines


@pytest.fixture(scope="module", params=sorted(folder.name for folder in RELEASES.iterdir()))
def release(request: pytest.FixtureRequest) -> Path:
    return RELEASES / str(request.param)


def releases_with(archive: str) -> list[str]:
    """The releases that have an archive. There must be one: pytest would skip a test without parameters."""
    names = sorted(file.parent.name for file in RELEASES.glob(f"*/{archive}"))
    assert names, f"no release has {archive}"
    return names


with_interfaces = pytest.mark.parametrize("release", releases_with("commands.txt"), indirect=True, scope="module")


def promised(release: Path, kind: str) -> Offers:
    """A list without the withdrawn lines. One with facts withdraws only these."""
    offers = offers_of(read_lines(release / f"{kind}.txt"))
    withdrawn = read_lines(release / "withdrawn.txt") if (release / "withdrawn.txt").exists() else []
    own = (line.removeprefix(f"{kind}: ") for line in withdrawn if line.startswith(f"{kind}: "))
    for subject, facts in offers_of(own).items():
        offers[subject] -= facts
        if not facts:
            del offers[subject]
    assert offers
    return offers


def check(release: Path, kind: str, today: Callable[[], Offers], seconds: float = 0) -> None:
    """Waits up to `seconds` for lines that come with work in the background."""
    offers, deadline = promised(release, kind), time.monotonic() + seconds
    while (gone := lacking(offers, today())) and time.monotonic() < deadline:
        time.sleep(0.2)
    assert not gone, f"{release.name}/{kind}.txt has these, and today's program has not:\n" + "\n".join(lines_of(gone))


@pytest.fixture(scope="module")
def upgraded(release: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[DataNode, list[str]]]:
    """A node on the release's data that has served all of it and written more, and the contents that it has served."""
    folder = tmp_path_factory.mktemp("upgraded")
    released_data.unpack(release, folder)
    with closing(DataNode(folder).start()) as node:
        contents = sorted(released_data.contents(node))
        released_data.go_on(node)
        yield node, contents


@pytest.fixture(scope="module")
def controller(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Controller]:
    with closing(Controller(tmp_path_factory.mktemp("controller") / "node")) as node:
        node.serve()
        yield node


@with_interfaces
def test_commands_accept_their_options(release: Path) -> None:
    offers = promised(release, "commands")
    with ThreadPoolExecutor(2) as pool:
        found = dict(zip(offers, pool.map(released_commands.working, offers, offers.values())))
    check(release, "commands", lambda: {command: options for command, options in found.items() if options is not None})


@with_interfaces
def test_settings_keep_their_types_defaults_and_effects(release: Path) -> None:
    check(release, "settings", released_offers.settings)


@with_interfaces
def test_the_repository_keeps_its_files_variables_and_documented_series(release: Path) -> None:
    check(release, "files", lambda: released_offers.files(TOP))
    check(release, "variables", lambda: released_offers.variables(TOP))
    check(release, "metrics-documented", lambda: released_offers.documented_series(TOP))


def test_the_data_is_served_whole(release: Path, upgraded: tuple[DataNode, list[str]]) -> None:
    assert upgraded[1] == read_lines(release / "contents.txt")


@with_interfaces
def test_apis_keep_their_versions(release: Path, upgraded: tuple[DataNode, list[str]], controller: Controller) -> None:
    today = released_offers.apis("broker", upgraded[0].port()) | controller.apis
    check(release, "apis", lambda: today)


@with_interfaces
def test_paths_keep_their_answers(release: Path, upgraded: tuple[DataNode, list[str]]) -> None:
    # The deletions in the release's data are older than their window for undo, and go soon after the start.
    upgraded[0].tool("topics --create --topic mistake")
    upgraded[0].tool("topics --delete --topic mistake")
    check(release, "paths", lambda: released_offers.paths(upgraded[0]), seconds=20)


@with_interfaces
def test_reports_keep_their_fields(release: Path, upgraded: tuple[DataNode, list[str]]) -> None:
    check(release, "reports", lambda: released_offers.reports(upgraded[0]))


@with_interfaces
def test_series_keep_their_labels(release: Path, upgraded: tuple[DataNode, list[str]], controller: Controller) -> None:
    admin = AdminClient({"bootstrap.servers": upgraded[0].address, "log_level": 0})

    def series_after_long_requests() -> Offers:
        """One series needs a request that holds its thread for a millisecond. The largest get another thread."""
        for count in 250, 500, 750, 1_000:
            wait(admin.describe_topics(TopicCollection([f"t{number}" for number in range(count)])).values())
        return released_offers.series(upgraded[0].metrics)

    check(release, "metrics", series_after_long_requests, seconds=20)
    check(release, "metrics-of-controller", lambda: released_offers.series(controller.metrics), seconds=20)


def test_the_data_opens_without_its_snapshots_and_indexes(release: Path, tmp_path: Path) -> None:
    """The metadata must come from the copy in sled, and the logs are checked as after a crash."""
    released_data.unpack(release, tmp_path)
    data = tmp_path / "data"
    latest = max(data.glob("__cluster_metadata-0/*.checkpoint"))
    latest.write_bytes(bytes(latest.stat().st_size))
    for file in [data / ".kafka_cleanshutdown", data / "recovery-point-offset-checkpoint", *data.glob("*/*.*index")]:
        file.unlink()
    with closing(DataNode(tmp_path).start()) as node:
        assert sorted(released_data.contents(node)) == read_lines(release / "contents.txt")
    assert "a damaged snapshot is repaired from its backup" in (tmp_path / "data.log").read_text()


def test_the_backup_is_restored_whole(release: Path, tmp_path: Path) -> None:
    released_data.unpack(release, tmp_path)
    restored = released_data.restored_contents(tmp_path / "restored", tmp_path / "backup")
    assert restored == read_lines(release / "contents-of-backup.txt")


@pytest.mark.parametrize("name", releases_with(released_cluster.ARCHIVE))
def test_the_cluster_is_served_whole_and_goes_on(name: str, tmp_path: Path) -> None:
    released_cluster.unpack(RELEASES / name, tmp_path)
    with closing(DataCluster(tmp_path).start()) as cluster:
        assert sorted(released_cluster.contents(cluster)) == read_lines(RELEASES / name / "contents-of-cluster.txt")
        if name in releases_with("paths-of-cluster.txt"):
            check(RELEASES / name, "paths-of-cluster", lambda: released_cluster.offers(cluster))
        released_cluster.go_on(cluster)


@pytest.mark.parametrize("name", releases_with(released_saved.ARCHIVE))
def test_a_saved_cluster_keeps_its_masks_roles_and_wrapped_keys(name: str, tmp_path: Path) -> None:
    released_saved.check(RELEASES / name, tmp_path)


@pytest.mark.parametrize("name", releases_with(released_killed.ARCHIVE))
def test_a_killed_node_keeps_its_journal_and_what_can_be_undone(name: str, tmp_path: Path) -> None:
    released_killed.check(RELEASES / name, tmp_path)


@pytest.mark.parametrize("name", releases_with(released_tables.ARCHIVE))
def test_a_recovered_node_keeps_its_table_and_the_offsets_of_a_deleted_topic(name: str, tmp_path: Path) -> None:
    released_tables.check(RELEASES / name, tmp_path)


@pytest.mark.parametrize("name", releases_with(released_last_values.ARCHIVE))
def test_tables_of_last_values_replace_and_delete_the_rows_of_old_keys(name: str, tmp_path: Path) -> None:
    released_last_values.check(RELEASES / name, tmp_path)


@pytest.mark.parametrize("name", releases_with(released_history.ARCHIVE))
def test_the_history_keeps_its_events_and_gets_new_ones(name: str, tmp_path: Path) -> None:
    released_history.check(RELEASES / name, tmp_path)


@pytest.mark.parametrize("name", releases_with(released_switch.ARCHIVE))
def test_switched_clusters_keep_their_stages_and_fences_and_switch_back(name: str, tmp_path: Path) -> None:
    released_switch.check(RELEASES / name, tmp_path)


@pytest.mark.parametrize("name", releases_with(released_applied.ARCHIVE))
def test_apply_finds_no_drift_and_prunes_only_what_each_owner_has_applied(name: str, tmp_path: Path) -> None:
    released_applied.check(RELEASES / name, tmp_path)


@pytest.mark.parametrize("name", releases_with(released_removals.ARCHIVE))
def test_logs_remember_their_removed_tombstones_and_missing_segments(name: str, tmp_path: Path) -> None:
    released_removals.check(RELEASES / name, tmp_path)


@pytest.mark.parametrize("name", releases_with(released_capture.ARCHIVE))
def test_a_capture_goes_on_from_its_position_with_the_same_keys(name: str, tmp_path: Path) -> None:
    released_capture.check(RELEASES / name, tmp_path)
