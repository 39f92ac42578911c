"""The checks notice each broken promise in made-up records, and accept an excuse only after its fault."""

from __future__ import annotations

import inspect
import itertools
import sys
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import pytest

from tests.endurance import faults, raw, scenario, scenarios
from tests.endurance.calling import CANCELED, CRASHED, UNAVAILABLE
from tests.endurance.features.backends import BALANCED, CAUTIOUS, PLAIN, QUEUED, REPEATABLE
from tests.endurance.features.backends import OPTIONS as POOL
from tests.endurance.features.every import check, unseen_effects
from tests.endurance.figures import reports
from tests.endurance.records import ALL, OWN, Record, Run
from tests.endurance.scenario import AtLeast, Row, Setup, Step
from tests.endurance.verdict import Excuse
from tools import programs

R = Record
Records = list[Record]
STREAMS = (
    "plain.",
    "mixed.",
    "qos1.",
    "qos2.",
    "durable1.",
    "durable2.",
    "last.",
    "ordered.",
    "checked.good.",
    "private.guest.",
)
PROCEDURES = ("calls.plain", "calls.shared", "served.queued", "hosted.one", *POOL)
HARMLESS = [{"kind": "cut"}, {"kind": "reset"}, {"kind": "far"}, {"kind": "pause", "node": "b"}]
DEATH = {"kind": "kill", "node": "b", "dead": True}
STOP = {"kind": "restart", "node": "b", "planned": True}
RECEIVER = "ordered-receiver"


def violations(records: Records) -> set[str]:
    return {each.kind for each in check(Run(sorted(records, key=lambda record: record.at))).violations}


def fault(kind: dict[str, Any], begin: float = 29, end: float = 36) -> Record:
    return R(end, "operator", "fault", detail={"number": 1, "text": "", "begin": begin, "end": end, **kind})


def queued(prefix: str, what: str, cause: str = "", kind: str = "cut") -> Records:
    """Return an acknowledged message for a durable session, which gets it or has it counted."""
    sent = [R(30, "feeder", each, f"{prefix}feeder", "feeder", 1) for each in ("sent", "done")]
    return [*sent, R(31, "keeper", what, cause or f"{prefix}feeder", "feeder", 1), fault({"kind": kind})]


def traffic(attached: str, uri: str, arrivals: list[int], failed: dict[str, Any] | None = None) -> Records:
    """Return five messages from node a to node b, at 10 s, 20 s and so on. With `failed`, the third one fails."""
    records = [R(0, "sender", "up", "a"), R(0, RECEIVER, "up", "b"), R(0, RECEIVER, "wants", attached)]
    for number in range(1, 6):
        what, detail = ("failed", failed) if failed and number == 3 else ("done", number)
        records.append(R(10 * number, "sender", "sent", uri, "sender", number))
        records.append(R(10 * number + 0.2, "sender", what, uri, "sender", number, detail))
    times = [10 * newest + 0.1 for newest in itertools.accumulate(arrivals, max)]
    return records + [R(at, RECEIVER, "got", uri, "sender", n, [n, "e"]) for at, n in zip(times, arrivals, strict=True)]


def events(prefix: str, *arrivals: int) -> Records:
    return traffic(prefix, f"{prefix}topic", list(arrivals))


def reconnect(uri: str, who: str = RECEIVER, reason: str = "reset") -> Records:
    return [R(30, who, "down", detail=reason), R(33, who, "up", "c"), R(33.1, who, "attached", uri)]


@pytest.mark.parametrize("prefix", STREAMS)
@pytest.mark.parametrize(
    ("arrivals", "kind"),
    [((1, 2, 4, 5), "lost"), ((1, 2, 3, 4), "lost"), ((1, 2, 2, 3, 4, 5), "doubled"), ((1, 3, 2, 4, 5), "reordered")],
)
def test_a_dropped_doubled_or_swapped_event_is_a_violation(prefix: str, arrivals: tuple[int, ...], kind: str) -> None:
    assert violations(events(prefix, 1, 2, 3, 4, 5)) == set()
    assert violations(events(prefix, *arrivals)) == {prefix if prefix == "ordered." else f"{prefix} {kind}"}


