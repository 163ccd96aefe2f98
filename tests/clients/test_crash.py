"""One node is killed under load, and loses nothing that it has acknowledged."""

import re
from pathlib import Path

from support import crash


def test_nothing_acknowledged_is_lost_by_kill_under_load(tmp_path: Path) -> None:
    found = crash.run(2, str(tmp_path))
    assert found.acknowledged > 1000
    assert (found.missing, found.duplicates, found.complaints) == (0, 0, [])
    # Kafka refuses to start with other directories. Those of deleted topics may still be there; they end in `stray` if
    # the node learned of the deletion after a restart.
    names = [one.name for one in (tmp_path / "data").iterdir() if one.is_dir()]
    assert [name for name in names if not re.fullmatch(r".+-\d+(\.[0-9a-f]{32}-(delete|stray))?", name)] == []
    # The file of epochs is written before the topic's id, also in an empty log.
    partitions = [one.parent for one in (tmp_path / "data").glob("*[0-9]/partition.metadata")]
    assert partitions and all((one / "leader-epoch-checkpoint").exists() for one in partitions)
