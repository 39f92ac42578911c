"""Stand-ins for an uplink's sessions, whose answers the test controls."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, Final, cast

from wampha.extensions.uplinks.child.route import Route
from wampha.names.uplinks import LIST_VALUES
from wampha_client.relay import Failure, Handle, Message, Publication, RelaySession

SENDER: Final = {"session": 1, "authid": "ship1", "authrole": "uplink"}
ROUTE: Final = Route("export", "log.*", None, SENDER)


def brought_by(route: Route) -> dict[str, Any]:
    """Return the details of an event that the uplink itself has published at the route's source."""
    role = "wampha.uplink.ship1" if route.is_export else "site"
    origin = {"session": 2, "authid": "sensor", "authrole": "device"}
    return {"publisher_authid": "ship1", "publisher_authrole": role, "forward_for": [origin, SENDER]}


class FakeSession:
    """Keeps the retained payloads, and records each batch. With `holds`, the answers wait for `answer`."""

    message_bytes_max = None
    batch_bytes_max = 64 << 10
    batch_messages_max = 1000
    is_open = True
    cut_at = 0.0

    def __init__(self) -> None:
        self.retained: Final[dict[str, bytes]] = {}
        self.batches: Final[list[list[Publication]]] = []
        self.holds = False
        self._unanswered: Final[list[asyncio.Future[Failure]]] = []

    @property
    def typed(self) -> RelaySession:
        return cast(RelaySession, self)

    async def session(self) -> RelaySession:
        """Act as an `End`."""
        return self.typed

    async def subscribe(self, uri: str, options: dict[str, Any], on_event: Callable[[Message], object]) -> Handle:
        for topic, payload in self.retained.items():
            if topic == uri or (options["match"] == "prefix" and topic.startswith(uri)):
                on_event(Message(topic, {"retained": True}, payload, 1))
        return Handle(1, lambda: None)

    async def ask(self, procedure: str, *_: Any, **__: Any) -> Any:
        """Answer like a router that has no retained values, losses or ordered histories."""
        return {"values": {}, "known_ms": 0} if procedure == LIST_VALUES else {}

    async def ping(self) -> None:
        pass

    async def allowance(self, count: int) -> None:
        pass

    def size_of(self, publication: Publication) -> int:
        return len(publication.payload)

    def publish_together(self, publications: Sequence[Publication]) -> list[asyncio.Future[Failure]]:
        self.batches.append(list(publications))
        self.retained.update({each.topic: each.payload for each in publications if each.options.get("retain")})
        answers: list[asyncio.Future[Failure]] = [asyncio.Future() for _ in publications]
        self._unanswered.extend(answers)
        if not self.holds:
            self.answer()
        return answers

    def answer(self, error: Failure = None) -> None:
        """Acknowledge all publications so far, or refuse them."""
        for answer in self._unanswered:
            answer.set_result(error)
        self._unanswered.clear()


async def settle() -> None:
    """Let all tasks run until they wait for the test."""
    for _ in range(100):
        await asyncio.sleep(0)
