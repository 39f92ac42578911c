"""Seeded runs with permission changes, tenants, drained nodes and rate limits (`nodes/operators.py`).

Further tests break the product in one place, and check that a run detects the bug.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

import pytest

from tests.checkers import history as h
from tests.simulation.marks import RECORDED
from tests.simulation.nodes.faults import EVERYTHING
from tests.simulation.nodes.run import Setting, first_found, run
from tests.simulation.nodes.world import World
from tests.support.seed_search import search
from wampha.errors import TooFast, WampError
from wampha.node.lifecycle import Lifecycle
from wampha.routing.access.policy_reload import CLOSE_REALM, PolicyReload, _ended
from wampha.routing.clients.client_handler import ClientHandler
from wampha.routing.clients.drain import SessionDrain
from wampha.routing.queries.config_check import ConfigurationCheck
from wampha.routing.realms.realm import Realm
from wampha.routing.realms.realms import Realms
from wampha.routing.rules.rate_limit import RateLimiter

pytestmark = pytest.mark.slow

Patch = pytest.MonkeyPatch
CALM = Setting(operated=True, faults=1e-9, seconds=10.0)
DRAINS = Setting(operated=True, kinds=("restart_clean",), faults=0.4, seconds=15.0)


def reached(world: World) -> dict[str, int]:
    """Count how often each situation under test occurred."""
    history = world.history
    hasty = {each.session for each in history.of("join") if each.role}
    return {
        "taken": len(history.revocations),
        "refused": sum(each.error == "wamp.error.not_authorized" for each in history.operations),
        "heard by tenants": sum("/" in event.topic for event in history.events),
        "hasty": sum(event.publisher in hasty for event in history.events),
    }


def test_without_faults_rights_change_and_nobody_else_notices() -> None:
    world = run(2, CALM)
    assert min(reached(world).values()) > 0, reached(world)
    assert not any(ending.cause in (h.GOODBYE, h.LOST) for ending in world.history.endings if not _explained(ending))


def _explained(ending: h.Ending) -> bool:
    return ending.reason in (h.KILLED, h.NO_SUCH_ROLE)


@pytest.mark.parametrize("seed", [0, 2])  # by chance no node is drained in 1
def test_nodes_that_are_drained_tell_their_clients_and_cost_nobody_else_anything(seed: int) -> None:
    world = run(seed, DRAINS)
    assert any(ending.reason == h.SENT_AWAY for ending in world.history.endings)


@pytest.mark.parametrize("seed", [5, 8])
def test_with_all_faults(seed: int) -> None:
    run(seed, Setting(operated=True, kinds=EVERYTHING))


# ---- the checkers notice, and soon

BRIEF = replace(CALM, seconds=2.0)
DRAINED = replace(DRAINS, seconds=4.0)


def takes_nothing_away(patch: Patch) -> None:
    patch.setattr(PolicyReload, "_check", lambda self, entitlement, permissions: None)


def judges_by_what_was(patch: Patch) -> None:
    """Let open sessions keep the permissions that they had when they joined."""
    patch.setattr(PolicyReload, "_update_permissions", lambda self, realm, session: None)
    patch.setattr(PolicyReload, "_check", lambda self, entitlement, permissions: None)


def ends_all_sessions(patch: Patch) -> None:
    original = PolicyReload.revise

    def revise(self: Any, changed: Any) -> None:
        original(self, changed)
        self._session_killer.expel([(session, _ended(CLOSE_REALM, "")) for session in list(self._sessions.values())])

    patch.setattr(PolicyReload, "revise", revise)


def lets_all_pass_at_once(patch: Patch) -> None:
    patch.setattr(RateLimiter, "take", lambda self: None)


def loses_what_comes_too_fast(patch: Patch) -> None:
    original = Realm.receive

    def receive(self: Any, session: Any, message: Any) -> None:
        try:
            original(self, session, message)
        except TooFast:
            return

    patch.setattr(Realm, "receive", receive)


def lets_others_overtake_what_comes_too_fast(patch: Patch) -> None:
    original = Realm.receive

    def receive(self: Any, session: Any, message: Any) -> None:
        try:
            original(self, session, message)
        except TooFast:
            self._clock.call_later(0.4 if message.request % 2 else 0.8, later, self, session, message)

    def later(self: Any, session: Any, message: Any) -> None:
        with suppress(WampError):
            self._handlers[type(message)](session, message)

    patch.setattr(Realm, "receive", receive)


def keeps_empty_realms(patch: Patch) -> None:
    patch.setattr(Realms, "emptied", lambda self, realm: None)
    patch.setattr(Realms, "ticked", lambda self: None)


def keeps_its_first_fingerprint(patch: Patch) -> None:
    original = ConfigurationCheck.set_fingerprint
    patch.setattr(ConfigurationCheck, "set_fingerprint", lambda self, *new: None if self._own else original(self, *new))


def drops_clients_without_a_word(patch: Patch) -> None:
    patch.setattr(ClientHandler, "send_away", lambda self, ending: self.client.finish())
    patch.setattr(SessionDrain, "_dismiss", lambda self, connection, session: session.client.finish())


def is_ready_while_it_stops(patch: Patch) -> None:
    patch.setattr(Lifecycle, "ready", property(lambda self: True))


@pytest.mark.release
@RECORDED
@pytest.mark.parametrize(
    ("broken", "rule", "setting", "first"),
    [
        (takes_nothing_away, "rights", BRIEF, 2),
        (judges_by_what_was, "rights", BRIEF, 2),
        (ends_all_sessions, "P7", BRIEF, 3),
        (lets_all_pass_at_once, "P10", BRIEF, 2),
        (loses_what_comes_too_fast, "P2/P5", BRIEF, 3),
        (lets_others_overtake_what_comes_too_fast, "P3", BRIEF, 2),
        (keeps_empty_realms, "left over", BRIEF, 3),
        (keeps_its_first_fingerprint, "P9", BRIEF, 2),
        (drops_clients_without_a_word, "P7", DRAINED, 2),
        (is_ready_while_it_stops, "P7", DRAINED, 1),
    ],
)
def test_a_broken_node_is_noticed(
    broken: Callable[[Patch], None], rule: str, setting: Setting, first: int, monkeypatch: Patch
) -> None:
    broken(monkeypatch)
    # A fault can break several rules, and the seed decides which of them a run notices. `first` noticed it before.
    runs = (first_found(setting, seed, range(0)) for seed in search(first, range(1, 13)))
    assert any(found and rule in {violation.rule for violation in found.world.violations} for found in runs)
