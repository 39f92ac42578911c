"""A replaced forwarder stops only when no event can be missed, and the status shows what it loses."""

from __future__ import annotations

import signal
from collections.abc import Callable, Iterable
from typing import Any
from unittest.mock import Mock

import pytest
from twisted.internet import defer
from twisted.internet.task import Clock

from tests.support import core
from wampha.base.metrics import Counters
from wampha.base.problems import ADVICE, NOTES, SEPARATE_NOTES
from wampha.components.reports import Dropped, Progress, Report, line_of
from wampha.config.components import ComponentSettings
from wampha.config.forwarders import FORWARDER
from wampha.extensions.components.components import Components
from wampha.extensions.components.extension import ComponentsExtension
from wampha.extensions.components.forwarder import EMPTYING_S
from wampha.extensions.components.handover import HANDOVER_S, ForwarderLoss, Forwarders
from wampha.routing.order.link_order import Passed
from wampha.routing.queries.cluster_queries import QueryResult, Question
from wampha.routing.rules.slow_policy import ON_EVENTS_DROPPED
from wampha.state.commands import Incarnation

A = Incarnation("a", 1)
B = Incarnation("b", 1)


class Process:
    """A fake forwarder process."""

    pid = 1

    def __init__(self) -> None:
        self.signals: list[int] = []
        self.signal = self.signals.append

    def begin(self, stdin: str, output: Any, on_exit: Callable[[str], None], *, exclusive: bool) -> None:
        self._output = output
        self.exit = on_exit

    def report(self, report: Report) -> None:
        self._output.add(1, line_of(report), Mock())


class Node:
    """The node `a` with a subscribed forwarder. The test gives the answers of the node `b`."""

    timeout_s = 2.0

    def __init__(self, run: str = "one") -> None:
        self.clock = Clock()
        self.counters = Counters()
        self.counters.define(ComponentsExtension.COUNTERS)
        self.locks: dict[str, Any] = {}
        self.processes: list[Process] = []
        self.handlers: dict[type, Any] = {}
        self.asked: list[Question] = []
        self.at_b: dict[str, bool] | None = {}  # None: it cannot answer
        self.is_link_slow = False
        self.holder: str | None = "b"  # of the lock, once `a` has released it
        self.components = Components(
            node="a",
            listeners=Mock(),
            singletons=Mock(want=self.locks.__setitem__, give_up=self.locks.pop, home=lambda _: self.holder),
            ledger=Mock(incarnation=A, tables=Mock(up=[A, B])),
            cluster_queries=self,  # type: ignore[arg-type]
            counters=self.counters,
            reactor=self.clock,
            threads=Mock(),
        )
        self.socket = Mock(path="socket")
        self.components.sockets = Mock(bind=lambda: defer.succeed(self.socket))
        self.components.children.launch = self._launch  # type: ignore[method-assign, assignment]
        self.components.on_serving()
        self.configure(run=run)
        self.first = self.processes[0]
        self.first.report(Progress(is_subscribed=True))

    def _launch(self, *_: Any) -> Process:
        self.processes.append(Process())
        return self.processes[-1]

    def answer(self, kind: type, handler: Any, *, answers: Any) -> None:
        self.handlers[kind] = handler

    def ask(self, question: Question, done: Any, *, nodes: Iterable[Incarnation], **_: Any) -> None:
        self.asked.append(question)
        result = QueryResult({}, ("b",)) if self.at_b is None else QueryResult({B: self.at_b}, ())
        self.clock.callLater(1 if self.is_link_slow and isinstance(question, Passed) else 0, done, result)

    def configure(self, **changes: Any) -> None:
        given = {"name": "hook", "class": FORWARDER, "realm": "realm1", "role": "web", "run": "one", **changes}
        self.components.reconfigure([ComponentSettings.model_validate(given)])
        for candidate in self.locks.values():
            candidate.won()

    def wait(self, seconds: float) -> None:
        self.clock.pump([0.05] * round(seconds / 0.05))

    def losses(self) -> list[str]:
        return [each.message for each in self.counters.problems.current() if each.kind == "forwarder_lost_events"]

    def dropped(self) -> int:
        return self.counters.snapshot()["forwarder_events_dropped"]


@pytest.fixture
def node() -> Node:
    return Node()


def test_a_stopping_node_waits_for_the_successor_and_then_for_the_events_under_way(node: Node) -> None:
    node.at_b = {"hook": False}
    node.is_link_slow = True
    node.components.retire_forwarders()
    assert (node.locks, node.handlers[Forwarders](Forwarders())) == ({}, {})
    node.wait(3)
    node.at_b = {"hook": True}
    node.wait(0.5)
    assert node.first.signals == []
    node.wait(1)
    assert node.first.signals == [signal.SIGTERM]
    node.first.exit("exited successfully")
    assert (node.losses(), len(node.processes)) == ([], 1)


def test_without_a_successor_it_stays_until_the_clients_of_all_workers_have_left(node: Node) -> None:
    clients = ["at another worker"]
    node.components.retire_forwarders()
    node.wait(1)
    finished = node.components.finish_forwarders(10, lambda: bool(clients))
    node.wait(1)
    assert node.first.signals == []
    clients.clear()
    node.wait(0.2)
    assert (node.first.signals, finished.called) == ([signal.SIGTERM], False)
    node.first.exit("exited successfully")
    assert finished.called


