"""Run the client packages of `clients/`, and read what they recorded.

A program in `programs/` gets a plan as its argument, and commands for all its clients on standard input. Each client
appends JSON lists to NAME.jsonl, and each of its feeds (a followed topic) to NAME@TOPIC.jsonl:

    client: ["joined", time]  ["sent", number, topic, time]  ["acknowledged", number, id]  ["result", value]
            ["error", uri, message, may have run]  ["state", state]  ["token"]  ["users", authids, joined, left]
            ["session", id, url]  ["interrupted"]
    feed:   ["live"]  ["event", topic, publisher, number, id, epoch]  ["missed", time]
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from tests.checkers.feeds import Findings, Record, check, matches
from tests.support import warm
from tests.support.nodes import ALL_RIGHTS, REALM, START_S, eventually

_PROGRAMS: Final = Path(__file__).with_name("programs")
LIBRARIES: Final = {
    "javascript": ("node", _PROGRAMS / "follower.mjs"),
    "asyncio": (sys.executable, _PROGRAMS / "follower.py"),
    "twisted": (sys.executable, _PROGRAMS / "follower.py"),
}
# A key protects a publisher only if it logs in.
AUTH: Final = {
    "anonymous": {"role": ALL_RIGHTS["name"]},
    "ticket": {"principals": {name: {"ticket": "secret", "role": ALL_RIGHTS["name"]} for name in LIBRARIES}},
}
_POLL_S: Final = 0.1


class Followers:
    """Clients that follow the same topics, in one process for each library. Use as a context manager."""

    def __init__(
        self, directory: Path, urls: Mapping[str, Sequence[Sequence[str]]], feeds: Mapping[str, str], **plan: Any
    ) -> None:
        """`urls` has, for each library, the URLs of each of its clients. `feeds` has each topic's match policy.

        `plan` may have a `cursor`, `rewind`, `heartbeat_s`, `anonymous`, a topic for `presence`, `registers`,
        `movable`, and a `token_port` that answers the library's name with a token. With `omits_on_missed`, a loss is
        an error of the client.
        """
        directory.mkdir()
        self.names: Final[list[str]] = []
        self._directory: Final = directory
        self._feeds: Final = feeds
        self._processes: Final[list[subprocess.Popen[bytes]]] = []
        self._published = 0  # per client
        plan = {"directory": str(directory), "realm": REALM, "feeds": list(feeds.items()), **plan}
        for library, lists in urls.items():
            clients = [{"name": f"{library}-{number}", "urls": each} for number, each in enumerate(lists)]
            self.names += [f"{library}-{number}" for number in range(len(lists))]
            self._start(library, {**plan, "library": library, "clients": clients})

    def _start(self, library: str, plan: dict[str, Any]) -> None:
        with (self._directory / f"{library}.log").open("wb") as log:
            process = warm.Popen[bytes](
                [*LIBRARIES[library], json.dumps(plan)],
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                bufsize=0,
                imports=warm.ASYNCIO_CLIENTS if library.endswith("asyncio") else warm.TWISTED_CLIENTS,
            )
        self._processes.append(process)

    def __enter__(self) -> Followers:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes:
            with process:
                process.kill()

    def publish(self, topic: str, count: int = 1) -> None:
        """Let each client publish this many events, without waiting for answers."""
        self._published += count
        self.command("publish", topic, count)

    def command(self, *command: object) -> None:
        for process in self._processes:
            assert process.stdin and process.poll() is None, f"a client program has ended:\n{self.log()}"
            process.stdin.write(f"{json.dumps(command)}\n".encode())

    def log(self) -> str:
        """Return the end of each program's output, and the errors that the clients got."""
        ends = "".join(f"{file.name}: {file.read_text()[-2000:]}\n" for file in self._directory.glob("*.log"))
        return ends + str([(name, self.records(name, "error")[:3]) for name in self.names])

    def records(self, name: str, kind: str = "") -> list[Record]:
        """Return the complete records of a client or a feed, or only those of one kind."""
        file = self._directory / f"{name}.jsonl"
        lines = file.read_text().split("\n")[:-1] if file.exists() else []
        records: list[Record] = json.loads(f"[{','.join(line for line in lines if line.startswith(kind, 2))}]")
        return records

    def wait_for(self, kind: str, count: int = 1, topic: str = "", within_s: float = START_S) -> None:
        """Wait until each client, or its feed of this topic, has that many records of a kind."""
        for name in self.names:
            file = f"{name}@{topic}" if topic else name
            what = f"{file} has {count} records {kind!r}"
            eventually(lambda f=file: len(self.records(f, kind)) >= count, within_s, what, self.log, poll_s=_POLL_S)

    def wait_until_live(self) -> None:
        for topic in self._feeds:
            self.wait_for("live", topic=topic)

    def wait_until_acknowledged(self) -> None:
        self.wait_for("acknowledged", self._published)

    def wait_until_delivered(self, *topics: str) -> None:
        """Publish a last event on each topic, and wait until the feeds have those of all clients."""
        self.wait_until_acknowledged()
        for topic in topics:
            number = self._published
            self.publish(topic)
            last = {(name, number) for name in self.names}
            feeds = [feed for feed, match in self._feeds.items() if matches(feed, match, topic)]
            for file in (f"{name}@{feed}" for name in self.names for feed in feeds):
                what = f"{file} has the last events"
                eventually(lambda f=file, last=last: last <= self._newest(f), START_S, what, self.log, poll_s=_POLL_S)
        self.wait_until_acknowledged()

    def _newest(self, feed: str) -> set[tuple[str, int]]:
        with (self._directory / f"{feed}.jsonl").open("rb") as file:
            file.seek(max(0, file.seek(0, os.SEEK_END) - 20_000))
            lines = file.read().split(b"\n")[1:-1]  # the first is incomplete, or says "live"
        return {tuple(json.loads(line)[2:4]) for line in lines}

    def check(self) -> Findings:
        """Check all records. The clients must have published only after `wait_until_live`."""
        feeds = (
            (f"{name}@{topic}", topic, match, self.records(f"{name}@{topic}"))
            for name in self.names
            for topic, match in self._feeds.items()
        )
        return check({name: self.records(name) for name in self.names}, feeds)
