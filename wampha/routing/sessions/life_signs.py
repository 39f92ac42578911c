"""Show a client that its node lives, while the node does not read its heartbeats."""

from __future__ import annotations

from typing import Final

from wampha.messages.model import NO_OPTIONS, Interrupt
from wampha.routing import replies
from wampha.routing.sessions.session import Session

_NO_INVOCATION: Final = Interrupt(2**53 - 1, NO_OPTIONS)  # a valid id that no session reaches, so it has no effect
_NO_NEWS: Final = replies.notice(NO_OPTIONS)


def show_life_while_throttled(session: Session) -> None:
    """Write only to a client that may have a heartbeat. A write to a closed socket would discard its backlog."""
    if session.features.caller_moves and not session.client.has_left():
        show_life(session)


def show_life(session: Session) -> None:
    """Send a ping. A library that overlooks pings gets a message without effect instead."""
    features = session.features
    has_javascript_layer = features.caller_forgets and features.caller_moves
    if features.overlooks_pings:
        session.client.send(_NO_INVOCATION)
    elif has_javascript_layer and not session.resumable:  # during a move, a notice would mean that it has stayed
        session.client.send(_NO_NEWS)
    else:
        session.client.ping()
