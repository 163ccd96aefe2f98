"""The short form of scripts/drill healer."""

from pathlib import Path

from drills.healer_drill import drill


def test_a_lost_broker_is_replaced_and_a_new_one_gets_its_share(tmp_path: Path) -> None:
    assert drill(tmp_path, 8, 65536, disks=False)["moves"] >= 6
