"""Removes the queued events and calls that a session may no longer receive.

The router checks permissions before it queues a message. The message may then wait for a session to be resumed, for a
slow client, or for a long-poll request. This module decides what to remove, and `Client.recall` removes it.
"""

from __future__ import annotations

from wampha.messages.headers import Header
from wampha.routing.rpc.call_states import Running
from wampha.routing.rpc.callee_parts import CalleeParts
from wampha.routing.rules.feeds import is_feed
from wampha.routing.sessions.entitlement import may_serve
from wampha.routing.sessions.session import Session


def recall(session: Session, callees: CalleeParts, *, unregistered: bool) -> int:
    """Remove the queued EVENTs and INVOCATIONs that the session may no longer receive.

    Return the number of messages examined. A removed call goes to another callee, or its caller gets an error.

    With `unregistered`, also remove the calls of registrations that the session no longer has. Otherwise a callee that
    sent UNREGISTER may finish them.
    """
    examined = 0
    recalled: set[tuple[int, int]] = set()  # (request, registration)

    def forbidden_call(registration: int, procedure: str | None) -> bool:
        registered = session.registrations.get(registration)
        return unregistered if registered is None else not may_serve(session, procedure or registered)

    def unwanted(header: Header) -> bool:
        nonlocal examined
        examined += 1
        if not header.request:
            subscribed = session.subscriptions.get(header.id)
            if subscribed is None:
                return True
            return not session.permissions.may_receive(header.uri or subscribed) and not is_feed(subscribed)
        if forbidden_call(header.id, header.uri):
            recalled.add((header.request, header.id))
            return True
        return False

    session.client.recall(unwanted)
    calls: dict[int, Running] = dict(session.invocations)
    for request, running in calls.items():
        if request not in session.invocations:
            continue
        details = running.details
        if "progress" in details and forbidden_call(running.registration, details.get("procedure")):
            callees.answers.cancel_progressive(session, running)
        elif (request, running.registration) in recalled:
            callees.returns.reroute_unsent(session, (request,))
    return examined
