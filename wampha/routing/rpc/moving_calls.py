"""Divide the calls of a session in a planned move between its old and its new node (protocol rules 404, 406)."""

from __future__ import annotations

from collections.abc import Iterable

from wampha.errors import Canceled
from wampha.routing.rpc.call_states import PIN, Forwarded, InRouter, PendingCall, Queued, Running, Waiting
from wampha.routing.rpc.calls import SKIP, Calls
from wampha.routing.rpc.registrations import LocalRegistrations
from wampha.routing.sessions.session import Session


def has_runs(callee: Session, registrations: LocalRegistrations) -> bool:
    """Return True if the session runs a pinned call, or has named a run. Both may outlast its old connection."""
    calls: Iterable[Running] = callee.invocations.values()
    has_named_runs = bool(registrations.named_runs.by_callee.get(callee))
    return has_named_runs or any(PIN in running.details for running in calls)


def count_bound_calls(caller: Session) -> int:
    """Count the calls that need the session on this node: those of router procedures, and unfinished uploads."""
    return sum(1 for pending in _calls_of(caller) if pending.more or isinstance(pending.state, InRouter))


def forwarded_numbers(caller: Session) -> set[int]:
    """Return the numbers of the session's calls on the links. A rerouted call gets a new one."""
    return {pending.state.number for pending in _calls_of(caller) if isinstance(pending.state, Forwarded)}


def running_here(caller: Session) -> list[Running]:
    return [pending.state for pending in _calls_of(caller) if isinstance(pending.state, Running)]


def give_back_waiting(caller: Session, calls: Calls) -> list[int]:
    """End the session's calls that only wait on this node, without ERROR. Return their request ids, oldest first."""
    requests = []
    for pending in reversed(_calls_of(caller)):  # so that the end of one delivers no later one
        is_waiting = isinstance(pending.state, Waiting | Queued) and pending.has_one_part()
        if is_waiting and not pending.ensure_history().invoked:
            calls.abandon(pending, SKIP, Canceled.uri)
            calls.end_canceled(pending)
            requests.append(pending.call.request)
    return requests[::-1]


def taken_slots(callee: Session, registrations: LocalRegistrations, last_sent: int) -> dict[int, list[int]]:
    """Return the INVOCATIONs up to `last_sent` that take a concurrency slot, by registration id."""
    sent = [request for request in callee.slots if request <= last_sent]
    return {
        local.id: [request for request in sent if callee.slots[request] is local.slots]
        for local in registrations.of(callee)
        if local.slots is not None
    }


def _calls_of(caller: Session) -> list[PendingCall]:
    return list(caller.calls.values())
