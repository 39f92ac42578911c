"""Several requests share one leadership transfer, and each callback is returned once."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, cast

from wampha.ledger.consensus.leadership_transfer import LeadershipTransfer, LeadershipTransfers
from wampha.ledger.lease import LeaseBook


class Attempt:
    """A fake transfer that runs until `finished` is set."""

    begun = 0
    finished = False

    def begin(self) -> LeadershipTransfer:
        self.begun += 1
        return cast(LeadershipTransfer, self)

    def advance(self, book: LeaseBook | None, now: float) -> bool:
        return not self.finished


def callbacks(leadership_transfers: LeadershipTransfers) -> list[Callable[[], None]]:
    return leadership_transfers.advance(cast(Any, object()), 0.0)


def first() -> None: ...


def second() -> None: ...


def test_all_callbacks_are_returned_once_when_the_transfer_ends() -> None:
    leadership_transfers, attempt = LeadershipTransfers(), Attempt()
    leadership_transfers.request(first, attempt.begin)
    leadership_transfers.request(second, attempt.begin)
    assert attempt.begun == 1
    assert callbacks(leadership_transfers) == []
    attempt.finished = True
    assert callbacks(leadership_transfers) == [first, second]
    assert callbacks(leadership_transfers) == []
    leadership_transfers.request(first, attempt.begin)
    assert attempt.begun == 2


def test_a_request_on_a_follower_finishes_on_the_next_advance() -> None:
    leadership_transfers = LeadershipTransfers()
    leadership_transfers.request(first, None)
    assert callbacks(leadership_transfers) == [first]


def test_leaving_the_cluster_ends_the_transfer() -> None:
    leadership_transfers, attempt = LeadershipTransfers(), Attempt()
    leadership_transfers.request(first, attempt.begin)
    leadership_transfers.abandon()
    assert callbacks(leadership_transfers) == [first]
    leadership_transfers.request(second, attempt.begin)
    assert attempt.begun == 2


def test_the_leader_asks_the_voters_in_rotation_until_one_takes_over() -> None:
    asked: list[str] = []
    timing = SimpleNamespace(hand_over_s=1.0, hand_over_step_s=0.25)
    context: Any = SimpleNamespace(timing=timing, voters=("a", "b", "c"))
    sender: Any = SimpleNamespace(send_raft=lambda voter, _: asked.append(voter))
    engine: Any = SimpleNamespace(
        term=1, is_leader=True, hold_commands=lambda _: None, caught_up_voters=lambda: ["b", "c"]
    )
    book: Any = SimpleNamespace(echo=lambda _: 0.0)
    transfer = LeadershipTransfer(context, sender, engine, 0.0, preferred={"c"})
    for step in range(3):
        assert transfer.advance(book, step * timing.hand_over_step_s)
    assert asked == ["c", "b", "c"]
