"""Socket files that a killed process left behind are removed."""

from __future__ import annotations

import socket
from pathlib import Path

from wampha.node.dead_sockets import remove_dead_sockets


def test_only_a_socket_without_a_listener_is_removed(tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as killed, socket.socket(socket.AF_UNIX) as living:
        killed.bind(str(tmp_path / "killed"))
        living.bind(str(tmp_path / "living"))
        living.listen(1)
        (tmp_path / "file").write_text("a file")
        names = ("killed", "living", "file", "none")
        remove_dead_sockets(["tcp:8080", *(f"unix:{tmp_path}/{name}" for name in names)])
        assert sorted(path.name for path in tmp_path.iterdir()) == ["file", "living"]
