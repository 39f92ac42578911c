"""Certificates that end are told each day until there are new ones."""

from __future__ import annotations

from datetime import UTC, datetime

from twisted.logger import capturedLogs, formatEvent

from tests.support.core import FakeClock
from wampha.node.expiry_watch import AGAIN_S, LOOK_S, ExpiryWatch
from wampha.tls import Expiry

DAY = 86400.0
ENDS = datetime(2027, 1, 31, 12, tzinfo=UTC).timestamp()


def test_an_end_is_told_once_a_day_and_no_more_when_there_is_a_new_certificate() -> None:
    clock = FakeClock()
    clock.epoch_ms = round((ENDS - 20 * DAY - clock.now()) * 1000)
    found: dict[str, Expiry | None] = {"listeners": None, "links": Expiry(ENDS, ENDS - 14 * DAY)}
    watch = ExpiryWatch(expiries=lambda: found, clock=clock)
    with capturedLogs() as said:
        watch.start()
        clock.advance(5 * DAY)
        assert (said, watch.concerns()) == ([], [])
        clock.advance(DAY + LOOK_S)
        (sentence,) = watch.concerns()
        assert sentence.startswith("a certificate between nodes ends on 2027-01-31 12:00 UTC; put a new one")
        assert [formatEvent(event) for event in said] == [sentence]
        clock.advance(2 * AGAIN_S)
        assert len(said) == 3
        clock.advance(12 * DAY)
        assert "ended on 2027-01-31 12:00 UTC, so no link comes about again" in formatEvent(said[-1])
        found["links"] = Expiry(ENDS + 90 * DAY, ENDS + 81 * DAY)
        said.clear()
        clock.advance(3 * DAY)
        watch.stop()
        clock.advance(100 * DAY)
    assert said == []