@pytest.mark.parametrize("uri", [*PROCEDURES, "calls.repeatable"])
@pytest.mark.parametrize(
    ("arrivals", "kind"), [([1, 2, 4, 5], "wrong"), ([1, 2, 2, 3, 4, 5], "doubled"), ([1, 3, 2, 4, 5], "reordered")]
)
def test_a_dropped_doubled_or_swapped_call_is_a_violation(uri: str, arrivals: list[int], kind: str) -> None:
    assert violations(traffic(uri, uri, [1, 2, 3, 4, 5])) == set()
    assert violations(traffic(uri, uri, arrivals)) == {f"{uri} {kind}"}


def test_an_acknowledged_job_must_finish_once_or_fail_or_stay_queued() -> None:
    job = [R(30, "sender", "sent", "tasks.new", "sender", 1), R(30.1, "sender", "done", "tasks.new", "sender", 1)]
    finished, reported = (R(31, "worker", "job ended", uri, "sender", 1) for uri in ("tasks.work", "tasks.report"))
    empty, busy = (R(40, "jobs-lengths", "jobs waiting", number=waiting) for waiting in (0, 1))
    for good in ([finished, empty], [reported, empty], [busy], [finished, finished, fault(DEATH)]):
        assert violations(job + good) == set()
    assert violations([*job, empty]) == violations([*job, busy._replace(at=200)]) == {"job lost"}
    assert violations([*job, finished, finished]) == {"job doubled"}
    stopped = [*job, finished, finished._replace(at=34), fault(STOP), R(0, "worker", "up", "b")]
    assert violations(stopped) == {"job doubled"}
    assert violations([*stopped, R(31, "worker", "down"), R(33, "worker", "up", "c")]) == set()


@pytest.mark.parametrize("kind", [*HARMLESS, DEATH | {"node": "d"}])
def test_only_a_death_or_stop_of_its_own_node_may_end_a_connection(kind: dict[str, Any]) -> None:
    records = [*events("plain.", 1, 2, 4, 5), *reconnect("plain.")]
    assert violations([*records, fault(DEATH)]) == violations([*records, fault(STOP)]) == set()
    assert violations([*records, fault(kind)]) == {"disconnected", "plain. lost"}


def test_a_death_excuses_no_earlier_or_later_loss_and_none_of_a_client_that_stayed() -> None:
    for arrivals in ((1, 3, 4, 5), (1, 2, 3, 5)):
        assert violations([*events("plain.", *arrivals), *reconnect("plain."), fault(DEATH)]) == {"plain. lost"}
    assert violations([*events("plain.", 1, 2, 4, 5), fault(DEATH)]) == {"plain. lost"}
    assert violations([*events("ordered.", 1, 2, 4, 5), *reconnect("ordered."), fault(DEATH)]) == {"ordered."}


@pytest.mark.parametrize(("prefix", "marker"), [("qos2.", "kept"), ("plain.", "resumable")])
def test_only_a_death_may_end_a_kept_or_resumable_session(prefix: str, marker: str) -> None:
    records = [*events(prefix, 1, 2, 4, 5), *reconnect(prefix), R(0, RECEIVER, marker)]
    assert violations([*records, fault(STOP)]) == {f"{prefix} lost"}
    records.append(R(33.05, RECEIVER, "forgotten"))
    assert violations([*records, fault(STOP)]) == {f"{prefix} lost", f"{marker} session lost"}
    assert violations([*records, fault(DEATH)]) == set()


