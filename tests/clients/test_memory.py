"""A node keeps no memory that it does not use."""

import re
from pathlib import Path

from support.node import Node, until
from support.web import tool


def test_the_copy_of_the_metadata_in_sled_takes_little_memory(tmp_path: Path) -> None:
    node = Node(str(tmp_path / "node"), "metadata.log.max.record.bytes.between.snapshots=1")
    try:
        node.start()
        assert tool("topics", "--bootstrap-server", node.address, "--create", "--topic", "t").returncode == 0
        until("sled has a copy", lambda: any(it.stat().st_size for it in tmp_path.rglob("metadata.sled/db")))
        [kib] = re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())
        assert int(kib) < 18 << 10
    finally:
        node.end()
