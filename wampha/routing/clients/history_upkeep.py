"""Connect a node's realms and sessions to its declarations of ordered histories, and to the expiry of old events."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Final

from wampha.errors import Unavailable
from wampha.routing.clients.session_manager import SessionManager
from wampha.routing.order.pipeline import Pipelines
from wampha.routing.ports import Ports
from wampha.routing.realms.realm import Realm
from wampha.routing.realms.realms import Realms
from wampha.routing.runtime.life_cycle import Part
from wampha.routing.runtime.work import in_steps
from wampha.routing.sessions.end_reasons import Ending, EndReason
from wampha.routing.storage.declarations import Declarations
from wampha.routing.storage.event_store_writer import EventStoreWriter
from wampha.routing.storage.expiry import HistoryExpiry, JobKeyExpiry, RetainedExpiry
from wampha.routing.storage_settings.store_settings import Pattern
from wampha.routing.storage_settings.stores import RealmStores

_STEP_REALMS: Final = 200  # that look up their histories in one step
_ORDER_ENDED: Final = Ending(
    EndReason.SENT_AWAY, Unavailable.uri, "A history that this session follows is no longer ordered; connect again."
)


class HistoryUpkeep(Part):
    """The periodic and cluster-wide work for a node's stored events. Implements `DeclarationEvents`."""

    def __init__(
        self,
        ports: Ports,
        *,
        realms: Realms,
        event_store_writer: EventStoreWriter,
        session_manager: SessionManager,
        pipelines: Pipelines,
    ) -> None:
        self._realms: Final[Mapping[str, Realm]] = realms.by_name
        self._session_manager: Final = session_manager
        self._pipelines: Final = pipelines
        self._work: Final = ports.work
        self._stores: Final = ports.stores
        self.declarations: Final = Declarations(ports, events=self)
        self._expiry: Final = HistoryExpiry(ports, event_store_writer, declarations=self.declarations)
        self._retained_expiry: Final = RetainedExpiry(ports, event_store_writer)
        self._key_expiry: Final = JobKeyExpiry(ports, event_store_writer)

    def ticked(self) -> None:
        self.declarations.check()
        self._expiry.ticked()
        self._retained_expiry.ticked()
        self._key_expiry.ticked()

    def installed(self) -> None:
        self.declarations.installed()
        self._key_expiry.reset()

    def reset(self) -> None:
        self.declarations.reset()
        self._expiry.reset()
        self._retained_expiry.reset()
        self._key_expiry.reset()

    def histories_changed(self) -> None:
        realms = list(self._realms.values())
        for realm in realms:
            realm.invalidate_histories()
        self._work.drop(self)
        self._work.begin(self, in_steps(realms, Realm.adapt_histories, _STEP_REALMS))

    def is_storing(self) -> bool:
        has_queues = any(realm.broker.unfinished.is_storing for realm in self._realms.values())
        return has_queues or self._pipelines.has_passed_events()

    def order_ended(self, continued: frozenset[bytes]) -> None:
        """Disconnect the sessions that have resumed in an ended history, since live events may now lack a position."""

        @cache
        def still_ordered(stores: RealmStores) -> set[Pattern]:
            return {(spec.match, spec.topic) for spec, names in stores.ordered.items() if names & continued}

        resumed = (each for each in self._session_manager.sessions.values() if each.resumed_in)
        ended = [each for each in resumed if each.resumed_in - still_ordered(self._stores.of(each.realm))]
        self._session_manager.expel([(each, _ORDER_ENDED) for each in ended])
