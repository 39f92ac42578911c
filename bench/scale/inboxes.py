"""Measure the memory of many inboxes, and the longest event-loop iterations that they cause.

The nodes are real processes that start from prepared journals. Each inbox has a filter of its own with `+` and `#`, and
one that all share. Each line has the longest iteration of any node in CPU time. The exit status is 1 if a node lost
its lease, or an inbox takes more than 1,500 bytes.
"""

from __future__ import annotations

import re
import time
import tracemalloc
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.process import listening_rss_kib, new_directory
from bench.rig.timed import Run
from tests.support.wampclient import PUBLISH
from wampha.cli.exit_status import CommandFailed
from wampha.cli.operate.admin_client import fetch_list
from wampha.cli.operate.stored_delete import await_journals, request_deletion
from wampha.extensions.mqtt.durable import first_state
from wampha.ledger.disk.journal_file import END, HEADS, NUMBER_BYTES, PIECE, Frame, pack
from wampha.state.commands import INBOXES_SINCE, VERSION
from wampha.state.inbox_requests import Close, Filter, InboxLimits, Listen, Open, Save
from wampha.state.inbox_table import InboxChanges, InboxTable
from wampha.state.snapshot import Decoder, encode
from wampha.state.tables import Tables

_BYTES_MAX: Final = 1500
_PATIENCE_S: Final = 300.0


def snapshot(count: int) -> list[bytes]:
    tables, limits = Tables(newest=INBOXES_SINCE), InboxLimits(2 * count, 16 << 20, 256 << 20)
    table = tables.kept.inboxes["realm1"] = InboxTable("realm1", limits)
    for number in range(count):
        name, session = f"device-{number:08}", 2**52 + number
        own, user = ("realm1", name, session), (name, "user", "verified", False)
        filters = (Filter(f"fleet..{name}.#", data=bytes(30)), Filter("all.cmd", data=bytes(16)))
        table.apply(Open("realm1", name, 0, session, user, 10**6, True, limits), InboxChanges())
        state = first_state(1, [], [], [], losses=0)
        for request in (Listen(*own, filters), Save(*own, 0, state), Close(*own, int(time.time() * 1000))):
            table.apply(request, InboxChanges())
    return encode(tables)


def journal(pieces: list[bytes]) -> bytes:
    frames = [*(Frame(PIECE, 0, piece) for piece in pieces), Frame(END, 0, (1).to_bytes(NUMBER_BYTES))]
    return HEADS[1] + b"".join(map(pack, frames))


def allocated_bytes(pieces: list[bytes]) -> int:
    """Return the size of the tables. A process is larger, because it keeps the memory that its snapshots have used."""
    decoder = Decoder(VERSION)
    tracemalloc.start()
    for piece in pieces:
        decoder.add(piece)
    size = tracemalloc.get_traced_memory()[0]
    tracemalloc.stop()
    return size


def resident_bytes(run: Run) -> list[int]:
    return [1024 * listening_rss_kib(node.pid) for node in run.nodes]


def total(run: Run, counter: str) -> int:
    pattern = rf"^wampha_{counter}_total\S* (\S+)".encode()
    return sum(int(float(each)) for node in run.nodes for each in re.findall(pattern, run.get(node, "/metrics"), re.M))


def publish(run: Run, topics: list[str]) -> None:
    with run.session() as session:
        for request in session.pipeline(*([PUBLISH, {"acknowledge": True}, topic, ["x" * 100]] for topic in topics)):
            session.answer(request, _PATIENCE_S)


def measure(run: Run, folder: Path, count: int, report: Report) -> bool:
    @contextmanager
    def measured(name: str) -> Iterator[None]:
        run.longest_s = 0.0
        with run.measured(name):
            yield
        report.add(f"{name}, ms", [1000 * run.longest_s])

    content, size = journal(pieces := snapshot(count)), allocated_bytes(pieces) // count
    run.start(run.nodes)
    empty = resident_bytes(run)
    run.stop()
    for node in run.nodes:
        for file in (folder / f"data-{node.name}").iterdir():
            file.unlink()
        (folder / f"data-{node.name}" / "journal").write_bytes(content)
    with measured("all nodes start with their journals"):
        run.start(run.nodes)
    sizes = [(full - before) // count for full, before in zip(resident_bytes(run), empty, strict=True)]
    lapses = total(run, "leases_lost")
    with measured("one event each for 1,000 inboxes"):
        publish(run, [f"fleet.north.device-{number:08}.cmd" for number in range(min(1000, count))])
    with measured("`wampha sessions offline --sort waits`"), suppress(CommandFailed):  # it ends after 8 s
        fetch_list(run.socket, "/sessions?search=offline&sort=waits&limit=1")
    with measured("one broadcast"):
        publish(run, ["all.cmd"])
    with measured("ten broadcasts during a snapshot"):
        erased = request_deletion(run.socket, "/stored/delete?realm=realm1&history=x&match=prefix", None)["erased"]
        publish(run, ["all.cmd"] * 10)
        await_journals(run.socket, None, erased)
    print(f"lost leases so far: {total(run, 'leases_lost') - lapses}")
    with measured("150 broadcasts that fill the realm"):
        publish(run, ["all.cmd"] * 150)
    print(f"dropped events: {total(run, 'inbox_events_dropped')}")
    run.print_memory("with a full realm")
    with measured("`wampha stored --delete`"):
        request_deletion(run.socket, "/stored/delete?realm=realm1", None)
    lapses = total(run, "leases_lost") - lapses
    report.add("a session in the tables, bytes", [size], goal=_BYTES_MAX)
    report.add("growth of a process for each, bytes", sizes)
    report.add("lost leases", [lapses], goal=0)
    return not lapses and size <= _BYTES_MAX


def main(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("--inboxes", type=int, default=100_000)
    options = parser.parse_args(argv)
    run = Run(folder := new_directory(), 3, 1000)
    for node in run.nodes:
        node.settings["realms"][0]["history"] = [{"uri": "x", "match": "prefix"}]  # deleting it causes a snapshot
    try:
        return int(not measure(run, folder, options.inboxes, report))
    finally:
        run.stop()


if __name__ == "__main__":
    run_benchmark(main)
