"""Check permissions during a rolling configuration change: forbidden actions fail, and all others still work.

From the change of a node's file until the node confirms the reload, either configuration may apply.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator

from tests.checkers.history import ERROR, NO_SUCH_ROLE, OK, History, Operation, Reload, Violation

NOT_AUTHORIZED = "wamp.error.not_authorized"


class Rights:
    """The reloads of a history, by node."""

    def __init__(self, history: History) -> None:
        self._by_node: dict[str, list[Reload]] = defaultdict(list)
        for each in sorted(history.reloads, key=lambda reload: reload.begin):
            self._by_node[each.node].append(each)
        self._roles = {each.session: each.role for each in history.of("join")}

    def forbidden(self, node: str, action: str, uri: str, begin: float, end: float) -> bool:
        """Return True if the action was certainly forbidden on this node for the whole period."""
        reload = self._held(node, begin, end)
        return reload is not None and denies(reload, action, "exact", uri)

    def doubtful(self, operation: Operation, end: float) -> bool:
        """Return True if the operation may have been forbidden at some time between its start and `end`."""
        node, action, match, uri, begin = operation.node, operation.op, operation.match, operation.uri, operation.invoke
        return any(denies(each, action, match, uri) for each in self._may_hold(node, begin, end))

    def lost_at(self, node: str, action: str, match: str, uri: str, since: float) -> float:
        """Return the earliest time after `since` at which the node may have revoked this permission."""
        may_hold = self._may_hold(node, since, math.inf)
        return min((each.begin for each in may_hold if denies(each, action, match, uri)), default=math.inf)

    def expelled(self, session: int, node: str, begin: float, end: float) -> Reload | None:
        """Return the first reload in the period that may have removed the session's role, or None."""
        role = self._roles.get(session, "")
        return next((each for each in self._may_hold(node, begin, end) if role in each.roles), None)

    def without_role(self, node: str, role: str, begin: float, end: float) -> bool:
        """Return True if the role certainly did not exist on this node for the whole period."""
        reload = self._held(node, begin, end)
        return reload is not None and role in reload.roles

    def _held(self, node: str, begin: float, end: float) -> Reload | None:
        """Return the reload that was certainly in force for the whole period, or None."""
        reloads = self._by_node[node]
        ends = [each.begin for each in reloads[1:]] + [math.inf] * bool(reloads)
        return next((each for each, over in zip(reloads, ends, strict=True) if each.end < begin and end < over), None)

    def _may_hold(self, node: str, begin: float, end: float) -> list[Reload]:
        """Return the reloads that may have been in force in the period. Each lasts until a later one is confirmed."""
        found, over = [], math.inf
        for each in reversed(self._by_node[node]):
            if each.begin <= end and over >= begin:
                found.append(each)
            over = min(over, each.end)
        return found[::-1]


def denies(reload: Reload, action: str, match: str, uri: str) -> bool:
    """Return True if the reload forbids the action for at least some URIs of the pattern."""
    return any(denied == action and _overlap(match, uri, prefix) for denied, prefix in reload.denied)


def _overlap(match: str, pattern: str, prefix: str) -> bool:
    if match == "exact":
        return pattern.startswith(prefix)
    if match == "prefix":
        return pattern.startswith(prefix) or prefix.startswith(pattern)
    ours, theirs = pattern.split("."), prefix.split(".")
    whole, last = theirs[:-1], theirs[-1]
    if len(ours) < len(theirs) or any(one not in ("", two) for one, two in zip(ours, whole, strict=False)):
        return False
    return ours[len(whole)] == "" or ours[len(whole)].startswith(last)


def check_rights(history: History) -> Iterator[Violation]:
    """Check that a confirmed reload applies to open and new sessions, and revokes nothing else."""
    if not history.reloads:
        return
    rights = Rights(history)
    sent = {(each.session, each.number): each for each in history.of("publish")}
    calls = {(each.session, each.number): each for each in history.of("call")}
    for event in history.events:
        publish = sent[event.publisher, event.number]
        if rights.forbidden(event.node, "subscribe", event.topic, publish.invoke, event.time):
            yield Violation(event.time, "rights", f"{event.client} at {event.node} got an event on {event.topic}")
        if rights.forbidden(publish.node, "publish", event.topic, publish.invoke, event.time):
            yield Violation(event.time, "rights", f"{publish.client} at {publish.node} published on {event.topic}")
    for invocation in history.invocations:
        call = calls[invocation.caller, invocation.number]
        if rights.forbidden(invocation.node, "register", call.uri, call.invoke, invocation.time):
            yield Violation(
                invocation.time, "rights", f"{invocation.client} at {invocation.node} was called: {call.uri}"
            )
        if rights.forbidden(call.node, "call", call.uri, call.invoke, invocation.time):
            yield Violation(invocation.time, "rights", f"{call.client} at {call.node} has called {call.uri}")
    for operation in history.operations:
        yield from _wrong(operation, rights)
    yield from _lost(history, rights)


def _wrong(operation: Operation, rights: Rights) -> Iterator[Violation]:
    """Report a forbidden operation that succeeded, or an allowed one that was refused."""
    if operation.returned is None:
        return
    who, node, op = f"{operation.client} at {operation.node}", operation.node, operation.op
    begin, end = operation.invoke, operation.returned
    if operation.outcome == OK and (op != "publish" or operation.acknowledge):
        if rights.forbidden(node, op, operation.uri, begin, end):
            yield Violation(end, "rights", f"{op} {operation.uri} of {who} was allowed")
        if op == "join" and rights.without_role(node, operation.role, begin, end):
            yield Violation(end, "rights", f"{who} joined as {operation.role}, which is not there")
    refused = operation.outcome == ERROR and operation.error == NOT_AUTHORIZED
    if refused and not rights.doubtful(operation, end) and rights.expelled(operation.session, node, begin, end) is None:
        yield Violation(end, "rights", f"{op} {operation.uri} of {who} was refused")


def _lost(history: History, rights: Rights) -> Iterator[Violation]:
    joined = {each.session: each.invoke for each in history.of("join")}
    for revocation in history.revocations:
        begin = joined[revocation.session]
        node = revocation.node
        lost_at = rights.lost_at(node, revocation.op, revocation.match, revocation.uri, begin)
        if lost_at > revocation.time and rights.expelled(revocation.session, node, begin, revocation.time) is None:
            sentence = (
                f"{revocation.client} at {revocation.node} has lost {revocation.op} {revocation.uri}, which it may"
            )
            yield Violation(revocation.time, "rights", sentence)
    for ending in history.endings:
        begin = joined.get(ending.session, ending.time)
        if ending.reason == NO_SUCH_ROLE and rights.expelled(ending.session, ending.node, begin, ending.time) is None:
            yield Violation(
                ending.time, "rights", f"{ending.client} at {ending.node} has lost its role, which is there"
            )
