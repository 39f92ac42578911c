"""A program: WAMP messages of several sessions, in one total order.

A *turn* is a series of steps that one session sends without waiting for answers. The next turn starts on a *cue*: a
message that the last step of the turn causes. So each step is behind all earlier ones, either on its connection or by
cause and effect, and a single router has only one correct outcome.
"""

from __future__ import annotations

import enum
import json
from dataclasses import dataclass
from typing import Any, NamedTuple

HELLO, WELCOME, ABORT, GOODBYE, ERROR = 1, 2, 3, 6, 8
PUBLISH, PUBLISHED, SUBSCRIBE, SUBSCRIBED, UNSUBSCRIBE, UNSUBSCRIBED, EVENT = 16, 17, 32, 33, 34, 35, 36
CALL, CANCEL, RESULT, REGISTER, REGISTERED, UNREGISTER, UNREGISTERED = 48, 49, 50, 64, 65, 66, 67
INVOCATION, INTERRUPT, YIELD = 68, 69, 70
CLOSE, DROP = -1, -2  # not messages: the client closes its connection, with or without WebSocket's close frame
NAMES = {code: name for name, code in list(globals().items()) if type(code) is int}
ENDINGS = (GOODBYE, ABORT, CLOSE, DROP)

HISTORY_TOPIC = "h.a"
LAST_WORDS = "last words"  # the first argument of every testament
KILLS = ("wamp.session.kill", "wamp.session.kill_by_authrole", "wamp.session.kill_all")
REMOVE_SUBSCRIBER, REMOVE_CALLEE = "wamp.subscription.remove_subscriber", "wamp.registration.remove_callee"
CHANGES = (
    *KILLS,
    REMOVE_SUBSCRIBER,
    REMOVE_CALLEE,
    "wamp.session.add_testament",
    "wamp.session.flush_testaments",
    "wamp.session.modify_details",
    "wampha.retained.clear",
)


class Kind(enum.Enum):
    """The kind of a message that a session receives."""

    TRAFFIC = "traffic"  # from a session: an event, INVOCATION, INTERRUPT, or a callee's answer
    META = "meta"  # a meta event or a testament
    ACKNOWLEDGEMENT = "acknowledgement"  # the router's answer to anything but a CALL, including retained events
    RESULT = "result"  # the router's answer to a CALL
    NOTICE = "notice"  # the router ends a session, a subscription or a registration


class Observation(NamedTuple):
    """A received message. Its text has names in place of the router's ids, so it is equal in all runs."""

    receiver: str
    kind: Kind
    text: str
    count: int = 1  # 2 for the receiver's second message with this text

    def __str__(self) -> str:
        return self.text if self.count == 1 else f"{self.text} ({self.count}.)"


@dataclass(frozen=True)
class IdFrom:
    """A placeholder for the id in a received message. A step that contains it waits for that message."""

    source: Observation

    def __str__(self) -> str:
        return f"<id in {self.source.receiver}'s {self.source}>"


@dataclass(frozen=True)
class Step:
    """One message of a session. Its number is also its request id and its payload."""

    number: int
    session: str
    message: list[Any]
    cue: Observation | None = None  # the step starts a turn when this message arrives
    pauses: bool = False  # the step starts a turn when the router is idle

    @property
    def code(self) -> int:
        code: int = self.message[0]
        return code

    @property
    def starts_turn(self) -> bool:
        return self.pauses or self.cue is not None

    @property
    def meta_procedure(self) -> str:
        """The router's procedure that the step calls, or an empty string."""
        return self.message[3] if self.code == CALL and is_meta(self.message[3]) else ""

    @property
    def is_query(self) -> bool:
        return self.meta_procedure not in ("", *CHANGES)

    @property
    def is_forced(self) -> bool:
        return self.code == REGISTER and "force_reregister" in self.message[2]

    @property
    def removes_subscriber(self) -> bool:
        return self.code in (UNSUBSCRIBE, *ENDINGS) or self.meta_procedure in (REMOVE_SUBSCRIBER, *KILLS)

    @property
    def removes_callee(self) -> bool:
        return self.is_forced or self.code in (UNREGISTER, *ENDINGS) or self.meta_procedure in (REMOVE_CALLEE, *KILLS)

    def sources(self) -> list[Observation]:
        """Return the received messages whose ids the step needs."""
        parts = [each for part in self.message for each in (part if isinstance(part, list) else [part])]
        return [part.source for part in parts if isinstance(part, IdFrom)]

    def __str__(self) -> str:
        parts = self.message[2:] if self.message[1:2] == [self.number] else self.message[1:]
        shown = [json.dumps(part, default=str).replace('"', "") for part in parts if part != {}]
        return " ".join([f"#{self.number}", NAMES[self.code], *([] if self.code == HELLO else shown)])


@dataclass(frozen=True)
class Program:
    """The steps, and the node of each session in a cluster."""

    steps: tuple[Step, ...]
    places: dict[str, int]  # session -> number of its node


class Wait(NamedTuple):
    """A step, and the conditions for sending it."""

    step: Step
    messages: list[Observation]  # these must have arrived
    pauses: bool  # the router must be idle


Expected = dict[Observation, Step]  # every message that the router must send -> its cause; in the order of the steps


def is_meta(uri: str) -> bool:
    return uri.startswith(("wamp.", "wampha."))
