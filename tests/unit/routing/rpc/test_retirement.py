"""A drain refuses no call that no other callee can take (G8, protocol rule 122)."""

from __future__ import annotations

import math
from dataclasses import replace

import msgspec
import pytest

from tests.support.core import EVERYTHING, Node
from tests.unit.routing.backends import CANCELED, REALM, Scene, invoked
from tests.unit.routing.resuming import RULES, joined
from tests.unit.routing.steps import kinds
from wampha.messages.model import Error, Invocation, Registered, Result
from wampha.messages.payload import Payload
from wampha.names.uri import SESSION_DRAIN
from wampha.routing.clients.drain import await_running_calls
from wampha.routing.rules.auth_procedures import COMPONENT, AuthProcedure

PROCEDURES = ("app.quick", "app.slow", "app.feed", "app.outer")
ENDLESS = 1000
both_drains = pytest.mark.parametrize("how", ["stop", "call"])


class Copy:
    """A backend. A call's argument is its duration, and `app.outer` calls `app.quick` at its end."""

    def __init__(self, peer, home):
        self.due = {}  # INVOCATION.Request -> the time of its answer
        self.nested = {}  # CALL.Request -> the INVOCATION that waits for it
        self.outer = set()
        self.peer = peer
        self.home = home
        self.leaves_at = math.inf

    def work(self, now):
        for message in self.peer.take():
            if type(message) is Invocation:
                seconds, procedure = message.payload.args()
                self.due[message.request] = now + seconds
                if procedure == "app.outer":
                    self.outer.add(message.request)
            elif type(message) is Result and message.request in self.nested:
                self.peer.result(self.nested.pop(message.request))
            elif type(message) is Result:
                self.leaves_at = now
        for request in [request for request, due in self.due.items() if due <= now]:
            del self.due[request]
            if request in self.outer:
                self.nested[self.peer.ask("app.quick", 0, "app.quick")] = request
            else:
                self.peer.result(request)
        if now >= self.leaves_at:
            self.peer.client_leaves()


class App(Scene):
    """Copies of a backend on the nodes `homes`. A copy that has left starts again on node a at once."""

    def __init__(self, homes="b", procedures=PROCEDURES, **options):
        super().__init__()
        self.configure(replace(REALM, resumption=RULES, call_queue_max=100))
        self.pending = {}  # CALL.Request -> procedure, time of the call
        self.longest_s = dict.fromkeys(PROCEDURES, 0.0)
        self.failed = []
        self.procedures = procedures
        self.options = options
        self.copies = [self.start(home) for home in homes]
        self.now = self.left_at = 0.0

    def start(self, home):
        return Copy(self.backend(home, *self.procedures, **self.options), home)

    def begin(self, procedure, seconds):
        request = self.caller.ask(procedure, seconds, procedure)
        self.pending[request] = (procedure, self.now)
        self.settle()
        return request

    def drain(self, how):
        if how == "stop":
            for home in sorted({copy.home for copy in self.copies}):
                self[home].drain(spread_s=0, answer_s=2, calls_s=15, done=lambda: None)
        else:
            for copy in self.copies:
                copy.peer.ask(SESSION_DRAIN, timeout_s=15)
                copy.leaves_at = self.now + 15

    def play(self, seconds, **durations):
        """Call each of the named procedures five times a second."""
        for step in range(round(seconds / 0.05)):
            for name, duration in durations.items() if step % 4 == 0 else ():
                self.begin(f"app.{name}", duration)
            for place, copy in enumerate(self.copies):
                copy.work(self.now)
                if copy.peer.session not in self[copy.home].router.session_manager.sessions:
                    self.copies[place] = self.start("a")
                    self.left_at = self.now
            self.run()
            self.now += 0.05
            for answer in self.caller.take():
                procedure, began = self.pending.pop(answer.request)
                self.longest_s[procedure] = max(self.longest_s[procedure], self.now - began)
                if type(answer) is Error:
                    self.failed.append((procedure, answer.error))


@pytest.mark.slow
@both_drains
@pytest.mark.parametrize("homes", ["b", "bb", "bc"])
def test_endless_calls_of_all_copies_cause_no_outage(how, homes):
    app = App(homes, invoke="roundrobin")
    for _ in homes:
        app.caller.cancel(app.begin("app.feed", ENDLESS), mode="kill")  # the copy ignores INTERRUPT
    app.drain(how)
    app.play(16, quick=0.1, outer=1)
    app.play(2)
    assert app.failed == [("app.feed", CANCELED)] * len(homes)
    assert not app.pending
    assert app.longest_s["app.quick"] < 2.5
    assert 14.9 < app.left_at < 15.2


