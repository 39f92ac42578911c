"""Nodes without a `cluster.secret` adopt the oldest decoy key, the secret behind challenges for unknown names.

Each node asks all others once it is a member. The question carries the sender's key, so both sides learn both keys.
Of two nodes that join together, the later one in the log sees the earlier one.
"""

from __future__ import annotations

from typing import Final, Protocol

from wampha.errors import Unavailable
from wampha.routing.cluster_queries import ClusterQueries, QueryResult, Question
from wampha.routing.ports import Clock, Ledger

_POLL_S: Final = 0.05  # how often to check whether this node has joined
_RETRY_S: Final = 1.0


class OfferDecoyKey(Question, frozen=True, tag="OfferDecoyKey"):
    """A node's offer of its decoy key. The receiver adopts it if it is older, and replies with the key in use."""

    dated: bytes  # creation time, then the key, so the oldest sorts first


class AdoptableKey(Protocol):
    def adopt(self, dated: bytes) -> None:
        """Replace this node's decoy key with an older one from another node."""


class DecoyExchange:
    """Exchanges decoy keys with the other nodes, so that all give an unknown name the same challenge."""

    def __init__(
        self, dated: bytes, key: AdoptableKey, *, ledger: Ledger, queries: ClusterQueries, clock: Clock
    ) -> None:
        self._dated = dated
        self._key: Final = key
        self._ledger: Final = ledger
        self._queries: Final = queries
        self._clock: Final = clock
        queries.answer(OfferDecoyKey, lambda offer: self._compare(offer.dated), answers=bytes)
        self._timer = clock.call_later(0, self._ask)

    def stop(self) -> None:
        self._timer.cancel()

    def _ask(self) -> None:
        if self._ledger.owner not in self._ledger.tables.up:
            self._timer = self._clock.call_later(_POLL_S, self._ask)
            return
        self._timer = self._clock.call_later(_RETRY_S, self._ask)  # canceled when all nodes have answered
        try:
            self._queries.ask(OfferDecoyKey(self._dated), self._answered)
        except Unavailable:
            return

    def _answered(self, result: QueryResult) -> None:
        for dated in result.answers.values():
            self._compare(dated)
        if len(result.missing) == len(result.unable):  # older releases have no key to offer
            self.stop()

    def _compare(self, dated: bytes) -> bytes:
        if len(dated) == len(self._dated) and dated < self._dated:
            self._dated = dated
            self._key.adopt(dated)
        return self._dated
