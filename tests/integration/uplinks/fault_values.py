"""Random changes of retained values at two real sites, and a model of the values that both must then have.

The model states protocol rule 644 without the uplink's code. An original beats a copy, and otherwise the younger value
wins. A copy whose original is gone is deleted, unless the original's site has started empty since.
"""

from __future__ import annotations

import random
import time
from collections import Counter
from collections.abc import Callable
from functools import partial
from itertools import count
from typing import Final, NamedTuple

from tests.integration.uplinks.streams import retain, retained_values
from tests.support.nodes import eventually
from tests.support.sites import Site, Sites

HUB, EDGE = "hub", "edge"
_OTHER: Final = {HUB: EDGE, EDGE: HUB}
_TOPICS_OF_A_KIND: Final = 4
_CHANGED_PART: Final = 0.25  # of the topics, in one call of `change`
_TIE_S: Final = 3.0  # two ages are measured at different moments, so closer values may win in either order


class Topic(NamedTuple):
    """A retained topic, with its name at each site."""

    hub: str
    edge: str
    senders: tuple[str, ...]
    is_stored: bool

    def at(self, site: str) -> str:
        return self.hub if site == HUB else self.edge


_KINDS: Final = (
    Topic("site.ship1.sensor.value.", "sensor.value.", (EDGE,), is_stored=False),
    Topic("office.news.value.", "office.news.value.", (HUB,), is_stored=False),
    Topic("chat.value.", "chat.value.", (HUB, EDGE), is_stored=False),
    Topic("log.ship1.value.", "log.value.", (EDGE,), is_stored=True),
    Topic("orders.ship1.value.", "orders.value.", (HUB,), is_stored=True),
    Topic("shared.value.", "shared.value.", (HUB, EDGE), is_stored=True),
)
TOPICS: Final = [
    kind._replace(hub=f"{kind.hub}{number}", edge=f"{kind.edge}{number}")
    for kind in _KINDS
    for number in range(_TOPICS_OF_A_KIND)
]


class Value(NamedTuple):
    """A retained value at one site."""

    text: str  # no two publications have the same
    published_s: float
    source_disk: int | None = None  # for a copy: the other site's disk at the time of copying

    @property
    def is_copy(self) -> bool:
        return self.source_disk is not None


type Store = dict[Topic, Value]


