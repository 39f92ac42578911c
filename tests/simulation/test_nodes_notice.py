"""Break the product in one place, and check that some seed reports a violation of the right rule.

A simulation that never fails proves nothing. Each bug here could result from a real change. The ledger's own simulation
covers bugs inside the ledger.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from tests.simulation.marks import RECORDED
from tests.simulation.nodes import faults
from tests.simulation.nodes.run import Setting, first_found
from wampha.ledger.lease import LeaseBook
from wampha.ledger.raft import RaftLedger
from wampha.links.streams import Streams
from wampha.messages.relayed import Forward
from wampha.routing.meta import testaments
from wampha.routing.meta.sessions import SessionApi
from wampha.routing.pubsub.subscription import Subscription
from wampha.routing.rpc.call_states import IncomingCall, PendingCall
from wampha.routing.rpc.callee_presence import CalleePresence
from wampha.routing.rpc.calls import Calls
from wampha.routing.rpc.incoming_calls import IncomingCalls
from wampha.state.apply_registrations import RegistrationRules
from wampha.state.apply_routes import RouteRules
from wampha.state.apply_sessions import SessionRules
from wampha.transport.output.delivery import Delivery

SEEDS = range(20)
Patch = pytest.MonkeyPatch


def serves_without_a_lease(patch: Patch) -> None:
    """Rule 1."""
    patch.setattr(RaftLedger, "serving", lambda self: self._member is not None and self.incarnation in self.tables.up)


def claims_what_others_have_not_applied(patch: Patch) -> None:
    """Rule 20."""
    patch.setattr(LeaseBook, "_may_hold", lambda *_: False)


def delivers_calls_by_the_caller_s_table(patch: Patch) -> None:
    """Rule 3: a callee that is leaving may still be called."""

    def invoke(self: IncomingCalls, source: Any, invoke: Any) -> None:
        for local in list(self._active.values()):
            if local.key.uri == invoke.procedure:
                served = IncomingCall(source, invoke.call, invoke.caller, invoke.procedure)
                self._calls.add_incoming(served)
                self._invocations.send(local, served, invoke.details, invoke.payload)

    patch.setattr(IncomingCalls, "invoke", invoke)


def _forwarding(patch: Patch, forward: Callable[[Callable[..., bool], Any, Any, int], bool]) -> None:
    """Route publications for other nodes through `forward(send, owner, relayed, count)`."""
    original = Streams.forward
    count = [0]

    def replaced(self: Streams, peer: Any, relayed: Any) -> bool:
        if not isinstance(relayed, Forward):
            return original(self, peer, relayed)
        count[0] += 1
        return forward(lambda *what: original(self, *what), peer, relayed, count[0])

    patch.setattr(Streams, "forward", replaced)


def forwards_twice(patch: Patch) -> None:
    def forward(send: Callable[..., bool], peer: Any, relayed: Any, count: int) -> bool:
        return send(peer, relayed) and (count % 100 or send(peer, relayed))

    _forwarding(patch, forward)


def loses_a_forward(patch: Patch) -> None:
    _forwarding(patch, lambda send, peer, relayed, count: send(peer, relayed) if count % 100 else True)


def overtakes(patch: Patch) -> None:
    kept: dict[Any, Any] = {}

    def forward(send: Callable[..., bool], peer: Any, relayed: Any, count: int) -> bool:
        if count % 100 == 0:
            kept[peer] = relayed
            return True
        sent = send(peer, relayed)
        if peer in kept:
            send(peer, kept.pop(peer))
        return sent

    _forwarding(patch, forward)


def loses_a_local_event(patch: Patch) -> None:
    original = Delivery.deliver
    count = [0]

    def deliver(self: Delivery, receivers: Any, event: Any) -> None:
        count[0] += 1
        original(self, receivers if count[0] % 100 else list(receivers)[1:], event)

    patch.setattr(Delivery, "deliver", deliver)


def leaves_calls_waiting_when_a_node_is_lost(patch: Patch) -> None:
    patch.setattr(Calls, "node_lost", lambda self, peer: [])


def leaves_calls_waiting_when_a_callee_is_lost(patch: Patch) -> None:
    patch.setattr(CalleePresence, "leave", lambda self, session, is_abrupt: None)


def ends_a_call_that_is_still_forwarded(patch: Patch) -> None:
    patch.setattr(PendingCall, "take_back", lambda self: None)


def leaves_a_call_without_a_place(patch: Patch) -> None:
    patch.setattr(IncomingCall, "end", lambda self: None)


def answers_a_call_with_the_next_one_s_result(patch: Patch) -> None:
    original = Calls.result
    last: list[Any] = []

    def result(self: Calls, pending: Any, details: Any, payload: Any) -> None:
        last.append(payload)
        original(self, pending, details, last[-2] if len(last) % 50 == 0 else payload)

    patch.setattr(Calls, "result", result)


def gives_a_procedure_to_whoever_asks_last(patch: Patch) -> None:
    """Rule 34."""
    original = RegistrationRules._add

    def add(self: RegistrationRules, index: int, command: Any) -> Any:
        tables = self._apply_context.tables
        existing = tables.registration(command.realm, command.match, command.procedure)
        if existing is not None and existing.callees[0].owner != command.owner and index % 3 == 0:
            tables.drop_registrations(command.realm, [existing])
        return original(self, index, command)

    patch.setattr(RegistrationRules, "_add", add)


def delivers_behind_unsubscribed(patch: Patch) -> None:
    original = Subscription.remove_member

    def remove(self: Subscription, session: Any) -> None:
        if not (session.open and len(self.members) > 1):
            original(self, session)

    patch.setattr(Subscription, "remove_member", remove)


def keeps_a_dead_node_s_routes(patch: Patch) -> None:
    """Rule 28."""
    patch.setattr(RouteRules, "remove_node", lambda self, peer: [])


def tells_nobody_of_a_dead_node_s_sessions(patch: Patch) -> None:
    """Rule 28."""

    def remove_node(self: SessionRules, peer: Any) -> None:
        for member in list(self._session_table.owned(peer).values()):
            self._session_table.remove(member)
        self._session_table.remove_node(peer)

    patch.setattr(SessionRules, "remove_node", remove_node)


def forgets_who_left(patch: Patch) -> None:
    original = SessionApi.left
    count = [0]

    def left(self: SessionApi, change: Any) -> None:
        count[0] += 1
        if count[0] % 20:
            original(self, change)

    patch.setattr(SessionApi, "left", left)


def tells_twice_who_left(patch: Patch) -> None:
    """Report a killed session a second time, as if its own node's confirmation counted too."""
    original = SessionApi.left

    def left(self: SessionApi, change: Any) -> None:
        original(self, change)
        if change.killed:
            original(self, change)

    patch.setattr(SessionApi, "left", left)


