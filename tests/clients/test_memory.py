"""A node keeps no memory that it does not use."""

import re
from pathlib import Path

from support.messages import Connection
from support.node import Node, until
from support.web import tool


def used_mib(node: Node) -> float:
    [kib] = re.findall(r"RssAnon:\s+(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())
    return int(kib) / 1024


def test_the_copy_of_the_metadata_in_sled_takes_little_memory(tmp_path: Path) -> None:
    node = Node(str(tmp_path / "node"), "metadata.log.max.record.bytes.between.snapshots=1")
    try:
        node.start()
        assert tool("topics", "--bootstrap-server", node.address, "--create", "--topic", "t").returncode == 0
        until("sled has a copy", lambda: any(it.stat().st_size for it in tmp_path.rglob("metadata.sled/db")))
        assert used_mib(node) < 18
    finally:
        node.end()


def test_the_memory_of_a_burst_goes_back_to_the_system(tmp_path: Path) -> None:
    node = Node(str(tmp_path / "node"))
    try:
        node.start()
        before = used_mib(node)
        burst = [Connection(node.port()) for _ in range(400)]
        for connection in burst:
            connection.socket.sendall((100_000).to_bytes(4, "big") + bytes(90_000))
        until("the node holds the unfinished requests", lambda: used_mib(node) > before + 30)

        # The memory of these connections lies behind that of the burst, so the heap cannot simply shrink.
        later = [Connection(node.port()) for _ in range(8)]
        for connection in later:
            assert connection.ask("ApiVersions", 0, {})["error_code"] == 0
        for connection in burst:
            connection.socket.close()
        until("the memory is given back", lambda: used_mib(node) < before + 10)
    finally:
        node.end()
