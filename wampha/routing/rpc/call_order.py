"""Keep a caller's calls to one callee in order, although some of them are rerouted (protocol promise P3).

A call can be overtaken only if it waits or comes back. The latter may happen if it goes to another node, or to a callee
that may decline it. `Session.last_calls` stays None until the caller makes such a call.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterable
from typing import Final

from wampha.routing.rpc.call_states import PendingCall
from wampha.routing.sessions.session import LastCall, LastCalls, Session
from wampha.state.tables import Callee, Registration

_ANY_CALLEE: Final = 0  # not a valid session id; its entry in `Session.last_calls` applies to all callees
_SENT_LISTS_MAX: Final = 10_000  # of a caller that is never idle; those of former callees go first
_NEVER: Final = (0, None)  # sorts before every call


def track_order(caller: Session) -> None:
    """Record the caller's attempts from now on, because one of its calls begins to wait."""
    if caller.last_calls is None:
        caller.last_calls = {}


def record_attempt(pending: PendingCall, callee: Callee, row: Registration, newest: int) -> LastCall | None:
    """Record that the call goes to `callee`. Return the entry of `Session.last_calls` that `forget_attempt` restores.

    `newest` is the order of this node's newest call.
    """
    if callee.concurrency:
        _record_sent(pending, callee, row)
    last_calls = pending.caller.last_calls
    replaced = None
    if last_calls is None:
        last_calls = pending.caller.last_calls = {}
    elif not pending.is_new and _overtaken(pending, callee, last_calls):
        return pending.order, callee.owner  # the later call stays the last one, so there is nothing to undo
    elif len(last_calls) > pending.caller.bounds.calls:
        last_calls.clear()
        last_calls[_ANY_CALLEE] = (newest - 1, None)
    else:
        replaced = last_calls.get(callee.session)
    last_calls[callee.session] = (pending.order, callee.owner)
    return replaced


def _record_sent(pending: PendingCall, callee: Callee, row: Registration) -> None:
    """Add a call to `Session.sent_calls`. A list keeps as many calls as can still come back, and one earlier call."""
    lists = pending.caller.sent_calls = pending.caller.sent_calls or {}
    sent = lists[callee.session, row.procedure] = lists.pop((callee.session, row.procedure), [0])
    insort(sent, pending.order)
    del sent[: -len(pending.caller.calls) - 1]
    pending.ensure_history().note_sent_in(sent)
    if len(lists) > _SENT_LISTS_MAX:
        del lists[next(iter(lists))]


def forget_attempt(pending: PendingCall, callee: Callee) -> None:
    """Undo `record_attempt` for a call that `callee` never got, so that it blocks no earlier call.

    If later calls to that callee are still undecided, leave a note under (callee, call), in case they return too.
    """
    if pending.history is not None and (sent := pending.history.sent_in):
        pending.history.note_sent_in(None)
        if callee.concurrency and pending.order > sent[0]:
            del sent[bisect_left(sent, pending.order)]
    last_calls = pending.caller.last_calls
    before = pending.preceded_by or _NEVER
    if last_calls is None or not before[0] < pending.order <= (latest := last_calls.get(callee.session, _NEVER)[0]):
        return
    while (callee.session, before[0]) in last_calls:
        before = last_calls.pop((callee.session, before[0]))
    last_calls[callee.session if latest == pending.order else (callee.session, pending.order)] = before


def is_overtaken(pending: PendingCall, row: Registration, callees: Iterable[Callee]) -> bool:
    """Return True if any of `callees` must not get the call, because it may have later calls of the same caller.

    Calls of a callee's other registrations may pass a call that is queued for a slot. A call that is repeated or has
    waited for a failover may follow later calls (protocol rules 124, 125).
    """
    caller = pending.caller
    history = pending.ensure_history()
    if pending.is_new:
        return False
    for callee in callees:
        is_late = caller.sent_calls.get((callee.session, row.procedure), (0,))[-1] > pending.order
        was_queued = history.queued_at is not None or history.has_moved(callee)
        if not (was_queued and callee.concurrency):
            is_late = _overtaken(pending, callee, caller.last_calls or {})
        if is_late and not history.may_follow_later_calls(callee):
            return True
    return False


def _overtaken(pending: PendingCall, callee: Callee, last_calls: LastCalls) -> bool:
    """Return True if a later call of the same caller has gone to `callee`, or may have."""
    latest, home = last_calls.get(callee.session, _NEVER)
    before = pending.target
    moved = before is not None and (before.session, before.owner) == (callee.session, home) and home != callee.owner
    if moved and not pending.ensure_history().invoked:
        latest = 0  # later calls that went to the callee's previous node will be rerouted too
    return max(latest, last_calls.get(_ANY_CALLEE, _NEVER)[0]) > pending.order