def loses_testaments(patch: Patch) -> None:
    patch.setattr(testaments.TestamentApi, "due", lambda self, change: None)


def with_faults(*kinds: str) -> Setting:
    return Setting(seconds=5.0, kinds=kinds, faults=0.8)


LINKS = with_faults(*faults.LINKS)
LINKS_AND_STOPS = with_faults(*faults.LINKS, *faults.PROCESSES * 2)
CALM = Setting(seconds=5.0, kinds=(), faults=1e-9)  # needs no time to recover
BRIEF = replace(CALM, seconds=2.0)


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize(
    ("broken", "rules", "setting", "first"),
    [
        (serves_without_a_lease, {"P7", "P1", "P2/P5", "P8", "state"}, LINKS_AND_STOPS, 4),
        (claims_what_others_have_not_applied, {"state", "P2/P5", "P1"}, LINKS_AND_STOPS, 0),
        (delivers_calls_by_the_caller_s_table, {"P1", "P6"}, LINKS_AND_STOPS, 0),
        (forwards_twice, {"P4"}, BRIEF, 0),
        (loses_a_forward, {"P2/P5"}, LINKS, 0),
        (overtakes, {"P3"}, BRIEF, 0),
        (loses_a_local_event, {"P2/P5"}, BRIEF, 0),
        (leaves_calls_waiting_when_a_node_is_lost, {"P6"}, with_faults("restart_observer"), 4),
        (leaves_calls_waiting_when_a_callee_is_lost, {"P6"}, with_faults("client_unread"), 2),
        (ends_a_call_that_is_still_forwarded, {"transition"}, BRIEF, 0),
        (leaves_a_call_without_a_place, {"transition"}, BRIEF, 0),
        (answers_a_call_with_the_next_one_s_result, {"P6"}, CALM, 1),
        (gives_a_procedure_to_whoever_asks_last, {"P1"}, BRIEF, 0),
        (delivers_behind_unsubscribed, {"P2", "left over"}, BRIEF, 0),
        (keeps_a_dead_node_s_routes, {"left over"}, with_faults("restart_observer"), 0),
        (tells_nobody_of_a_dead_node_s_sessions, {"P8"}, with_faults("restart_observer"), 1),
        (forgets_who_left, {"P8"}, LINKS, 1),
        (tells_twice_who_left, {"P8"}, CALM, 3),
        (loses_testaments, {"P8"}, CALM, 0),  # any fault excuses a lost testament
    ],
)
def test_a_broken_node_is_noticed(
    broken: Callable[[Patch], None], rules: set[str], setting: Setting, first: int, monkeypatch: Patch
) -> None:
    broken(monkeypatch)
    found = first_found(setting, first, SEEDS)
    assert found is not None, f"no seed of {SEEDS} noticed"
    seen = {violation.rule for violation in found.world.violations}
    assert rules & seen and "log" not in seen, str(found)
