"""Real nodes with a history on disk, and an operator's means to fill, read and inspect it."""

from __future__ import annotations

import json
import random
from collections.abc import Callable, Iterable, Iterator
from itertools import batched
from pathlib import Path
from typing import Any, Final

from tests.support.commands import Commands, Done
from tests.support.nodes import MEANT, REALM, START_S, NodeProcess, eventually
from tests.support.wampclient import CALL, PUBLISH, Session
from wampha.cli.operate.admin_client import fetch_status
from wampha.ledger.disk.data_directory import DataDirectory
from wampha.ledger.disk.segment_directory import SegmentDirectory

MIB: Final = 1 << 20
TOPIC: Final = "sales.shop"
EVENT_BYTES: Final = 60_000
PER_SEGMENT: Final = 70  # events of that size
COUNT: Final = 3 * PER_SEGMENT + 30  # events that make three segments
ALL: Final = list(range(COUNT))
PADDING: Final = bytes(EVENT_BYTES)
_AT_ONCE: Final = 10  # publications


def configure(nodes: Iterable[NodeProcess], **changes: Any) -> None:
    """Give each node its own directories, and one history with 1 MiB in memory."""
    for node in nodes:
        history = {"uri": "sales.*", "ordered": True, "bytes_max": MIB, "disk_bytes_max": 1024 * MIB, **changes}
        node.settings["realms"] = [{"name": REALM, "roles": [MEANT], "history": [history]}]
        node.settings["node"]["data_dir"] = str(node.log_path.with_suffix(".data"))
        node.settings["node"]["run_dir"] = str(node.log_path.with_suffix(".run"))
        write_file(node)


def history_of(node: NodeProcess) -> dict[str, Any]:
    """Return the settings of the node's first history, which a test may change."""
    history: dict[str, Any] = node.settings["realms"][0]["history"][0]
    return history


def write_file(node: NodeProcess) -> Path:
    file = node.log_path.with_suffix(".yaml")
    file.write_text(json.dumps(node.settings))
    return file


def data_dir(node: NodeProcess) -> Path:
    return Path(node.settings["node"]["data_dir"])


def until(node: NodeProcess, holds: Callable[[], Any], what: str, within_s: float = START_S) -> Any:
    return eventually(holds, within_s, f"{what}, at {node.name}", node.log, poll_s=0.2)


def start(*nodes: NodeProcess) -> None:
    for node in nodes:
        node.launch()
    for node in nodes:
        node.wait_until_serving()


def stop(*nodes: NodeProcess) -> None:
    for node in nodes:
        node.ask_to_end()
    for node in nodes:
        node.wait_for_end()


def kill(*nodes: NodeProcess) -> None:
    for node in nodes:
        node.kill()


# ---- clients


def connect(node: NodeProcess) -> Session:
    return node.session("rawsocket", "msgpack")


def noise(number: int) -> bytes:
    """Return padding that does not compress."""
    return random.Random(number).randbytes(EVENT_BYTES)


def publish(
    node: NodeProcess,
    numbers: Iterable[int],
    topic: str = TOPIC,
    padding: Callable[[int], object] = lambda _: PADDING,
    at_once: int = _AT_ONCE,
) -> None:
    """Publish an acknowledged event for each number, with that number as its first argument."""
    with connect(node) as session:
        for part in batched(numbers, at_once, strict=False):
            messages = ([PUBLISH, {"acknowledge": True}, topic, [each, padding(each)]] for each in part)
            for request in session.pipeline(*messages):
                session.answer(request, START_S)


def fill(node: NodeProcess, *others: NodeProcess) -> None:
    """Publish `ALL`, and wait until the disks of all these nodes have the three segments."""
    publish(node, ALL)
    for each in (node, *others):
        wait_for_files(each, 3)


def call(session: Session, procedure: str, *payload: Any) -> list[Any]:
    """Call with a timeout that suits a busy machine."""
    return session.answer(session.start(CALL, {}, procedure, *payload), START_S)[3:]