@both_drains
def test_an_endless_call_of_a_pattern_causes_no_outage(how):
    app = App(procedures=["app."], match="prefix")
    app.begin("app.feed", ENDLESS)
    app.drain(how)
    app.play(17, quick=0.1, outer=1)
    assert app.failed == [("app.feed", CANCELED)]
    assert app.longest_s["app.quick"] < 2.5


@both_drains
@pytest.mark.parametrize("options", [{}, {"concurrency": 10}])
def test_steady_nested_calls_neither_fail_nor_prolong_the_drain(how, options):
    app = App(**options)
    app.play(1, outer=1)
    app.drain(how)
    app.play(5, outer=1)
    app.play(3)
    assert not app.failed and not app.pending
    assert 1 < app.left_at < 5


@both_drains
@pytest.mark.parametrize("options", [{}, {"procedures": ["app."], "match": "prefix"}])
def test_steady_long_calls_all_finish(how, options):
    app = App(**options)
    app.play(1, slow=12)
    app.drain(how)
    app.play(15, slow=12, quick=0)
    assert app.left_at and not app.failed
    assert options or app.longest_s["app.quick"] < 1


def test_a_queued_long_call_of_a_pattern_waits_for_the_successor():
    app = App(procedures=["app."], match="prefix", concurrency=2, invoke="roundrobin")
    for seconds in (9, 10, 10):
        app.begin("app.slow", seconds)
    app.drain("stop")
    app.play(21)
    assert not app.failed and not app.pending


@both_drains
def test_a_long_call_that_begins_during_the_drain_finishes_without_an_outage(how):
    app = App()
    app.begin("app.slow", 1)
    app.drain(how)
    app.play(0.9)
    app.begin("app.slow", 10)
    app.play(12, quick=0)
    assert app.left_at and not app.failed
    assert app.longest_s["app.quick"] < 1


@both_drains
def test_a_slow_authenticator_stays(how):
    app = App()
    authenticator = AuthProcedure("app.slow", None, (), frozenset({"user"}), None, False)
    app["b"].router._realms["realm1"].registrations.reserve([authenticator])
    app.begin("app.feed", ENDLESS)
    app.drain(how)
    app.play(8, slow=4)
    app.play(4.2)
    assert len(app.pending) == 1


@both_drains
@pytest.mark.parametrize(("old", "new"), [("single", "single"), ("first", "first"), ("first", "random")])
def test_a_successor_takes_over_at_once(how, old, new):
    app = App(invoke=old)
    app.begin("app.feed", ENDLESS)
    app.drain(how)
    app.play(1)
    for home, procedure in [("c", "app.quick"), ("b" if how == "call" else "a", "app.slow")]:
        successor = app.backend(home, procedure, invoke=new)
        app.run(0.2)
        app.call(procedure, 1)
        assert kinds(successor) == [Registered, Invocation]


def test_a_busy_client_keeps_its_procedures_until_its_second_call():
    scene = Scene()
    backend = scene.backend("b", "p")
    backend.ask(SESSION_DRAIN, busy=True)
    scene.run(5)
    scene.call("p", 1)
    assert invoked(backend) == [1]
    backend.result(1)
    backend.ask(SESSION_DRAIN)
    scene.run(0.3)
    assert kinds(backend) == [Result, Result]


@pytest.mark.parametrize(("timeout_s", "kept_s"), [(5, 3), (None, 18), ("soon", 18), (-1, 18)])
def test_a_callee_gives_up_its_procedures_before_its_timeout(timeout_s, kept_s):
    scene = Scene()
    backend = scene.backend("b", "p", "feed")
    scene.call("feed", 0)
    backend.ask(SESSION_DRAIN, timeout_s=timeout_s)
    scene.run(kept_s - 0.2)
    scene.call("p", 1)
    scene.run(0.4)
    scene.call("p", 2)
    assert invoked(backend) == [0, 1]


def test_an_idle_component_serves_while_the_node_waits_for_another():
    scene = Scene()
    components = [scene.backend("b", f"p{number}") for number in range(8)]
    manager = scene["b"].router.session_manager
    for session in manager.sessions.values():
        session.grant = msgspec.structs.replace(session.grant, authmethod=COMPONENT)
    scene.call("p7", 0)
    done = []
    manager.drain_components(answer_s=2, calls_s=15, done=lambda: done.append(True))
    scene.run(8)
    scene.call("p0", 1)
    assert invoked(components[0]) == [1]
    components[0].result(1)
    components[7].result(1)
    scene.run(0.3)
    assert done


