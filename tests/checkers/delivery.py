"""Check the delivery of events: completeness (P2, P5), order (P3), no duplicates (P4), and no unrequested events."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import takewhile

from tests.checkers.excuses import Excuses, skipped_events
from tests.checkers.history import OK, REPEATABLE, Event, History, Invocation, Operation, Violation
from tests.checkers.rights import Rights

_ORDER_WAIT_S = 0.95  # `limits.order_wait_s` on a fast clock


@dataclass(frozen=True, slots=True)
class Interest:
    """A session's subscription. It lasts from SUBSCRIBED to UNSUBSCRIBE (`end`) or UNSUBSCRIBED (`closed`).

    A revoked subscription ends when the node's configuration forbids it, and is closed when the client is notified.
    """

    client: str
    session: int
    node: str
    match: str
    topic: str
    id: int
    begin: float
    end: float
    closed: float
    retained: bool = False  # the subscriber asked for retained events


def matches(match: str, pattern: str, topic: str) -> bool:
    """Return True if the topic matches the pattern (advanced profile, "Pattern-based Subscription")."""
    if match == "exact":
        return topic == pattern
    if match == "prefix":
        return topic.startswith(pattern)
    ours, theirs = pattern.split("."), topic.split(".")
    return len(ours) == len(theirs) and all(one in ("", two) for one, two in zip(ours, theirs, strict=True))


def interests(history: History) -> list[Interest]:
    """Return all subscriptions in the history, with their start and end times."""
    leaving: dict[tuple[int, str, str], list[Operation]] = defaultdict(list)
    for operation in history.of("unsubscribe"):
        leaving[operation.session, operation.match, operation.uri].append(operation)
    taken: dict[tuple[int, str, str], list[float]] = defaultdict(list)
    for each in history.revocations:
        taken[each.session, each.match, each.uri].append(each.time)
    rights = Rights(history)
    found = []
    for operation in history.of("subscribe"):
        if operation.outcome != OK or operation.returned is None:
            continue
        later = [
            each
            for each in leaving[operation.session, operation.match, operation.uri]
            if each.invoke >= operation.returned
        ]
        first = min(later, key=lambda each: each.invoke, default=None)
        told = [time for time in taken[operation.session, operation.match, operation.uri] if time >= operation.returned]
        lost_at = rights.lost_at(operation.node, "subscribe", operation.match, operation.uri, operation.invoke)
        found.append(
            Interest(
                client=operation.client,
                session=operation.session,
                node=operation.node,
                match=operation.match,
                topic=operation.uri,
                id=operation.id,
                begin=operation.returned,
                end=min(lost_at, math.inf if first is None else first.invoke),
                closed=min([math.inf if first is None or first.returned is None else first.returned, *told]),
                retained=operation.retained,
            )
        )
    return found


def check_order(history: History) -> Iterator[Violation]:
    """Check that events arrive in each publisher's order, and once per subscription (P3, P4).

    Retained events are exempt, because they arrive when a client subscribes. `kept.py` checks them.
    """
    last: dict[tuple[int, int], int] = {}
    seen: set[tuple[int, int, int, int]] = set()
    skipped = skipped_events(history)
    for event in (each for each in history.events if not each.retained):
        pair = event.publisher, event.session
        key = (*pair, event.number, event.subscription)
        if key in seen:
            yield Violation(event.time, "P4", f"{_describe(event)} came twice for subscription {event.subscription}")
        elif event.number < last.get(pair, 0):
            yield Violation(event.time, "P3", f"{_describe(event)} came after number {last[pair]}")
        seen.add(key)
        if (event.node, event.publisher, event.number) not in skipped:  # a recovered event may overtake others
            last[pair] = max(last.get(pair, 0), event.number)


def check_invocation_order(history: History) -> Iterator[Violation]:
    """Check that a callee gets each caller's calls in order (P3), except as protocol rules 124 and 125 allow."""
    last: dict[tuple[int, int], int] = {}
    for invocation in history.invocations:
        pair = invocation.caller, invocation.session
        if invocation.number < last.get(pair, 0) and not _may_be_late(invocation, history):
            sentence = f"{invocation.client}: call {invocation.number} of {pair[0]} came after {last[pair]}"
            yield Violation(invocation.time, "P3", sentence)
        last[pair] = max(last.get(pair, 0), invocation.number)