@pytest.mark.parametrize(("prefix", "marker"), [("qos2.", "kept"), ("plain.", "resumable")])
def test_a_death_excuses_the_rest_of_a_backlog_but_no_gap_in_it(prefix: str, marker: str) -> None:
    def last_arrival(number: int) -> Record:
        return R(28.9, RECEIVER, "got", f"{prefix}topic", "sender", number)

    records = [*events(prefix, 4, 5), *reconnect(prefix), R(0, RECEIVER, marker)]
    records += [fault(DEATH), R(33.05, RECEIVER, "forgotten")]
    assert violations([*records, last_arrival(1)]) == set()
    assert violations([*records, last_arrival(2)]) == {f"{prefix} lost"}


@pytest.mark.parametrize("prefix", ["durable1.", "durable2.", "jobs."])
def test_a_death_excuses_no_loss_of_a_durable_session_or_a_group(prefix: str) -> None:
    death = [*reconnect(prefix), R(0, RECEIVER, "durable"), fault(DEATH)]
    assert violations([*events(prefix, 1, 2, 4, 5), *death]) == {f"{prefix} lost"}
    assert violations([*events(prefix, 1, 2, 3, 4, 5), *death, R(33, RECEIVER, "forgotten")]) == {
        "durable session lost"
    }
    assert violations(events(prefix, 1, 2, 2, 3, 4, 5)) == {f"{prefix} doubled"}


@pytest.mark.parametrize(
    ("kind", "begin", "is_excused"),
    [
        ({"dead": True}, 31, True),
        ({"dead": True}, 33, False),
        ({"dead": True}, 29, False),
        ({"planned": True}, 31, False),
    ],
)
def test_a_crash_of_all_nodes_may_cost_a_durable_session_only_its_last_two_seconds(
    kind: dict[str, Any], begin: float, is_excused: bool
) -> None:
    records = [*events("durable2.", 1, 2, 4, 5), fault({"kind": "kill", "node": ALL, **kind}, begin)]
    assert violations(records) == (set() if is_excused else {"durable2. lost"})


def test_a_resume_explains_only_as_many_losses_as_it_reports() -> None:
    hop = [*reconnect("plain.", reason=OWN), R(0, RECEIVER, "resumable"), R(33, RECEIVER, "resumed", number=1)]
    assert violations([*events("plain.", 1, 2, 4, 5), *hop]) == set()
    assert violations([*events("plain.", 1, 4, 5), *hop]) == {"plain. lost"}


@pytest.mark.parametrize("error", [CANCELED, UNAVAILABLE])
def test_the_planned_stop_of_a_callee_excuses_no_failed_call(error: str) -> None:
    def failing(uri: str) -> Records:
        return [*traffic(uri, uri, [1, 2, 4, 5], {"error": error, "may_have_run": True}), *reconnect(uri)]

    assert bool(violations([*failing("calls.shared"), fault(DEATH)])) == (error == UNAVAILABLE)
    assert violations([*failing("calls.shared"), fault(STOP)]) == {"calls.shared failed"}
    assert violations([*failing("calls.repeatable"), fault(DEATH)]) == {"calls.repeatable failed"}


def test_a_stopping_node_may_refuse_the_calls_of_its_own_clients() -> None:
    refused = traffic("calls.plain", "calls.plain", [1, 2, 4, 5], {"error": UNAVAILABLE, "may_have_run": False})
    refused += [R(34, "sender", "down"), R(35, "sender", "up", "c")]
    assert violations([*refused, fault(STOP | {"node": "a"})]) == set()
    assert violations([*refused, fault(STOP | {"node": "a"}, begin=31)]) == {"calls.plain failed"}


def retained(value: int) -> Records:
    writes = [record for record in events("retained.") if record.who == "sender"]
    return [*writes, R(36, "reader", "read", "b", detail=[35, {"retained.topic": value}])]


def lists(*users: list[str]) -> Records:
    """Return a member's lists, one each 10 s. A visitor is there from 1 s to 3 s."""
    records = [R(0, "ann", "wants", "room.lobby"), R(3, "visitor", "visited", "a", "bob", detail=1)]
    return records + [R(2 + 10 * index, "ann", "list", detail=each) for index, each in enumerate(users)]


