"""Callbacks that wait for an index."""

from __future__ import annotations

from functools import partial

from wampha.routing.runtime.watermark import Watermark


class Log:
    def __init__(self) -> None:
        self.index = 0
        self.called: list[str] = []
        self.mark = Watermark(lambda index: index <= self.index)

    def wait(self, index: int, name: str) -> None:
        self.mark.when(index, partial(self.called.append, name))

    def reach(self, index: int) -> list[str]:
        self.index = index
        self.mark.advance()
        return self.called


def test_callbacks_run_once_by_index_and_then_by_arrival() -> None:
    log = Log()
    for index, name in ((3, "last"), (2, "b"), (2, "a"), (1, "first")):
        log.wait(index, name)
    assert log.reach(0) == []
    assert log.reach(2) == ["first", "b", "a"]
    assert log.reach(9) == ["first", "b", "a", "last"]


def test_a_reached_index_calls_at_once_unless_the_callback_is_only_added() -> None:
    log = Log()
    log.mark.add(0, partial(log.called.append, "added"))
    log.wait(0, "at once")
    assert log.called == ["at once"]
    assert log.reach(0) == ["at once", "added"]


def test_the_condition_is_checked_again_before_each_callback() -> None:
    log = Log()
    log.mark.when(1, partial(setattr, log, "index", 0))  # as if the lease ended
    log.wait(1, "later")
    assert log.reach(1) == []
    assert log.reach(1) == ["later"]


def test_a_callback_can_drop_the_others() -> None:
    log = Log()
    log.mark.when(1, log.mark.clear)
    log.wait(1, "dropped")
    assert log.reach(1) == []
