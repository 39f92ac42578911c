"""Find the running nodes of this user's `wampha dev`, through its temporary directory."""

from __future__ import annotations

import json
import os
import socket
import stat
import tempfile
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from wampha.cli.values import print_note

_RECORD: Final = "cluster.json"


class DevNode(msgspec.Struct, frozen=True):
    name: str
    urls: list[str]  # for WebSocket clients, in the same order at each node
    dashboard: str
    is_paused: bool


class DevCluster(msgspec.Struct, frozen=True):
    """The description that a `wampha dev` without --isolated leaves for other commands."""

    directory: str
    started_in: str  # its working directory
    nodes: list[DevNode]

    def save(self) -> None:
        draft = Path(self.directory, f"{_RECORD}.new")
        draft.write_text(json.dumps(msgspec.to_builtins(self)))  # msgspec refuses a path that is not UTF-8
        draft.replace(draft.with_name(_RECORD))

    def running(self) -> list[DevNode]:
        """Return the nodes that run now."""
        names = {path.parent.name for path in _running_sockets(Path(self.directory))}
        return [node for node in self.nodes if node.name in names]

    def admin_socket(self) -> Path | None:
        return next(iter(_running_sockets(Path(self.directory))), None)

    def announce(self) -> None:
        print_note(f"using the cluster of `wampha dev` that was started in {self.started_in}")


def directory_prefix(config: Path | None) -> str:
    return f"wampha-{zlib.crc32(os.fsencode(os.path.realpath(config)) if config else b''):08x}-"


def dev_socket(config: Path | None) -> Path | None:
    """Return the socket of a running node that `wampha dev` has derived from `config`, or from no file."""
    sockets = (path for directory in _directories(directory_prefix(config)) for path in _running_sockets(directory))
    return next(sockets, None)


def cluster_at(url: str) -> DevCluster | None:
    """Return the cluster whose first node has this WebSocket or monitoring URL, even if that node is down."""
    for cluster in _clusters():
        first = cluster.nodes[0]
        if url in (*first.urls, first.dashboard.rstrip("/")):
            return cluster
    return None


def cluster_paused_at(url: str) -> DevCluster | None:
    """Return the cluster whose first node has this URL and is paused. That node accepts connections, but is silent."""
    cluster = cluster_at(url.replace("//0.0.0.0:", "//127.0.0.1:"))  # a connection to either reaches the same node
    return cluster if cluster and cluster.nodes[0].is_paused else None


def cluster_started_here() -> DevCluster | None:
    """Return the cluster that was started in the working directory, unless there are several."""
    with suppress(FileNotFoundError):  # the working directory was deleted
        found = [cluster for cluster in _clusters() if cluster.started_in == os.getcwd()]
        if len(found) == 1:
            return found[0]
    return None


def mention_clusters() -> None:
    """Say where each cluster was started, for a command that has found no node and must not guess."""
    for cluster in _clusters():
        print_note(
            f"a cluster of `wampha dev` was started in {cluster.started_in}; to use it, give its configuration with -c"
        )


def _clusters() -> list[DevCluster]:
    """Return the clusters with a running node. A killed `wampha dev` leaves its directory behind."""
    return [cluster for cluster in map(_read, _directories("wampha-")) if cluster and cluster.running()]


def _directories(prefix: str) -> list[Path]:
    """Return the directories that only this user can change, because another user could name any address."""
    found = []
    with suppress(FileNotFoundError):  # there is no temporary directory
        for path in sorted(Path(tempfile.gettempdir()).glob(f"{prefix}*")):
            with suppress(OSError):
                about = path.lstat()
                if about.st_uid == os.getuid() and not about.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
                    found.append(path)
    return found


def _read(directory: Path) -> DevCluster | None:
    try:
        return msgspec.convert(json.loads((directory / _RECORD).read_text()), DevCluster)
    except (OSError, ValueError, msgspec.ValidationError):
        return None


def _running_sockets(directory: Path) -> list[Path]:
    cluster = _read(directory)
    paused = [node.name for node in cluster.nodes if node.is_paused] if cluster else []
    try:
        paths = sorted(directory.glob("node?/admin.sock"))
    except FileNotFoundError:  # `wampha dev` is just deleting its directory
        return []
    found = []
    for path in paths:
        if path.parent.name not in paused:
            with suppress(OSError), socket.socket(socket.AF_UNIX) as probe:
                probe.setblocking(False)
                probe.connect(str(path))
                found.append(path)
    return found
