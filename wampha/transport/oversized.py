"""Fail only the request of a callee's oversized message.

A closed connection would fail the callee's other calls too, and the router would repeat this one at the next callee.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final

from wampha.errors import PayloadSizeExceeded
from wampha.limits import KIB, MIB
from wampha.messages.model import Error, InvalidPayload, Publish, Yield
from wampha.routing.sessions.session import Session
from wampha.transport.output.frames import Serializer

HEAD_BYTES: Final = 64 * KIB  # the node looks for the request in this much of the message
SKIPPED_BYTES_MAX: Final = 64 * MIB  # a longer message closes the connection
SKIPPING_MAX_S: Final = 60.0  # so does one that takes longer


@dataclass(slots=True)
class SkippedMessage:
    """An oversized WebSocket message that is arriving. Only its head stays in memory."""

    deadline: float
    head: bytearray = field(default_factory=bytearray)
    is_refused: bool = False  # the router has got the refusal of its request

    def add(self, data: bytes) -> None:
        self.head += data[: HEAD_BYTES - len(self.head)]


def refusal_of(
    head: bytes, serializer: Serializer, session: Session, *, size: str, bytes_max: int, closes: bool
) -> InvalidPayload | None:
    """Return the refusal of the oversized message that begins with `head`, or None if it only closes the connection.

    `size` is the message's size in bytes, or a phrase such as "at least 5". If the connection `closes` anyway, only an
    answer needs a refusal, so that nothing repeats its call.
    """
    message = serializer.parse_head(head)
    if message is None:
        return None
    is_answer = isinstance(message, Yield | Error)
    if closes and not is_answer:
        return None
    is_unacknowledged = isinstance(message, Publish) and not message.options.get("acknowledge")
    # The released client libraries expect the close after any other oversized request.
    if not (is_answer or is_unacknowledged or session.has_served_others):
        return None
    subject = "The callee's answer" if is_answer else f"The {type(message).__name__.upper()}"
    text = f"{subject} has {size} bytes, and the limit is {bytes_max}. Send less, or raise `limits.message_bytes_max`."
    return InvalidPayload(message, PayloadSizeExceeded(text))
