"""Wrong variants that leave a cluster stuck for good. The liveness simulation must notice each."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, NamedTuple

import pytest

from tests.simulation.liveness.run import Setting
from wampha.ledger.lease import LeaseBook
from wampha.links.detours import Detours
from wampha.links.dialer import Contacts
from wampha.links.handshake import Channel
from wampha.observe.status import cluster_status
from wampha.routing.rpc.choice.away_callees import AwayCallees
from wampha.routing.rpc.choice.callee_health import CalleeHealth
from wampha.routing.rpc.waiting import free_slots
from wampha.routing.rpc.waiting.free_slots import FreeSlots
from wampha.routing.rules.procedure_rules import ProcedureRules
from wampha.routing.storage.event_store_writer import EventStoreWriter

Patch = pytest.MonkeyPatch


class Mutant(NamedTuple):
    apply: Callable[[Patch], None]
    setting: Setting
    seed: int  # it has found the mutant
    rules: tuple[str, ...]  # one of them must be violated


def _stuck_data_dialer(patch: Patch) -> None:
    """Start a data dialer only when a control link opens. A peer's death stops it."""
    must_dial, outlived = Contacts._must_dial, set()

    def only_for_new_links(self: Contacts, name: str, channel: Channel) -> bool:
        control = self._current.get((name, Channel.CONTROL))
        if control is not None and name not in self._addresses:
            outlived.add(control)
        return must_dial(self, name, channel) and not (channel is Channel.DATA and control in outlived)

    patch.setattr(Contacts, "_must_dial", only_for_new_links)


def _claim_waits_only_for_holders(patch: Patch) -> None:
    grant = LeaseBook.grant

    def only_after_the_claim(self: LeaseBook, node: Any, applied: int, *args: Any, **kwargs: Any) -> float:
        return grant(self, node, applied, *args, **kwargs) if applied >= self.claim else 0.0

    patch.setattr(LeaseBook, "grant", only_after_the_claim)


def _no_detours(patch: Patch) -> None:
    patch.setattr(Detours, "ask", lambda *_: None)


def _silent_detours(patch: Patch) -> None:
    patch.setattr(Detours, "problems", lambda _: ())


def _workers_need_company(patch: Patch) -> None:
    """Merge the workers' statuses only if a second worker answers."""
    merge = cluster_status.merge_cluster_status

    def only_with_workers(status: Any) -> Any:
        return merge(status) if cluster_status.has_workers(node["name"] for node in status["nodes"]) else status

    patch.setattr(cluster_status, "merge_cluster_status", only_with_workers)


def _no_callee_is_avoided(patch: Patch) -> None:
    patch.setattr(AwayCallees, "set_unresponsive", lambda *_: None)


def _avoided_for_good(patch: Patch) -> None:
    mark = AwayCallees.set_unresponsive
    patch.setattr(AwayCallees, "set_unresponsive", lambda self, session, is_on: is_on and mark(self, session, True))


def _silent_about_callees(patch: Patch) -> None:
    patch.setattr(CalleeHealth, "_problems", lambda _: ())


def _queues_at_callees(patch: Patch) -> None:
    patch.setattr(ProcedureRules, "has_one_queue", lambda *_: False)


def _local_calls_first(patch: Patch) -> None:
    """Hide the other nodes' calls while a local call wants a slot, whichever rule orders the turns."""
    offer = FreeSlots._offer_one
    in_turns = free_slots._in_turns

    def prefer_local(self: FreeSlots, registration: int) -> bool:
        local = self.demands.get(registration, {}).get(self._ledger.incarnation)
        if local is None or not local.wants_offer():
            return offer(self, registration)
        with Patch.context() as hidden:
            hidden.setattr(free_slots, "_in_turns", lambda _: in_turns([local]))
            return offer(self, registration)

    patch.setattr(FreeSlots, "_offer_one", prefer_local)


def _no_batch_waits_for_turns(patch: Patch) -> None:
    patch.setattr(EventStoreWriter, "_would_add_delay", lambda _: False)


def _small(*lasting: str, observers: int = 0, doubled: int = 0, passing: str = "reset") -> Setting:
    return Setting(
        3,
        observers,
        doubled,
        timeout=0.5,
        seconds=0.0,
        recovery=12.0,
        watch=1.0,
        passing=(passing,),
        lasting=lasting,
        steady=0,
    )


_CALM, _FROZEN = replace(_small(), recovery=0.0), replace(_small("frozen_copy"), recovery=4.0)

MUTANTS = {
    "stuck-data-dialer": Mutant(_stuck_data_dialer, _small(observers=2, passing="slow_return"), 4, ("detour",)),
    "far-node-gets-no-lease": Mutant(_claim_waits_only_for_holders, _small("far"), 1, ("serving",)),
    "cut-link-strands-sessions": Mutant(_no_detours, _small("cut"), 1, ("move",)),
    "detour-is-not-shown": Mutant(_silent_detours, _small("data"), 0, ("status",)),
    "dead-worker-is-not-shown": Mutant(_workers_need_company, _small("down", doubled=1), 0, ("status",)),
    "frozen-copy-keeps-its-share": Mutant(_no_callee_is_avoided, _FROZEN, 0, ("frozen",)),
    "woken-copy-gets-no-calls": Mutant(_avoided_for_good, _FROZEN, 0, ("avoided",)),
    "frozen-copy-is-not-shown": Mutant(_silent_about_callees, _FROZEN, 0, ("status",)),
    "call-waits-beside-idle-copy": Mutant(_queues_at_callees, _CALM, 0, ("queue",)),
    "remote-callers-starve": Mutant(_local_calls_first, _CALM, 0, ("queue",)),
    "mixed-publishers-delay-all": Mutant(_no_batch_waits_for_turns, replace(_CALM, steady=80), 0, ("steady",)),
}
