"""The state that the MQTT sessions of one listener share."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Any, Final
from weakref import WeakValueDictionary

from wampha.auth.listener_methods import ListenerAuth
from wampha.config.mqtt import MqttSettings
from wampha.config.schema import ListenerSettings
from wampha.extension import Host
from wampha.guests import GuestRealm, Guests
from wampha.mqtt.queue_budget import QueueBudget
from wampha.mqtt.readers import Readers
from wampha.mqtt.repeats import Repeats
from wampha.mqtt.translator import Translator
from wampha.mqtt.wamp_side import WampSide
from wampha.routing.rules.inbox_limits import named_limits
from wampha.state.inbox_requests import InboxLimits

_PROBLEM_S: Final = 300.0
_FULL: Final = (
    "has too many MQTT sessions that wait for their clients, and ends further ones; raise mqtt.kept_sessions_max"
)


class Gateway:
    def __init__(
        self,
        host: Host,
        guests: Guests,
        section: ListenerSettings,
        *,
        number: int,  # among the MQTT listeners; endpoints may differ between nodes
        listener_auth: ListenerAuth,
        readers: Readers,
        whole: Sequence[MqttSettings],  # of all MQTT listeners, before their limits were divided among workers
        hand_over: Callable[[Any, Callable[[], None]], bool],  # `HandOvers.start`
    ) -> None:
        self._translators: Final[WeakValueDictionary[GuestRealm, Translator]] = WeakValueDictionary()  # while in use
        self.host: Final = host
        self.guests: Final = guests
        settings = self.settings = section.mqtt
        self.endpoint: Final = section.endpoint
        self.listener_auth: Final = listener_auth
        self.hand_over: Final = hand_over
        self.readers: Final = readers
        self._stores: Final = host.router.stores
        self._expiry_key: Final = f"mqtt.session_expiry_max_s of MQTT listener {number}"
        count = max(each.kept_sessions_max for each in whole)
        size = max(each.queues_bytes_max for each in whole)
        is_extended = any(each.extended_queues for each in whole)
        self.inbox_limits: Final = InboxLimits(count, host.limits.client_queue_bytes_max, size, is_extended)
        self.budget: Final = QueueBudget(settings.queues_bytes_max)
        self.repeats: Final = Repeats(host.clock, settings.repeat_max_s)
        self.online = 0
        self.offline: Final = Counter[str]()  # realm -> its sessions in memory that wait for their clients

    def own_limits(self) -> dict[str, int]:
        """Return the settings for durable sessions that this node declares to the others."""
        return {**named_limits(self.inbox_limits), self._expiry_key: self.settings.session_expiry_max_s}

    def highest_expiry_s(self) -> float:
        """Return the highest `session_expiry_max_s` that this listener may have on any node."""
        return math.inf if self._stores.unknown else self._stores.highest(self._expiry_key)

    def translator(self, realm: GuestRealm) -> Translator:
        found = self._translators.get(realm)
        if found is None:
            found = self._translators[realm] = Translator(self.host, self.settings, realm)
        return found

    def obstacle(self) -> str | None:
        """Return why a session cannot get a new inbox, or None if it can."""
        return self.host.router.inboxes.obstacle() if self.settings.durable_sessions else "mqtt.durable_sessions is off"

    def count_offline(self, realm: str, change: int) -> None:
        self.offline[realm] += change
        if not self.offline[realm]:
            del self.offline[realm]

    def has_room(self, realm: str, arriving: int = 0) -> bool:
        """Return True if the realm may keep one more session. Below an equal share, it may use the limit twice."""
        limit = self.settings.kept_sessions_max
        realms = len(self.offline) + (realm not in self.offline)
        is_modest = realms > 1 and (self.offline[realm] + arriving) * realms < limit
        return self.offline.total() + arriving < (2 * limit if is_modest else limit)

    def may_keep(self, wamp: WampSide) -> bool:
        """Return True if one more session may wait for its client. Otherwise, report that."""
        if self.has_room(wamp.session.realm):
            return True
        self.host.counters.problems.report("mqtt_sessions_full", _FULL, for_s=_PROBLEM_S)
        self.host.audit.record("mqtt_refused", {**wamp.fields(), "request": "keep", "cause": f"This node {_FULL}."})
        return False
