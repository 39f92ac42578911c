"""Who wants to be told when a leader leads no longer is told once, and one attempt serves all of them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, cast

from wampha.ledger.leadership_transfer import LeadershipTransfer, LeadershipTransfers
from wampha.ledger.lease import LeaseBook


class Attempt:
    """Goes on until it is over."""

    begun = 0
    finished = False

    def begin(self) -> LeadershipTransfer:
        self.begun += 1
        return cast(LeadershipTransfer, self)

    def advance(self, book: LeaseBook | None, now: float) -> bool:
        return not self.finished


def told(leadership_transfers: LeadershipTransfers) -> list[Callable[[], None]]:
    return leadership_transfers.advance(cast(Any, object()), 0.0)


def first() -> None: ...


def second() -> None: ...


def test_all_are_told_once_when_the_one_attempt_is_over() -> None:
    leadership_transfers, attempt = LeadershipTransfers(), Attempt()
    leadership_transfers.request(first, attempt.begin)
    leadership_transfers.request(second, attempt.begin)
    assert attempt.begun == 1
    assert told(leadership_transfers) == []
    attempt.finished = True
    assert told(leadership_transfers) == [first, second]
    assert told(leadership_transfers) == []
    leadership_transfers.request(first, attempt.begin)
    assert attempt.begun == 2


def test_who_asks_a_node_that_does_not_lead_is_told_in_the_next_turn() -> None:
    leadership_transfers = LeadershipTransfers()
    leadership_transfers.request(first, None)
    assert told(leadership_transfers) == [first]


def test_an_attempt_in_a_cluster_that_was_left_is_over() -> None:
    leadership_transfers, attempt = LeadershipTransfers(), Attempt()
    leadership_transfers.request(first, attempt.begin)
    leadership_transfers.abandon()
    assert told(leadership_transfers) == [first]
    leadership_transfers.request(second, attempt.begin)
    assert attempt.begun == 2
