"""Name a client in the status while it waits for acknowledgements that will never come (protocol rule 576).

Each such message takes a place among those that the client's library may have unacknowledged. Once all places are
taken, the client sends nothing more. So the note must last as long as the connection, even without a new refusal.
"""

from __future__ import annotations

from typing import Final

from wampha.base.clock import Cancellable
from wampha.base.disruptions import DISRUPTION_TEXT_MAX, FRESH_MINUTES, Reason
from wampha.extensions.mqtt.wamp_side import WampSide

RECOUNT_S: Final = 60.0 * (FRESH_MINUTES - 2)  # a lasting condition is counted again before its note would end
_UNANSWERED: Final = Reason(
    "mqtt_messages_unanswered",
    "clients with MQTT 3 got no acknowledgement for refused messages, and stop publishing once too many lack one",
    "remove the cause and reconnect the client, or set `mqtt.repeat_max_s` to drop such messages",
    repeats=1,
)


class Unanswered:
    """The number of a connection's refused messages that got no answer, and the last one's topic and cause."""

    def __init__(self, wamp: WampSide) -> None:
        self._wamp: Final = wamp
        self._count = 0
        self._topic = ""
        self._cause = ""
        self._timer: Cancellable | None = None

    def add(self, topic: str, cause: str) -> None:
        self._count += 1
        self._topic = topic[:DISRUPTION_TEXT_MAX]
        self._cause = cause
        self._show()
        if self._timer is None:
            self._timer = self._wamp.host.clock.call_later(RECOUNT_S, self._on_recount_due)

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_recount_due(self) -> None:
        self._timer = self._wamp.host.clock.call_later(RECOUNT_S, self._on_recount_due)
        self._show()

    def _show(self) -> None:
        wamp = self._wamp
        cause = f"the client id {wamp.client_id!r} waits for {self._count} acknowledgement(s): {self._cause}"
        wamp.host.counters.problems.count(_UNANSWERED, wamp.session, self._topic, cause)