def _may_be_late(late: Invocation, history: History) -> bool:
    """Return True if a failover explains why the callee got later calls of the same caller first.

    Either the call was repeated, or it waited for a procedure that the callee registered only after those calls.
    """
    if late.procedure.startswith(REPEATABLE) and _has_lost_callee(late, history):
        return True
    follows_fault = any(fault.begin <= late.time for fault in history.faults)
    is_configured = late.procedure.startswith(REPEATABLE)  # its calls also wait for a restart (rule 129)
    if follows_fault and is_configured:
        return True
    if not (follows_fault or is_configured):
        return False
    call = next(
        (each for each in history.of("call") if (each.session, each.number) == (late.caller, late.number)), None
    )
    passing = [
        each
        for each in takewhile(lambda each: each is not late, history.invocations)  # later ones may have the same time
        if (each.caller, each.session) == (late.caller, late.session) and each.number > late.number
    ]
    registers = [each for each in history.of("register") if each.session == late.session and each.returned is not None]
    since = max(each.time for each in passing) - _ORDER_WAIT_S
    took_over = any(each.uri == late.procedure and since <= each.returned <= late.time for each in registers)
    if call is None or not took_over:
        return False
    # Calls of a procedure that this callee had already don't wait: nobody knew that it would take the other one too.
    # Nor do those of a procedure that did not fail over.
    had = {each.uri for each in registers if each.returned <= call.invoke or _was_given_up(each, history)}
    had.update(each.uri for each in registers if _is_first_callee(each, history))
    had.discard(late.procedure)
    return all(each.procedure in had or each.time - call.invoke >= _ORDER_WAIT_S for each in passing)


def _has_lost_callee(late: Invocation, history: History) -> bool:
    """Return True if the same call had reached another callee, whose session then ended."""
    ended = {each.session for each in history.endings if each.time <= late.time} - {late.session}
    attempts = (each for each in history.invocations if (each.caller, each.number) == (late.caller, late.number))
    return any(each.session in ended for each in attempts)


def _is_first_callee(register: Operation, history: History) -> bool:
    """Return True if no call can have waited for this REGISTER, because its procedure had no callee before."""
    others = (each for each in history.of("register") if each.uri == register.uri and each is not register)
    return not register.uri.startswith(REPEATABLE) and not any(each.invoke < register.returned for each in others)


def _was_given_up(register: Operation, history: History) -> bool:
    """Return True if the procedure's previous callee sent GOODBYE or UNREGISTER before this REGISTER was answered."""
    earlier = [
        each
        for each in history.of("register", "unregister", "leave")
        if each.invoke < register.returned and each.session != register.session
    ]
    callees = [each for each in earlier if (each.op, each.uri, each.outcome) == ("register", register.uri, OK)]
    last = max(callees, key=lambda each: each.returned, default=None)
    return last is not None and any(
        each.session == last.session and each.invoke >= last.returned and (each.op == "leave" or each.id == last.id)
        for each in earlier
        if each.op != "register"
    )


def check_uninvited(history: History) -> Iterator[Violation]:
    """Check that every event matches a subscription that was active when the event arrived."""
    by_id: dict[tuple[int, int], list[Interest]] = defaultdict(list)
    for interest in interests(history):
        by_id[interest.session, interest.id].append(interest)
    for event in history.events:
        open_ = [each for each in by_id[event.session, event.subscription] if each.begin <= event.time <= each.closed]
        if not any(matches(each.match, each.topic, event.topic) for each in open_):
            yield Violation(event.time, "P2", f"{_describe(event)} came without a subscription to it")


def check_received(history: History, excuses: Excuses) -> Iterator[Violation]:
    """Check that subscribers get every later publication, unless a fault or announced gap explains it (P2, P5)."""
    got = {(event.publisher, event.number, event.session, event.subscription) for event in history.events}
    for publish, handled, interest in due(history, excuses):
        key = (publish.session, publish.number, interest.session, interest.id)
        if key not in got and not _excused(publish, handled, interest, excuses):
            yield Violation(publish.invoke, "P2/P5", _lost(publish, interest))