def will(ending: str, detail: str | None, arrives: float) -> Records:
    message = ("last.will", "device", 1)
    records = [R(0, "heir", "wants", "last."), R(1, "device", "sent", *message), R(1, "device", "up", "a")]
    return [*records, R(20, "device", ending, *message, detail), R(arrives, "heir", "got", *message)]


def refusal(error: str, *more: Record) -> Records:
    message = ("private.other.note", "guest", 1)
    sent = [R(1, "guest", "sent", *message), R(2, "guest", "failed", *message, {"error": error})]
    return [R(0, "warden", "wants", "private.other."), *sent, *more]


def move(arrives: float) -> Records:
    return [R(0, "x", "up", "a"), R(1, "x", "down", detail=OWN), R(2, "x", "tries", "b"), R(arrives, "x", "up", "b")]


BOTH, DENIED = ["ann", "bob"], "wamp.error.not_authorized"
DELAYED = [R(0, RECEIVER, "up", "b"), *reconnect(""), R(31, "heir-py", "got", "delayed.will", RECEIVER, 1)]


def overtaken(kind: str, late: float) -> Records:
    online = ("last.online", "device", 0)
    sent = [R(19, "device", "sent", *online), R(19, "device", "done", *online), R(late, "heir", "got", *online)]
    return [*will("done", None, 19.5), *sent, fault({"kind": kind}, 18, 25)]


def pool_call(uri: str, sent: float, answered: float, *copies: str, error: str = "", crash: bool = False) -> Records:
    call = (uri, f"caller at {sent}", 1)
    what, detail = ("failed", {"error": error, "may_have_run": True}) if error else ("done", 1)
    records = [R(sent, "x", "sent", *call), R(answered, "x", what, *call, detail)]
    for copy in copies:
        records += [R(0, copy, "wants", uri), R(answered, copy, "got", *call, "crash" if crash else None)]
    return records


def hit(kind: str, *calls: Records, back: float = 41) -> Records:
    """Return a fault of the copy `one` from 30 s to 40 s, after which that copy gets calls from `back` on."""
    later = [pool_call(uri, back, back + 0.1, "one") for uri in POOL]
    return [fault({"kind": f"{kind}-copy", "copy": "one", "lifted": 40}, 30, 50), *itertools.chain(*calls, *later)]


def crashes(count: int) -> Records:
    return hit("crash", *(pool_call(BALANCED, 31 + n / 10, 39, "one", error=CRASHED, crash=True) for n in range(count)))


LOST, TWICE = pool_call(PLAIN, 29.5, 30.1, "one", error=CANCELED), pool_call(REPEATABLE, 30, 35, "one", "two")
SHARED_OUT = [pool_call(PLAIN, 34.5, 35.5, "two"), pool_call(PLAIN, 35, 41, "one")]
SILENCED = [
    *(R(0, f"one{CAUTIOUS}", *each) for each in (["ends-by-itself"], ["wants", REPEATABLE], ["up", "a"])),
    R(40, f"one{CAUTIOUS}", "down"),
]

