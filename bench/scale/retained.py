"""Measure requests on many retained topics, and the nodes' memory.

requests: three voters with a tenth of the topics and with all, and a standalone node with all.
far: a voter, 250 ms away, catches up under load.
full: fill nodes with a memory limit of 512 MiB, and restart them. Needs root.

Each line has the longest event-loop iteration of any node in CPU time. The exit status is 1 if one exceeds 100 ms.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from bench.rig.command import Report, new_parser, run_benchmark
from bench.rig.memory_limit import memory_limit
from bench.rig.timed import LIMIT_S, PATIENCE_S, Run, megabytes
from tests.chaos.proxy import Proxy, Weather
from tests.endurance.traffic import Flow, Traffic
from tests.support.nodes import eventually
from tests.support.wampclient import EVENT, PUBLISH, SUBSCRIBE, AnsweredError
from wampha.cli.operate.admin_client import fetch_list, fetch_status
from wampha.cli.operate.stored_delete import await_journals, request_deletion

_FLOOD: Final = Flow("flood", 0.001, ["flood"], {"acknowledge": True}, paddings=[50_000], burst=5, waits=True)
# name of a figure -> the step that it times
_OF_VOTERS: Final = {
    "prefix subscription with `get_retained`, s": "subscribe to prefix big. (first)",
    "first wildcard subscription to all, s": "subscribe to wildcard big..state (first)",
    "later ones, s": "subscribe to wildcard big..state (later)",
    "`wampha stored`, s": "wampha stored, sort=uri",
    "clearing all by wildcard, s": "wampha.retained.clear of wildcard big..state",
    "a voter restarts, s": "a node restarts: journal, snapshot, rewrite",
    "journals rewritten, s": "wampha.retained.clear of one topic with erase: rewrite",
}
_OF_STANDALONE: Final = {
    "standalone: 1,000 clients get 1,000 events each, s": "all clients subscribe to prefix big.",
    "standalone: each has a wildcard with one match, s": "all clients subscribe to wildcard .device{}.",
}


def subscribe(run: Run, name: str, match: str, pattern: str, clients: int = 1) -> None:
    """Measure how connected clients subscribe at once. Each replaces `{}` in the pattern by its number."""
    with ExitStack() as stack:
        sessions = [stack.enter_context(run.session()) for _ in range(clients)]
        options = {"match": match, "get_retained": True}
        with run.measured(name):
            requests = [each.start(SUBSCRIBE, options, pattern.format(n)) for n, each in enumerate(sessions)]
            for session, request in zip(sessions, requests, strict=True):
                session.answer(request, PATIENCE_S)
                if "none" not in pattern:
                    session.next(EVENT, PATIENCE_S)


def reads(run: Run, wave: int) -> None:
    patterns = (("prefix", "big."), ("prefix", "none."), ("wildcard", "big..state"), ("wildcard", "big..none"))
    for match, pattern in patterns:
        for which in ("first", "later"):
            subscribe(run, f"subscribe to {match} {pattern} ({which})", match, pattern)
    for match, pattern in (*patterns[::2], patterns[3], ("wildcard", ".device{}.")):
        subscribe(run, f"all clients subscribe to {match} {pattern}", match, pattern, wave)
    for match, pattern in (*patterns[::2], ("prefix", "big.device5"), ("prefix", "big.device1")):
        with run.measured(f"wampha.retained.list of {match} {pattern}"):
            run.call("list", pattern, {"match": match})
    for query in ("sort=uri", "sort=size", "sort=last", "search=state", "search=device77", "search=none"):
        with run.measured(f"wampha stored, {query}"):
            fetch_list(run.socket, f"/stored?{query}")
    with run.measured("status and metrics"):
        fetch_status(run.socket)
        assert all(run.get(node, "/metrics") for node in run.nodes)


def restarts(run: Run) -> None:
    with run.measured("a node restarts: journal, snapshot, rewrite"):
        run.nodes[-1].stop()
        run.start(run.nodes[-1:])
    run.print_memory("after the last node's restart")
    with run.measured("subscribe to prefix big. at the restarted node"), run.nodes[-1].session() as session:
        session.subscribe("big.", match="prefix", get_retained=True)
    with run.measured("wampha.retained.clear of one topic with erase: rewrite"):
        run.call("clear", "big.device1.state", {"erase": True})
        erased = max(node["storage"]["erased"] for node in fetch_status(run.socket)["nodes"]) + 1
        await_journals(run.socket, None, erased)


def deletions(run: Run) -> None:
    def clear(match: str, pattern: str) -> None:
        with run.measured(f"wampha.retained.clear of {match} {pattern}"):
            run.call("clear", pattern, {"match": match})

    clear("wildcard", "big..state")
    assert fetch_list(run.socket, "/stored")["count"] == 0
    run.publish(run.topics)
    clear("wildcard", "big..none")
    clear("prefix", "big.device1")
    with run.measured("wampha stored --delete"):
        erased = request_deletion(run.socket, "/stored/delete?realm=realm1", None)["erased"]
        assert len(await_journals(run.socket, None, erased).rewritten) == len(run.nodes)
    assert fetch_list(run.socket, "/stored")["count"] == 0


def requests(run: Run, report: Report) -> None:
    case, is_standalone = f"{run.topics:,} topics", len(run.nodes) == 1
    run.start(run.nodes)
    for name in ("publish to new topics", "publish to each topic again"):
        with run.measured(name):
            run.publish(run.topics)
    if not is_standalone:
        report.add("memory of a node, MB", [megabytes(node, "VmRSS") for node in run.nodes], case=case)
    reads(run, min(1000, run.topics // 40))
    restarts(run)
    deletions(run)
    for name, step in (_OF_STANDALONE if is_standalone else _OF_VOTERS).items():
        report.add(name, [run.took_s[step]], case=case)


def far(run: Run, report: Report) -> None:
    """Restart the last voter, 250 ms away, while all others are flooded with ordered events. One transfer suffices."""
    *near, last = run.nodes
    disk_max, sizes = 5 * run.topics * 420 + (50 << 20), [0]  # as the manual says

    def is_ready() -> bool:
        for directory in (node.log_path.with_name(node.settings["node"]["data_dir"]) for node in run.nodes):
            with suppress(FileNotFoundError):  # a rewrite has just ended
                sizes.append(sum(f.stat().st_size for f in directory.glob("journal*") if "unused" not in f.name))
        return bool(run.get(last, "/readyz"))

    for node in run.nodes:
        node.settings["realms"][0]["history"] = [{"uri": "flood", "limit": 20, "ordered": True}]
        node.settings["limits"]["order_wait_s"] = 4
    run.start(run.nodes)
    run.publish(run.topics)
    last.stop()
    with Proxy() as proxy:
        for voter in last.settings["cluster"]["voters"][:-1]:
            target = ("127.0.0.1", int(voter["address"].rpartition(":")[2]))
            voter["address"] = f"127.0.0.1:{proxy.add((last.name, voter['name']), None, target).port}"
        proxy.set(Weather(delay_s=0.125))
        last.launch()
        eventually(lambda: run.get(last, "/metrics"), PATIENCE_S, "a start", last.log, poll_s=0.3)
        with Traffic(near, _FLOOD, receivers=()) as traffic, run.measured("a far voter catches up under load"):
            eventually(is_ready, PATIENCE_S, "readiness", last.log, poll_s=0.3)
        assert last.status()["late_s"] > 0.1, "the links bypassed the proxy"
    assert not traffic.violations, traffic.violations[0]
    assert not any(run.metric(node, "log_cuts_forced_total") for node in near), "a transfer started over"
    events = traffic.acknowledged()
    report.add("the flood, MB/s", [len(events) / 20 / (time.monotonic() - events[0].sent)])
    report.add("its longest wait, s", [max(each.answered - each.sent for each in events)])
    report.add("most on a disk, MB", [max(sizes) / 10**6], goal=disk_max / 10**6)


def fill_until_refused(run: Run) -> tuple[int, str]:
    """Return the number of acknowledged events, each on its own topic, and the refusal."""
    acknowledged, refusal, numbers, options = 0, "", count(), {"retain": True, "acknowledge": True}
    with run.session() as session:
        while not refusal:
            messages = [[PUBLISH, options, f"big.{next(numbers)}", ["x" * 2000]] for _ in range(200)]
            for request in session.pipeline(*messages):
                try:
                    session.answer(request, PATIENCE_S)
                    acknowledged += 1
                except AnsweredError as error:
                    refusal = str(error)
    return acknowledged, refusal


def full(run: Run, report: Report, mib: int) -> None:
    """Fill nodes with a memory limit until they refuse. Then restart each, and all. The kernel must kill none."""
    with ExitStack() as stack:
        for node in run.nodes:
            node.settings["limits"]["retained_topics_max"] = 1_000_000
            stack.enter_context(memory_limit(node, mib << 20))
        run.start(run.nodes)
        with run.measured("publish until the nodes refuse"):
            acknowledged, refusal = fill_until_refused(run)
        report.add("events of 2 kB until the refusal", [acknowledged])
        assert "fill the memory" in refusal, refusal
        for nodes in (*([each] for each in run.nodes), run.nodes):
            run.print_memory("now")
            with run.measured(f"restart of {', '.join(each.name for each in nodes)}"):
                for node in nodes:
                    node.stop()
                run.start(nodes)
            for node in run.nodes:
                stored = fetch_list(Path(node.settings["node"]["run_dir"], "admin.sock"), "/stored")
                assert stored["count"] == acknowledged
        run.print_memory("at the end")


def main(argv: Sequence[str], report: Report) -> int:
    parser = new_parser(__doc__)
    parser.add_argument("case", choices=("requests", "far", "full"))
    parser.add_argument("--mib", type=int, default=512, help="each node's memory limit in the case `full`")
    parser.add_argument("--topics", type=int, default=500_000, help="a multiple of 1,000")
    options, longest_s = parser.parse_args(argv), 0.0
    cases = {"requests": requests, "far": far, "full": partial(full, mib=options.mib)}
    topics, tenth = options.topics, options.topics // 10_000 * 1000
    for voters, size in ((3, tenth), (3, topics), (0, topics)) if options.case == "requests" else ((3, topics),):
        if size:
            with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
                stack.callback((run := Run(Path(folder), voters, size)).stop)
                cases[options.case](run, report)
                for node in run.nodes:
                    node.check_log()
            longest_s = max(longest_s, run.longest_s)
    case = f"{options.mib} MiB" if options.case == "full" else f"{topics:,} topics"
    report.add("longest iteration of all, ms", [1000 * longest_s], case=case, goal=1000 * LIMIT_S)
    return int(any(figure.misses_goal for figure in report.figures))


if __name__ == "__main__":
    run_benchmark(main)