def power(history: History, excuses: Excuses) -> float:
    """Return the fraction of due deliveries whose loss the checker would detect. This measures its strength."""
    verdicts = [_excused(*each, excuses) for each in due(history, excuses)]
    return verdicts.count(False) / max(1, len(verdicts))


def due(history: History, excuses: Excuses) -> Iterator[tuple[Operation, float, Interest]]:
    """Yield (publication, time handled, subscription) for each subscription that should get a publication."""
    by_topic: dict[str, list[Interest]] = {}
    everything = interests(history)
    last_delivered = _last_delivered(history)
    for publish, handled in _handled(history):
        if _may_be_refused(publish, handled, excuses.rights, last_delivered):
            continue
        if publish.uri not in by_topic:
            by_topic[publish.uri] = [each for each in everything if matches(each.match, each.topic, publish.uri)]
        for interest in by_topic[publish.uri]:
            excluded = publish.excludes_me and interest.session == publish.session
            end = min(interest.end, excuses.over(interest.session))
            if interest.begin <= publish.invoke and end > handled and not excluded:
                yield publish, handled, interest


def _last_delivered(history: History) -> Mapping[tuple[int, str], int]:
    """Return the highest number that any subscriber got, by publisher and topic."""
    last: dict[tuple[int, str], int] = {}
    for event in history.events:
        key = (event.publisher, event.topic)
        last[key] = max(event.number, last.get(key, event.number))
    return last


def _may_be_refused(
    publish: Operation, handled: float, rights: Rights, last_delivered: Mapping[tuple[int, str], int]
) -> bool:
    """Return True if a reload may have forbidden the publication before it was handled.

    A session whose role is removed has no permissions until it ends (protocol rule 212). Only a publisher that asks
    for an acknowledgement learns of the refusal. The role never returns, so a delivery of this or a later publication
    shows that there was none. Only the same topic counts, because a stored event may start before its turn (rule 82).
    """
    if rights.doubtful(publish, handled):
        return True
    was_permitted = publish.acknowledge or publish.number <= last_delivered.get((publish.session, publish.uri), -1)
    if was_permitted:
        return False
    return rights.expelled(publish.session, publish.node, publish.invoke, handled) is not None


def _handled(history: History) -> Iterator[tuple[Operation, float]]:
    """Yield each publication that a router certainly handled, with the time by which it had done so.

    A reply to a later request of the same session proves that the publication was handled.
    """
    answered: dict[int, list[tuple[int, float]]] = defaultdict(list)  # session -> (place, returned)
    places: dict[int, int] = {}  # publication -> position among all operations, because many share a time
    for place, operation in enumerate(history.operations):
        if operation.op == "publish":
            places[id(operation)] = place
        if operation.returned is not None and (operation.op != "publish" or operation.acknowledge):
            answered[operation.session].append((place, operation.returned))
    keepers = {operation.session for operation in history.of("publish") if operation.retained}
    for operation in history.of("publish"):
        if operation.acknowledge and operation.outcome != OK:
            continue
        if operation.session in keepers:  # other requests can overtake a publication that waits to be retained
            if operation.acknowledge and operation.returned is not None:
                yield operation, operation.returned
            continue
        proofs = [back for place, back in answered[operation.session] if place >= places[id(operation)]]
        if proofs:
            yield operation, min(proofs)


def _excused(publish: Operation, handled: float, interest: Interest, excuses: Excuses) -> bool:
    end = min(interest.end, excuses.over(interest.session))
    concerned = (publish.node, interest.node, interest.client)
    limit = excuses.settled(publish.invoke, excuses.touching(*concerned), handled - publish.invoke + 1.0)
    if end <= limit or (interest.node, publish.session, publish.number) in excuses.skipped:
        return True
    if publish.node == interest.node:
        return False
    gap = excuses.gap(publish.node, interest.node, publish.invoke, handled)
    return gap or excuses.node_died(publish.node, publish.invoke, limit)


def _describe(event: Event) -> str:
    return f"{event.client} at {event.node}: event {event.number} of {event.publisher} on {event.topic}"


def _lost(publish: Operation, interest: Interest) -> str:
    return (
        f"{interest.client} at {interest.node}, subscribed to {interest.match} {interest.topic} since "
        f"{interest.begin:.4f}, never got number {publish.number} of {publish.session} on {publish.uri}, sent "
        f"by {publish.client} at {publish.node}"
    )