CASES: list[tuple[str, Records, Records]] = [  # the violation, records without it, and records with it
    ("frozen copy used", *(hit("freeze", pool_call(PLAIN, sent, 41, "one")) for sent in (32, 35))),
    ("frozen copy used", hit("freeze", *SHARED_OUT), hit("freeze", pool_call(PLAIN, 31, 41, "one"), *SHARED_OUT)),
    ("copy still avoided", hit("freeze"), hit("freeze", back=46)),
    ("copy still avoided", hit("flap"), hit("flap", back=46)),
    ("not repeated", hit("freeze", TWICE), hit("freeze", pool_call(REPEATABLE, 30, 41, "one"))),
    (
        "queued at a frozen copy",
        *(hit("freeze", pool_call(QUEUED, 30, 41, "one"), pool_call(QUEUED, 31, end, "two")) for end in (32, 41)),
    ),
    ("crashing copy used", crashes(5), crashes(13)),
    (f"{BALANCED} failed", crashes(1), hit("crash", pool_call(BALANCED, 31, 32, "two", error=CRASHED))),
    *((f"{PLAIN} failed", hit("kill", LOST), hit(kind, LOST)) for kind in ("deploy", "freeze", "flap", "crash")),
    (f"{PLAIN} failed", hit("kill", LOST), hit("kill", pool_call(PLAIN, 29.5, 30.1, "two", error=CANCELED))),
    (f"{PLAIN} failed", hit("kill", LOST), hit("kill", pool_call(PLAIN, 33, 34, error=CANCELED))),
    (f"{PLAIN} doubled", hit("kill", TWICE), hit("kill", pool_call(PLAIN, 30, 35, "one", "two"))),
    (f"{PLAIN} unanswered", hit("kill", LOST), hit("kill", LOST[:1])),
    (f"{REPEATABLE} failed", hit("kill", LOST), hit("kill", pool_call(REPEATABLE, 30, 31, "one", error=CANCELED))),
    (f"{REPEATABLE} doubled", hit("kill", TWICE), hit("deploy", TWICE)),
    (f"{REPEATABLE} doubled", hit("kill", TWICE), hit("kill", pool_call(REPEATABLE, 30, 35, "two", "three"))),
    ("disconnected", hit("freeze", SILENCED), hit("flap", SILENCED)),
    ("stale retained value", retained(3), retained(2)),
    ("false leave", lists(BOTH, BOTH, ["ann"]), lists(BOTH, ["ann"])),
    ("false leave", lists(BOTH, BOTH, ["ann"]), lists(BOTH, ["bob"], ["ann"])),
    ("ghost", lists(BOTH, BOTH, BOTH, ["ann"]), lists(BOTH, BOTH, BOTH, BOTH)),
    ("ghost", *([*lists(*[BOTH] * count), fault(DEATH | {"node": "a"}, 15, 20)] for count in (4, 5))),
    ("never listed", lists(["ann"], BOTH), lists(["ann"], ["ann"])),
    ("last. early", will("done", None, 21), will("done", None, 5)),
    ("last. reordered", overtaken("cut", 21), overtaken("cut", 19.8)),
    ("last. reordered", overtaken("cut", 21), overtaken("reload", 21)),
    (
        "deleted before its expiry",
        *([R(9, "x", "expiry", "a", detail={"expiring.renewed.1": [2, each]})] for each in (True, False)),
    ),
    (
        "outlived its expiry",
        *([R(9, "x", "expiry", "a", detail={"expiring.left.1": [age_s, True]})] for age_s in (5, 61)),
    ),
    ("last. withdrawn", will("failed", "unconfirmed", 21), will("failed", "withdrawn", 21)),
    ("private.other. not refused", refusal(DENIED), refusal(CANCELED)),
    ("private.other. leaked", refusal(DENIED), refusal(DENIED, R(2, "warden", "got", "private.other.note"))),
    ("outlived its token", [R(9, "x", "expired", "a", detail=1)], [R(9, "x", "expired", "a", detail=6)]),
    ("ended early", [R(9, "x", "expired", "a", detail=0)], [R(9, "x", "expired", "a", detail=-1)]),
    ("delayed will", [*DELAYED, R(33.05, RECEIVER, "forgotten"), fault(DEATH)], [*DELAYED, fault(STOP)]),
    ("plain. failed", events("plain.", 1, 2, 3, 4, 5), [R(30, "x", "sent", "plain.x", "x", 1), fault(DEATH)]),
    ("kept. lost", queued("kept.", "got"), queued("kept.", "counted", "forbidden", "revoke")),
    ("revoked. lost", queued("revoked.", "counted", "forbidden", "revoke"), queued("revoked.", "saw", "", "revoke")),
    ("revoked. lost", queued("revoked.", "got"), queued("revoked.", "counted", "session_ended", "revoke")),
    ("revoked. lost", queued("revoked.", "got"), queued("revoked.", "counted", "forbidden", "cut")),
    ("stranded", move(3), move(13)),
    ("HTTP refused", [R(30, "http", "refused", "b"), fault(STOP)], [R(30, "http", "refused", "a"), fault(STOP)]),
    ("gap", [], [R(30, "x", "gap"), fault(DEATH)]),
    ("error", [], [R(30, "b", "error"), fault(DEATH)]),
]