def test_a_nested_call_waits_for_a_slot_of_its_own_backend():
    scene = Scene()
    backend = scene.backend("b", "p", concurrency=1)
    scene.call("p", 1)
    backend.ask(SESSION_DRAIN)
    scene.run(3)
    backend.ask("p", 2)
    scene.run(0.2)
    backend.result(1)
    assert invoked(backend) == [1, 2]


@pytest.mark.parametrize("trouble", ["disconnected", "unreachable"])
def test_a_copy_that_cannot_take_calls_is_no_substitute(trouble):
    app = App(invoke="roundrobin")
    other = joined(app["c"], features=EVERYTHING)
    other.register("app.quick", invoke="roundrobin")
    app.begin("app.feed", ENDLESS)
    if trouble == "disconnected":
        other.client_leaves()
    else:
        app.link("c", is_up=False)
    app.run(0.2)
    app.drain("call")
    app.play(2, quick=0)
    assert len(app.pending) == 1 and not app.failed


def test_a_stop_waits_for_a_long_call_that_began_just_before_the_procedures_were_given_up():
    app = App()
    app.play(0.5, quick=0.5)
    app.drain("stop")
    app.play(0.65, quick=0.5)
    app.begin("app.slow", 6)
    app.play(7)
    assert app.left_at > 6
    assert not app.failed and not app.pending


@both_drains
def test_a_nested_call_reaches_a_removed_procedure_beside_a_kept_pattern(how):
    app = App()
    app.copies[0].peer.register("app.", match="prefix")
    app.begin("app.quick", 3)
    app.begin("app.outer", 4)
    app.drain(how)
    app.play(5)
    assert app.left_at and not app.failed and not app.pending


def test_a_call_outside_a_handler_waits_for_the_successor():
    scene = Scene()
    backend = scene.backend("b", "p", "q")
    scene.call("p", 1)
    backend.ask(SESSION_DRAIN, busy=True)
    scene.run(2.5)
    backend.result(1)
    backend.ask("p", 2)
    successor = scene.backend("c", "p")
    scene.run(0.2)
    assert invoked(successor) == [2]


def test_a_backend_that_leaves_during_its_drain_is_forgotten():
    scene = Scene()
    backend = scene.backend("b", "p")
    registrations = scene["b"].router._realms["realm1"].registrations
    backend.ask(SESSION_DRAIN, busy=True)
    scene.run(0.2)
    assert registrations.busy and registrations._holders.yielding
    backend.client_leaves()
    scene.run(0.2)
    assert not registrations.busy and not registrations._holders.yielding


def resumable_app():
    app = App("")
    peer = joined(app["b"], features=EVERYTHING)
    for procedure in PROCEDURES:
        peer.register(procedure)
    app.settle()
    app.copies.append(Copy(peer, "b"))
    return app


def test_a_resumable_backend_serves_beside_an_endless_call_and_then_postpones():
    app = resumable_app()
    app.begin("app.feed", ENDLESS)
    app.drain("stop")
    app.play(12, quick=0, outer=0.5)
    app.play(1.2)
    assert len(app.pending) == 1
    app.play(1, quick=0)
    assert len(app.pending) == 6


def test_a_resumable_backend_gets_no_more_calls_after_a_long_new_one():
    app = resumable_app()
    app.begin("app.slow", 10)
    app.drain("stop")
    app.play(13, slow=10)
    (copy,) = app.copies
    assert copy.peer.client.finished and not copy.due


def test_nested_calls_that_wait_for_the_reconnect_do_not_use_up_the_stop():
    app = resumable_app()
    app.play(1, outer=1)
    app.drain("stop")
    app.play(5, outer=1)
    assert app.copies[0].peer.client.finished


@pytest.mark.parametrize(("then", "waited_s"), [("answer", 0), ("long call", 2), ("stream", 13)])
def test_a_standalone_node_serves_while_it_waits_for_a_call(node: Node, then, waited_s):
    caller = node.join(features=EVERYTHING)
    backend = node.join(features=EVERYTHING)
    backend.register("p")
    caller.call("p")
    began = node.clock.now()
    ends = []
    sessions = node.router.session_manager.sessions.values()
    await_running_calls(node.clock, sessions, began + 13, lambda: ends.append(node.clock.now() - began))
    caller.call("p", Payload.of([]), receive_progress=then == "stream")
    if then == "answer":
        backend.result(1)
    for _ in range(300):
        node.tick()
    assert ends == [pytest.approx(waited_s, abs=0.15)]
