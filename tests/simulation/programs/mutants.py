"""Routers that lack one kind of wait. The programs must notice each of them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from tests.simulation.programs.program import CHANGES
from wampha.routing.clients.session_manager import SessionManager
from wampha.routing.meta.wiring import MetaApis
from wampha.routing.order import kinds
from wampha.routing.order.early_events import EarlyEventWaits
from wampha.routing.order.gates import MetaEventGates
from wampha.routing.order.link_order import LinkOrder
from wampha.routing.order.pipeline import Step
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc import registrations
from wampha.routing.sessions.announcements import MetaEventWaits
from wampha.routing.sessions.message_steps import MessageStep
from wampha.routing.sessions.pending_requests import PendingRequests

Mutant = Callable[[pytest.MonkeyPatch], None]

_NAMED = {name.lower(): kind for name, kind in vars(kinds).items() if name.isupper() and isinstance(kind, str)}
del _NAMED["sync"]  # these routers have no disks; see test_nodes_pending_answers.py
# The name in a mutant's name -> its kinds of steps. A new kind in the router gets its mutants from here.
_GROUPS = {**{name: {kind} for name, kind in _NAMED.items()}, "change": set(CHANGES)}
_ALL = frozenset().union(*_GROUPS.values())
_NEVER_UNFINISHED = ("traffic", "event", "answer", "end")  # these take effect in their turn
_NEVER_WAITING = ("joined", "added")  # these are meta events, not messages


def _let_pass(later: set[str], earlier: set[str], patch: pytest.MonkeyPatch) -> None:
    for kind in later:
        patch.setitem(kinds.PASSES, kind, kinds.PASSES[kind] | earlier)


def _replace(owner: object, name: str, replacement: Any) -> Mutant:
    return lambda patch: patch.setattr(owner, name, replacement)


def _start_past_all(kind: str, patch: pytest.MonkeyPatch) -> None:
    patch.setitem(kinds.STARTS_PAST, kind, _ALL)


MUTANTS: dict[str, Mutant] = {
    **{
        f"{name}-holds-nothing": partial(_let_pass, _ALL, group)
        for name, group in _GROUPS.items()
        if name not in _NEVER_UNFINISHED
    },
    **{
        f"{name}-waits-for-nothing": partial(_let_pass, group, _ALL)
        for name, group in _GROUPS.items()
        if name not in _NEVER_WAITING
    },
    **{
        f"{name}-always-starts-early": partial(_start_past_all, kind)
        for name, kind in _NAMED.items()
        if kind in kinds.STARTS_PAST
    },
    "early-start-takes-effect-at-once": _replace(Step, "postpones", lambda *_: False),
    "early-start-ignores-waiting-calls": _replace(MessageStep, "_could_take_a_call", lambda _: False),
    "early-start-ignores-meta-subscribers": _replace(Realm, "has_meta_subscribers", False),
    "stored-event-overtakes-calls": _replace(LinkOrder, "confirm_reachable", lambda _, done: done()),
    "stored-event-has-no-marker": _replace(LinkOrder, "applied", lambda *_: None),
    "stored-event-ignores-its-turn": _replace(EarlyEventWaits, "holds", lambda *_: False),
    "goodbye-is-answered-at-once": _replace(SessionManager, "delay_goodbye", lambda *_: False),
    "lost-connection-ends-at-once": _replace(SessionManager, "delay_end", lambda *_: False),
    "unregister-ignores-other-nodes": _replace(PendingRequests, "await_removal", lambda *_: None),
    "meta-call-ignores-other-nodes": _replace(MetaEventWaits, "hold_for_all_nodes", lambda *_: None),
    "forced-register-ignores-calls": _replace(registrations, "_is_calling", lambda *_: False),
    "kill-has-no-gate": _replace(MetaApis, "_announces_kill", lambda *_: False),
    "meta-events-are-not-confirmed": _replace(MetaApis, "subscriber_nodes", lambda *_: ()),
    "meta-events-have-no-gate": _replace(MetaEventGates, "guard", lambda *_: None),
    "gate-ignores-postponed-answers": _replace(MetaEventGates, "_on_safe", lambda _, callback: callback()),
}