@pytest.mark.parametrize(("kind", "right", "wrong"), CASES, ids=[case[0] for case in CASES])
def test_each_other_promise_can_be_broken(kind: str, right: Records, wrong: Records) -> None:
    assert violations(right) == set()
    assert violations(wrong) == {kind}


def test_a_client_without_a_library_records_a_second_answer() -> None:
    load = Mock(sending=False, route=lambda: ["a"])
    client = raw.Client(load, "x", Mock())
    client._link = Mock(receive=lambda _: [50, 1, {}])
    client._step()
    assert not load.record.called
    client._step()
    assert load.record.call_args.args == ("x", "error")


def test_the_checks_of_a_running_load_find_each_violation_once() -> None:
    run, found = Run(sorted(events("plain.", 1, 1, 2, 5, 4), key=lambda record: record.at)), []
    for run.begin, run.end in itertools.pairwise(range(5, 65, 10)):
        found += check(run).violations
    assert [each.kind for each in found] == ["plain. doubled", "plain. lost", "plain. reordered"]


def test_a_feature_counts_only_if_a_client_has_seen_its_effect() -> None:
    assert set(unseen_effects(Run())) - set(unseen_effects(Run([R(0, "load", "saw", "cookies")]))) == {"cookies"}


def test_a_seed_fixes_the_order_of_the_faults() -> None:
    def first(seed: int) -> list[str]:
        return list(itertools.islice(faults.schedule(seed, [*faults.KINDS]), 30))

    assert first(1) == first(1) != first(2)
    assert set(first(1)) == set(faults.KINDS)


def test_figures_are_summarized_by_case_and_compared_with_their_goals() -> None:
    def measured(case: str, name: str, how: str, *values: float) -> Record:
        return R(0, "operator", "measured", name, case, detail=[how, "", values])

    records = [measured("x", "wait", "times", 1, 3), measured("x", "wait", "times", 8), R(1, "x", "error", detail="P4")]
    records += [
        measured("y", "lost", "none", 0),
        measured("y", "lost", "none", 2),
        measured("y", "rate", "least", 9, 4),
    ]
    row = Row(
        Setup(), [], [Step("kill", case="x", goals={"wait, worst": 5, "absent": 1})], {"rate": AtLeast(5)}, "n, {}"
    )
    x, y = reports("name", row, 1, run := Run(records), check(run, []))
    assert (x.case, x.violations, y.violations) == ("n, x", ["P4"], [])
    assert [(each.value, each.kept) for each in x.figures] == [(3, True), (8, False), (1, False)]
    assert [(each.value, each.kept) for each in y.figures] == [(2, False), (4, False)]


@pytest.mark.parametrize("size", [scenario.small, scenario.full])
def test_each_scenario_has_a_name_in_the_table_and_only_known_faults(size: scenario.Size) -> None:
    table = programs.read(Path(__file__).parents[1] / "faults.toml")
    for name, rows in scenarios.SCENARIOS.items():
        assert table[name].run == f"tests.endurance {name}"
        for step in (step for row in rows(size) for step in row.steps):
            inspect.signature(faults.ALL_KINDS[step.kind]).bind(None, **step.options)


def test_each_excuse_is_an_exception_of_a_guarantee() -> None:
    modules = [module for name, module in sys.modules.items() if name.startswith("tests.endurance.")]
    excuses = {value for module in modules for value in vars(module).values() if isinstance(value, Excuse)}
    reference = Path(__file__).parents[2] / "docs/reference"
    page = (reference / "guarantees.md").read_text() + (reference / "exceptions.md").read_text()
    assert excuses
    assert [each for each in excuses if f"* **{each.number}.** " not in page] == []
