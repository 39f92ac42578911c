"""Draw the stores of a run, both as a model and as the nodes' configuration."""

from __future__ import annotations

from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

from tests.simulation.file_site import LISTENER, realm
from tests.simulation.store_model.model import KIB, LARGE_BYTES, MIB, Area, History, Inbox, JobQueue, Retained

KINDS: Final = ("plain", "ordered", "jobs", "durable", "group")  # each area also has retained events
PACKET_BYTES_MAX: Final = 2_000_000  # the default for MQTT
EXTRAS_BYTES: Final = 16 * KIB  # beyond the size limit, for the topic and the options
_WHOLE_BYTES: Final = 128 * KIB  # a cluster writes a larger event in parts
_BRIDGE: Final = {"path": "/publish", "type": "publisher", "realm": "realm1", "role": "user"}
_SMALL_BUDGETS: Final = (128 * KIB, 200 * KIB, 400 * KIB)


@dataclass
class Setup:
    """A realm's stores. The file states only what differs from the defaults."""

    size_max: int  # of a payload that fits `limits.kept_event_bytes_max`
    queue_bytes_max: int = 16 * MIB
    retained: Retained = field(default_factory=lambda: Retained(250_000, 128 * MIB))
    areas: dict[str, Area] = field(default_factory=dict)  # the first part of the topics -> their stores
    limits: dict[str, int] = field(default_factory=dict)
    histories: list[dict[str, Any]] = field(default_factory=list)
    queues: list[dict[str, Any]] = field(default_factory=list)

    def add_area(self, kinds: tuple[str, ...], chance: Random | None = None) -> None:
        """Add topics with these kinds of stores. With `chance`, each history and job queue gets small limits."""
        name = "_".join(kinds) or "retained"
        area = self.areas[name] = Area()
        for kind in kinds:
            if kind == "jobs":
                stated = {"bytes_max": chance.choice(_SMALL_BUDGETS)} if chance else {}
                area.jobs = JobQueue(**stated)
                self.queues.append({"name": name, "uri": f"{name}.*", "call": f"work.{name}", **stated})
            elif kind in ("plain", "ordered"):
                stated = {"ordered": kind == "ordered", **(_history_limits(chance) if chance else {})}
                area.histories.append(History(**stated))
                match = "wildcard" if kind == "ordered" else "prefix"  # two histories need different patterns
                self.histories.append({"uri": f"{name}.", "match": match, **stated})
            else:
                area.inboxes[kind] = Inbox(self.queue_bytes_max)

    def edges(self, area: Area) -> list[int]:
        """Return the sizes at which the treatment of a single event in this area changes, in bytes."""
        found = [LARGE_BYTES, _WHOLE_BYTES, self.retained.bytes_max, *self._limits_of(area)]
        return [edge for edge in found if edge <= self.size_max + EXTRAS_BYTES]

    def lowest_limit(self, name: str) -> int:
        """Return the weight of the largest event that all stores of an area take."""
        area = self.areas[name]
        return min(*self._limits_of(area), self.retained.bytes_max) if area == Area() else min(self._limits_of(area))

    def _limits_of(self, area: Area) -> list[int]:
        found = [self.size_max + EXTRAS_BYTES]
        found += [store.bytes_max for store in (*area.histories, *area.inboxes.values(), area.jobs) if store]
        return found + [history.event_bytes_max for history in area.histories if history.event_bytes_max]

    def sections(self) -> dict[str, Any]:
        listener = {**LISTENER, "protocols": ["websocket", "rawsocket", "mqtt"], "paths": [_BRIDGE]}
        return {
            "limits": self.limits,
            "listeners": [listener],
            "realms": [realm(history=self.histories, queues=self.queues)],
        }


def with_small_limits(chance: Random) -> Setup:
    """Return an area for each kind of store, one with all kinds, and two with drawn combinations."""
    setup = Setup(
        size_max=chance.choice((160 * KIB, 300 * KIB)),
        queue_bytes_max=chance.choice((256 * KIB, 512 * KIB)),  # RawSocket's limits are powers of two
        retained=Retained(chance.choice((6, 12)), chance.choice(_SMALL_BUDGETS)),
    )
    setup.limits = {
        "kept_event_bytes_max": setup.size_max,
        "client_queue_bytes_max": setup.queue_bytes_max,
        "message_bytes_max": setup.queue_bytes_max,  # the configuration permits no more
        "retained_topics_max": setup.retained.topics_max,
        "retained_bytes_max": setup.retained.bytes_max,
    }
    combinations = [tuple(chance.sample(KINDS, count)) for count in (2, 3)]
    for kinds in [(), *((kind,) for kind in KINDS), *combinations, KINDS]:
        setup.add_area(kinds, chance)
    return setup


def with_default_limits(nodes: int, kinds: tuple[str, ...]) -> Setup:
    """Return a single area with these kinds of stores."""
    setup = Setup(size_max=15 * MIB if nodes == 1 else 2 * MIB)
    setup.add_area(kinds)
    return setup


def _history_limits(chance: Random) -> dict[str, int]:
    further = chance.choice(({}, {}, {"limit": 4}, {"event_bytes_max": 100 * KIB}))
    return {"bytes_max": chance.choice(_SMALL_BUDGETS), **further}