def test_a_forwarder_that_is_an_ordinary_client_leaves_before_the_clients_drain(node: Node) -> None:
    node.configure(role=None, router={"url": "ws://127.0.0.1/ws"})
    second = node.processes[1]
    second.report(Progress(is_subscribed=True))
    node.components.retire_forwarders()
    node.wait(0.2)
    assert (second.signals, node.components.has_forwarder_among_clients()) == ([signal.SIGTERM], True)
    second.report(Progress(queued=5))
    assert not node.components.has_forwarder_among_clients()


@pytest.mark.parametrize(("at_b", "losses"), [(None, 0), ({"hook": False}, 1)], ids=["no answer", "broken"])
def test_a_successor_that_never_confirms_gets_a_fixed_time(
    node: Node, at_b: dict[str, bool] | None, losses: int
) -> None:
    node.at_b = at_b
    node.components.reconfigure([])
    node.wait(HANDOVER_S - 1)
    assert node.first.signals == []
    node.wait(2)
    assert (node.first.signals, len(node.losses())) == ([signal.SIGTERM], losses)


@pytest.mark.parametrize("at_b", [{}, None], ids=["other components", "cannot answer"])
def test_a_stop_without_a_successor_is_a_loss_while_other_nodes_run(node: Node, at_b: dict[str, bool] | None) -> None:
    node.at_b = at_b
    node.holder = None
    node.components.retire_forwarders()
    node.wait(HANDOVER_S + 1)
    (loss,) = (each for each in node.asked if isinstance(each, ForwarderLoss))
    assert "a has stopped, and no other node has taken it over" in loss.message


@pytest.mark.parametrize("changes", [{"role": "other"}, {"name": "renamed"}, {"run": "each"}])
def test_a_reload_starts_the_successor_first(node: Node, changes: dict[str, str]) -> None:
    node.configure(**changes)
    node.wait(2)
    assert node.first.signals == []
    node.processes[1].report(Progress(is_subscribed=True))
    node.wait(0.2)
    assert node.first.signals == [signal.SIGTERM]
    node.clock.advance(EMPTYING_S - 1)
    assert node.first.signals == [signal.SIGTERM]
    node.clock.advance(1)
    assert node.first.signals == [signal.SIGTERM, signal.SIGKILL]


def test_with_run_each_another_node_is_no_successor() -> None:
    node = Node(run="each")
    node.at_b = {"hook": True}
    node.configure(run="each", role="other")
    node.wait(2)
    assert node.first.signals == []


def test_the_other_nodes_show_what_a_stopping_node_drops(node: Node) -> None:
    node.first.report(Progress(is_subscribed=True, queued=5, failure="http://127.0.0.1/: status 503"))
    assert [each.kind for each in node.components.problems()] == ["forwarder_failing"]
    node.components.retire_forwarders()
    node.components.finish_forwarders(3, lambda: False)
    node.wait(3.1)
    assert node.first.signals == [signal.SIGTERM, signal.SIGKILL]
    node.first.exit("was ended by SIGKILL")
    other = Node()
    other.handlers[ForwarderLoss](node.asked[-1])
    (message,) = other.losses()
    assert "dropped 5 event(s) when its time to stop on a ended: requests failed to http://127.0.0.1/: " in message
    assert other.dropped() == 5


def test_a_drop_at_a_stop_names_no_cause_that_is_unknown(node: Node) -> None:
    node.first.report(Progress(is_subscribed=True, queued=5))  # requests may have failed for under 10 s
    node.components.retire_forwarders()
    node.components.finish_forwarders(3, lambda: False)
    node.wait(3.1)
    node.first.exit("was ended by SIGKILL")
    (message,) = node.losses()
    assert "ended: the web server had not accepted them" in message


def test_each_kind_of_loss_is_a_problem_with_its_count(node: Node) -> None:
    for _ in range(2):
        node.first.report(Dropped("http://127.0.0.1/", "refused", "the server returned status 400", 2))
    node.locks["hook"].on_events_dropped(10)
    node.first.report(Progress(is_subscribed=True, queued=100))
    node.first.exit("was ended by SIGKILL")
    slow, refused, killed = node.losses()
    assert "dropped 4 event(s) for http://127.0.0.1/: the server returned status 400" in refused
    assert "dropped 10 event(s) by the realm's `slow_clients`" in slow
    assert "was ended by SIGKILL on a with 100 queued event(s), and has missed" in killed
    assert node.dropped() == 114
    assert "forwarder_lost_events" not in ADVICE | NOTES | SEPARATE_NOTES


def test_the_router_reports_the_events_that_it_drops_for_a_slow_forwarder(node: Node) -> None:
    node.configure(name="slow", role="user")
    login = node.socket.open.call_args.args[0]
    connection = core.Node().router.connected(core.RecorderClient(), login)
    connection.receive(core.hello("realm1"))
    announce = connection.slow_announcer()
    assert announce is not None
    announce(ON_EVENTS_DROPPED, {"count": 10})
    assert node.dropped() == 10


def test_only_the_node_that_runs_a_component_watches_its_files(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    watch = Mock()
    monkeypatch.setattr("wampha.extensions.components.component.watch", lambda *_, **__: watch)
    node.configure(name="watched", watch=["code"])
    node.locks["watched"].lost()
    node.locks["watched"].won()
    assert [name for name, _, _ in watch.method_calls] == ["start", "stop", "start"]
