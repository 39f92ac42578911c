"""Helpers for testing a single engine without a cluster."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

from wampha.base.metrics import Counters
from wampha.ledger.cluster_time import ClusterTime
from wampha.ledger.consensus.engine import COMMAND, Engine
from wampha.ledger.consensus.pysyncobj_adapter import REPAIRS, Options
from wampha.ledger.context import LedgerContext
from wampha.ledger.frames import Append, Piece, RaftBody, Vote
from wampha.ledger.timing import Timing

VOTERS = ("a", "b", "c")


def make_context(clock: Any, name: str = "a", voters: tuple[str, ...] = VOTERS, **options: Any) -> LedgerContext:
    return LedgerContext(
        name=name,
        voters=voters,
        timing=Timing.of(),
        clock=clock,
        time=ClusterTime(clock),
        rng=random.Random(1),
        counters=Counters(),
        options=Options(**options),
        publish_left_testaments=Mock(side_effect=AssertionError("these voters have no testaments")),
    )


class Pieces:
    """A fake snapshot of two pieces. As a sink, it appends the installed data to `restored`."""

    def __init__(self, restored: list[bytes]) -> None:
        self._left = [b"ta", b"ble"]
        self._got: list[bytes] = []
        self._restored = restored

    def recipe(self) -> Callable[[], bytes] | None:
        return self._left.pop(0).__bytes__ if self._left else None

    def stop(self) -> None:
        self._left.clear()

    def add(self, piece: bytes) -> int:
        if piece == b"garbage":
            raise ValueError(piece)
        self._got.append(piece)
        return 50 * len(self._got)

    def install(self) -> None:
        self._restored.append(b"".join(self._got))


class Bench:
    """An engine with a manual clock. The bench records everything that the engine sends and applies."""

    def __init__(
        self,
        *,
        name: str = "a",
        voters: tuple[str, ...] = VOTERS,
        repairs: frozenset[str] = REPAIRS,
        recovering: bool = False,
        apply: Callable[[int, bytes], Any] | None = None,
        creep: float = 1e-6,
        **options: Any,
    ) -> None:
        self.time, self._creep = 100.0, creep
        self.sent: list[tuple[str, RaftBody]] = []
        self.applied: list[tuple[int, bytes]] = []
        self.restored: list[bytes] = []
        self.apply = apply or (lambda index, command: self.applied.append((index, command)) or "applied")
        self.context = make_context(self, name, voters, repairs=repairs, **options)
        self.counters = self.context.counters
        self.engine = Engine(self.context, self, self, recovering=recovering)
        for peer in voters:
            if peer != name:
                self.engine.peer_up(peer)

    def now(self) -> float:
        self.time += self._creep
        return self.time

    def has_many_changes(self) -> bool:
        return False

    def begin_snapshot(self) -> Pieces:
        return Pieces(self.restored)

    begin_restore = begin_snapshot

    def send_raft(self, peer: str, body: RaftBody) -> bool:
        self.sent.append((peer, body))
        return True

    def taken(self, kind: type) -> list[Any]:
        """Return the sent messages of this type, and clear all sent messages."""
        taken = [body for _, body in self.sent if isinstance(body, kind)]
        self.sent.clear()
        return taken

    def log(self) -> list[tuple[int, int]]:
        return [(index, term) for _, index, term in self.engine.entries()]

    def append(self, term: int, previous: tuple[int, int], *entries: tuple[int, int], commit: int = 1) -> None:
        """Deliver entries from the leader b. Each entry, like `previous`, is (index, term)."""
        commands = tuple(
            (COMMAND + f"{index}.{entry_term}".encode(), index, entry_term) for index, entry_term in entries
        )
        self.engine.received("b", Append(term, commit, *previous, commands), False)
        self.engine.tick()

    def snapshot(self, term: int, up_to: int, *pieces: bytes, entry_term: int = 1) -> None:
        """Deliver a snapshot from the leader b that ends at the index `up_to`."""
        ends = ((COMMAND, up_to - 1, entry_term), (COMMAND, up_to, entry_term))
        for number, piece in enumerate(pieces):
            self.engine.received("b", Piece(term, 40, up_to, number, piece, None), False)
        self.engine.received("b", Piece(term, 40, up_to, len(pieces), b"", ends), False)

    def elect(self) -> None:
        """Make this engine the leader of term 1."""
        self.engine.campaign(0)
        self.engine.received("b", Vote(1), False)
        assert self.engine.is_leader