class Values:
    """The retained values of both sites. Each topic changes at most once between two calls of `end_round`."""

    def __init__(self, sites: Sites, chance: random.Random) -> None:
        self.changes: Final = Counter[str]()  # kind of change -> how often it was made
        self._stores: Final[dict[str, Store]] = {HUB: {}, EDGE: {}}  # site -> its expected values
        self._disks: Final = {HUB: 0, EDGE: 0}  # site -> how often it has started empty
        self._changed: Final[dict[Topic, str]] = {}  # topic -> its change in this round
        self._conflicts: Final[list[Topic]] = []
        self._sites: Final = {HUB: sites.hub, EDGE: sites.edge}
        self._chance: Final = chance
        self._numbers: Final = count(1)

    # ---- changes

    def change(self, *, is_outage: bool = False) -> None:
        """Set and clear some values. In an outage, also clear copies, and set some topics at both sites."""
        for topic in TOPICS:
            site = self._chance.choice(topic.senders)
            draw = self._chance.random()
            if self._chance.random() > _CHANGED_PART or topic in self._changed:
                continue
            value = self._stores[site].get(topic)
            has_original = value is not None and not value.is_copy
            is_mutual = len(topic.senders) > 1
            if has_original and draw < 0.4:
                self._clear(topic, site, "cleared")
            elif is_outage and is_mutual and draw > 0.6:
                self._set(topic, site)
                self._set(topic, _OTHER[site], "set at both sites")
                self._conflicts.append(topic)
            elif is_outage and has_original and not is_mutual and not topic.is_stored and draw > 0.7:
                self._clear(topic, _OTHER[site], "copy cleared")
            else:
                self._set(topic, site)

    def add_missing(self, sender: Site) -> None:
        """Set each topic that the sender may send, and that has no value at either site."""
        for topic in TOPICS:
            if sender.name in topic.senders and not any(topic in store for store in self._stores.values()):
                self._set(topic, sender.name)

    def _set(self, topic: Topic, site: str, change: str = "set") -> None:
        text = f"{site} {next(self._numbers)}"
        retain(self._sites[site], topic.at(site), text)
        self._stores[site][topic] = Value(text, time.monotonic())
        self._record(topic, site, change)

    def _clear(self, topic: Topic, site: str, change: str) -> None:
        retain(self._sites[site], topic.at(site), None)
        self._stores[site].pop(topic, None)
        self._record(topic, site, change)

    def _record(self, topic: Topic, site: str, change: str) -> None:
        self._changed[topic] = f"{change} ({site})"
        self.changes[change] += 1

    # ---- losses of data

    def back_up(self, site: Site) -> Store:
        return dict(self._stores[site.name])

    def restore(self, site: Site, backup: Store) -> None:
        self._stores[site.name] = backup

    def wipe(self, site: Site) -> None:
        self._stores[site.name] = {}
        self._disks[site.name] += 1

    # ---- the rule

    def _outcomes(self, topic: Topic) -> list[dict[str, Value]]:
        """Return the allowed ends of a comparison. Each has the value of each site that keeps one."""
        held = {site: store[topic] for site, store in self._stores.items() if topic in store}
        if not held:
            return [held]
        if len(held) == 1:
            ((site, value),) = held.items()
            if value.source_disk == self._disks[_OTHER[site]]:
                return [{}]
            return [self._spread(site, value)] if site in topic.senders else [held]
        if held[HUB].text == held[EDGE].text:
            return [held]
        first, second = sorted(held, key=lambda site: (held[site].is_copy, -held[site].published_s))
        is_close = abs(held[first].published_s - held[second].published_s) < _TIE_S
        is_tie = is_close and held[first].is_copy == held[second].is_copy
        winners = [first, second] if is_tie else [first]
        return [self._spread(site, held[site]) for site in winners]

    def _spread(self, site: str, value: Value) -> dict[str, Value]:
        return {site: value, _OTHER[site]: value._replace(source_disk=self._disks[site])}

    # ---- checks

    def wait_for_agreement(self, within_s: float, log: Callable[[], str]) -> None:
        """Wait until the sites have the values that the rule gives. The line must be up."""
        outcomes = {topic: self._outcomes(topic) for topic in TOPICS}
        found: dict[Topic, dict[str, Value] | None] = {}
        texts: dict[Topic, dict[str, str]] = {}

        def agree() -> bool:
            texts.update(self._read())
            for topic, allowed in outcomes.items():
                found[topic] = next((each for each in allowed if _texts(each) == texts[topic]), None)
            return None not in found.values()

        def explain() -> str:
            wrong = [topic for topic in TOPICS if found[topic] is None]
            return "\n".join([*(self._describe(each, texts[each], outcomes[each]) for each in wrong), log()])

        eventually(agree, within_s, "the retained values follow the rule", explain, poll_s=0.3)
        for site, store in self._stores.items():
            store.clear()
            store.update({topic: held[site] for topic, held in found.items() if held and site in held})

    def end_round(self, within_s: float, log: Callable[[], str]) -> None:
        """Check the values. Then set each conflict's topic anew, because the rule leaves open which value is a copy."""
        wait = partial(self.wait_for_agreement, within_s, log)
        wait()
        while self._conflicts:
            topic = self._conflicts.pop()
            self._stores[EDGE].pop(topic, None)
            self._set(topic, HUB)
            wait()
        self._changed.clear()

    def _read(self) -> dict[Topic, dict[str, str]]:
        texts: dict[Topic, dict[str, str]] = {topic: {} for topic in TOPICS}
        for name, site in self._sites.items():
            values = retained_values(site, *(kind.at(name) for kind in _KINDS))
            for topic in TOPICS:
                if topic.at(name) in values:
                    texts[topic][name] = values[topic.at(name)]
        return texts

    def _describe(self, topic: Topic, texts: dict[str, str], allowed: list[dict[str, Value]]) -> str:
        before = {site: store.get(topic) for site, store in self._stores.items()}
        expected = " or ".join(str(_texts(each)) for each in allowed)
        change = self._changed.get(topic, "unchanged")
        return f"{topic.edge} is {texts}, not {expected}. It was {change}: {before}. Disks: {self._disks}"


def _texts(held: dict[str, Value]) -> dict[str, str]:
    return {site: value.text for site, value in held.items()}
