"""Publish events at simulated nodes, and compare the outcomes, the deliveries and the stores with the model.

publish  ->  each acknowledged event was delivered once, and no other; the model explains each refusal
read     ->  each store has the events that the model requires, and only acknowledged ones, in order
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from random import Random
from typing import Any, Final

from tests.simulation.file_site import FileSite
from tests.simulation.mqtt_site import KEPT
from tests.simulation.store_model.model import OVERHEAD_MAX, OVERHEAD_MIN, Area, Event, Inbox, JobQueue
from tests.simulation.store_model.publishers import PROTOCOLS
from tests.simulation.store_model.setups import PACKET_BYTES_MAX, Setup
from tests.support.wampclient import CALL, EVENT, INVOCATION, Session

_TOPICS: Final = 3  # in each area
_SETTLE_S: Final = 0.2  # for deliveries to another node


class Run:
    """Nodes with the stores of a setup, offline devices, and a subscriber of all topics."""

    def __init__(self, site: FileSite, setup: Setup, chance: Random) -> None:
        self.seen: Final = Counter[str]()  # outcome -> how often the run has reached it
        self._events: Final[list[Event]] = []  # by number
        self._refused: Final[list[Event]] = []  # they wait for another attempt
        self._site: Final = site
        self._setup: Final = setup
        self._chance: Final = chance
        for name, area in setup.areas.items():
            for kind in area.inboxes:
                device = site.device(self._node(), f"{kind}-{name}", **KEPT)
                prefix = "$share/workers/" if kind == "group" else ""
                assert device.subscribe(f"{prefix}{name}/#", options=1) == (1,)
                device.disconnect()
        self._subscriber = self._subscribe()

    # ---- publishing

    def event(self, area: str, size: int, *, retain: bool, protocol: str) -> Event:
        topic = f"{area}.{self._chance.randrange(_TOPICS)}"
        self._events.append(Event(len(self._events), area, topic, size, retain, protocol))
        return self._events[-1]

    def drawn_event(self, names: Sequence[str]) -> Event:
        """Return an event for one of these areas. It is small, of any size, just below a limit, or just above it."""
        chance = self._chance
        name = chance.choice(names)
        area = self._setup.areas[name]
        edge = chance.choice(self._setup.edges(area))
        at_edge = edge - chance.randint(OVERHEAD_MIN - 10, OVERHEAD_MAX + 10)
        size = chance.choice((chance.randint(10, 2000), chance.randint(10, edge), at_edge, edge + 1))
        retain = area == Area() or chance.random() < 0.3
        return self.event(name, size, retain=retain, protocol=chance.choice(list(PROTOCOLS)))

    def publish(self, *events: Event) -> list[Event]:
        """Publish these events at the same moment, and check their outcomes. Return the acknowledged ones."""
        attempts = [PROTOCOLS[event.protocol](self._site, self._node(), event) for event in events]
        for attempt in attempts:
            attempt.send()
        refusals = {event: attempt.refusal() for event, attempt in zip(events, attempts, strict=True)}
        acknowledged = [event for event in events if refusals[event] is None]
        delivered = self._delivered()
        assert sorted(delivered) == sorted(acknowledged), f"acknowledged: {acknowledged}; delivered: {delivered}"
        for event, refusal in refusals.items():
            self.seen[f"{event.protocol} {'refused' if refusal else 'acknowledged'}"] += 1
            if refusal:
                assert self._may_refuse(event, acknowledged), f"no limit explains the refusal of {event}: {refusal}"
                self._refused.append(event)
        for event in delivered:  # in the order of the log
            self._setup.areas[event.area].add(event)
            if event.retain:
                self._setup.retained.events[event.topic] = event
        return acknowledged

    def retry(self) -> None:
        """Publish each refused event again, and then give it up."""
        for event in list(self._refused):
            self.seen["acknowledged after a refusal"] += len(self.publish(event))
        self._refused.clear()

    def find_largest(self, area: str, edge: int, *, retain: bool, protocol: str) -> None:
        """Bisect the sizes just below a limit, so that the last byte that fits is tried. Read the stores each time."""
        fitting = edge - OVERHEAD_MAX
        too_large = edge - OVERHEAD_MIN + 1
        while too_large - fitting > 1:
            size = (fitting + too_large) // 2
            if self.publish(self.event(area, size, retain=retain, protocol=protocol)):
                fitting = size
                self._check_area(area)
            else:
                too_large = size
        self._refused.clear()

    def _may_refuse(self, event: Event, rivals: Sequence[Event]) -> bool:
        setup = self._setup
        if event.protocol.startswith("MQTT") and event.weight_max > PACKET_BYTES_MAX:
            return True
        if event.weight_max > setup.queue_bytes_max:  # it may exceed `limits.message_bytes_max`
            return True
        if event.retain and setup.retained.may_refuse(event, setup.size_max, rivals):
            return True
        return setup.areas[event.area].may_refuse(event, setup.size_max, rivals)

    def _subscribe(self) -> Session:
        session = self._join()
        for name in self._setup.areas:
            session.subscribe(f"{name}.", match="prefix")
        return session

    def _delivered(self) -> list[Event]:
        return [self._identify(message[4][0]) for message in self._received(self._subscriber, EVENT)]

    # ---- reading

    def cut_power(self) -> None:
        """Let all nodes lose their power and their unsynced writes, and start them again."""
        site = self._site
        for name in site.names:
            site.kill(name, power=True)
        site.start_all()
        site.until_serving(seconds=30)
        self._subscriber = self._subscribe()

    def check_stores(self) -> None:
        """Compare each store with the model. This empties the queues."""
        for name in self._setup.areas:
            self._check_area(name)
        assert not self._delivered(), "an event was delivered late, or twice"

    def _check_area(self, name: str) -> None:
        area = self._setup.areas[name]
        self._check_retained(name)
        if area.histories:
            self._check_histories(name, area)
        if area.jobs is not None:
            self._check_jobs(name, area.jobs)
        for kind, inbox in area.inboxes.items():
            self._check_inbox(name, kind, inbox)

    def _check_retained(self, name: str) -> None:
        with self._join() as session:
            for topic in (f"{name}.{number}" for number in range(_TOPICS)):
                session.subscribe(topic, get_retained=True)
                session.synchronize()
                found = self._identify(session.inbox.pop()[4][0]) if session.inbox else None
                required = self._setup.retained.events.get(topic)
                assert found == required, f"{topic} retains {found} instead of {required}"

    def _check_histories(self, name: str, area: Area) -> None:
        """Check an area's histories together, because `get_events` merges them."""
        found: list[Event] = []
        with self._join() as session:
            subscription = session.subscribe(f"{name}.", match="prefix")
            options: dict[str, Any] = {}
            while True:
                result = session.ask(CALL, {}, "wamp.subscription.get_events", [subscription], options)
                page = result[3] if len(result) > 3 else []
                found += [self._identify(each["args"][0]) for each in page]
                if len(result) < 5 or not result[4].get("more"):
                    break
                options = {"after_publication": page[-1]["publication"]}
        for history in area.histories:
            required = history.required(self._setup.size_max, is_cluster=len(self._site.names) > 1)
            _check_has(found, required, f"a history of {name}")
        stored = {event for history in area.histories for event in history.events}
        assert stored.issuperset(found) and len(set(found)) == len(found), f"the histories of {name} have {found}"
        self.seen["dropped from a history"] += len(found) < len(stored)

    def _check_jobs(self, name: str, queue: JobQueue) -> None:
        found = []
        with self._join() as worker:
            worker.register(f"work.{name}")
            for _ in queue.events:
                found.append(self._identify(worker.answer_invocation([])[4][-1]))
            found += [self._identify(each[4][-1]) for each in self._received(worker, INVOCATION)]
        assert sorted(found) == sorted(queue.events), f"the queue {name} has {found} instead of {queue.events}"
        queue.events.clear()

    def _check_inbox(self, name: str, kind: str, inbox: Inbox) -> None:
        device = self._site.device(self._node(), f"{kind}-{name}", **KEPT)
        found = []
        while self._site.run(_SETTLE_S, device.has_input):
            found.append(self._identify(device.message().payload.decode()))
        device.disconnect()
        newest = inbox.events[len(inbox.events) - len(found) :]
        assert found == newest, f"the {kind} queue of {name} has {found}, and not the newest of {inbox.events}"
        _check_has(found, inbox.required(), f"the {kind} queue of {name}")
        self.seen["dropped from an MQTT queue"] += len(found) < len(inbox.events)
        inbox.events.clear()

    # ---- clients

    def _node(self) -> str:
        return self._chance.choice(self._site.names)

    def _join(self) -> Session:
        return self._site.join(self._node(), serializer="msgpack")

    def _received(self, session: Session, code: int) -> list[list[Any]]:
        self._site.run(_SETTLE_S)
        session.synchronize()
        messages = list(session.inbox)
        session.inbox.clear()
        assert all(message[0] == code for message in messages)
        return messages

    def _identify(self, payload: str) -> Event:
        event = self._events[int(payload[1 : payload.index(":")])]
        is_whole = payload == event.payload  # pytest would take minutes to show the difference
        assert is_whole, f"the payload of {event} has changed"
        return event


def _check_has(found: Sequence[Event], required: Iterable[Event], store: str) -> None:
    missing = [event for event in required if event not in found]
    assert not missing, f"{store} lacks {missing}"