def resume(node: NodeProcess, after: dict[str, Any] | None = None, topic: str = TOPIC) -> dict[str, Any]:
    """Return the first result for a subscriber that resumes after an earlier result."""
    with connect(node) as session:
        place = [after["position"], after["epoch"], 1] if after else []
        result: dict[str, Any] = call(session, "wampha.history.resume", [session.subscribe(topic), *place])[0][0]
    return result


def events(node: NodeProcess, topic: str = TOPIC) -> Iterator[dict[str, Any]]:
    """Yield a topic's stored events, oldest first."""
    with connect(node) as session:
        subscription = session.subscribe(topic)
        after: dict[str, int] = {}
        while True:
            found, *keywords = call(session, "wamp.subscription.get_events", [subscription], after) or [[]]
            yield from found
            if not (keywords and keywords[0].get("more")):
                return
            after = {"after_publication": found[-1]["publication"]}


def numbers(node: NodeProcess, topic: str = TOPIC) -> list[int]:
    return [event["args"][0] for event in events(node, topic)]


# ---- the operator


def files(directory: Path) -> list[Path]:
    """Return the segments' files in a data directory, in no useful order."""
    return sorted((directory / "segments").glob("?" * 32))


def wait_for_files(node: NodeProcess, count: int) -> None:
    until(node, lambda: len(files(data_dir(node))) == count, f"{count} files")


def files_by_age(directory: Path) -> list[Path]:
    segments = SegmentDirectory(DataDirectory(directory))
    return sorted(files(directory), key=lambda file: segments.events(bytes.fromhex(file.name))[0].order)


def files_with(directory: Path, content: bytes) -> list[Path]:
    """Return the files below a data directory that have these bytes, also in compressed form."""
    found = [file for file in directory.rglob("*") if file.is_file() and content in file.read_bytes()]
    for parent in (each.parent for each in directory.rglob("segments")):
        segments = SegmentDirectory(DataDirectory(parent))
        for file in files(parent):
            stored = segments.events(bytes.fromhex(file.name))
            if any(content in each.event.data + each.event.topic.encode() for each in stored):
                found.append(file)
    return found


def resident_mib(pid: int, field: str = "VmRSS") -> int:
    """Return a process's memory. The field `VmHWM` gives its peak."""
    return int(Path(f"/proc/{pid}/status").read_text().partition(f"{field}:")[2].split()[0]) // 1024


class Operator:
    """Runs `wampha` with a node's present settings."""

    def __init__(self, commands: Commands) -> None:
        self.commands: Final = commands

    def attempt(self, node: NodeProcess, *arguments: str | Path) -> Done:
        return self.commands(*map(str, arguments), "-c", str(write_file(node)))

    def run(self, node: NodeProcess, *arguments: str | Path) -> Done:
        done = self.attempt(node, *arguments)
        assert done.code == 0, done.out + done.err
        return done

    def predict(self, node: NodeProcess) -> tuple[int, int]:
        """Return the events that a reload would delete now, and once all nodes have the file."""
        found = json.loads(self.run(node, "reload", "--dry-run").err)
        return found["events_deleted_now"], found["events_deleted_finally"]

    def rewrite_journals(self, node: NodeProcess, pattern: str = "sales.none") -> None:
        """Erase a topic or history without events. Until such a rewrite, the journals have the segments' events too."""
        self.run(node, "stored", "--delete", "--realm", REALM, "--history", pattern, "--yes")

    def reports(self, node: NodeProcess) -> dict[str, str]:
        """Return the message of each problem and note in the status, by its kind."""
        status = fetch_status(Path(node.settings["node"]["run_dir"]) / "admin.sock")
        return {each["kind"]: each["message"] for each in (*status["notes"], *status["problems"])}

    def wait_for(self, node: NodeProcess, kind: str) -> str:
        message: str = until(node, lambda: self.reports(node).get(kind), f"the status shows {kind}")
        return message

    def wait_for_end(self, node: NodeProcess, kind: str) -> None:
        until(node, lambda: kind not in self.reports(node), f"the status no longer shows {kind}")
