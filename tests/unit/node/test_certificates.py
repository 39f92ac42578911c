"""An expiring certificate is logged daily until it is replaced."""

from __future__ import annotations

from datetime import UTC, datetime
from types import SimpleNamespace

from twisted.logger import capturedLogs, formatEvent

from tests.support.core import FakeClock
from wampha.node.certificates import CHECK_S, REPEAT_S, ExpiryWatch
from wampha.tls import Expiry

DAY = 86400.0
EXPIRES = datetime(2027, 1, 31, 12, tzinfo=UTC).timestamp()


def test_an_expiry_is_logged_daily_until_the_certificate_is_replaced() -> None:
    clock = FakeClock()
    clock.epoch_ms = round((EXPIRES - 20 * DAY - clock.now()) * 1000)
    found: dict[str, Expiry | None] = {"listeners": None, "links": Expiry(EXPIRES, EXPIRES - 14 * DAY)}
    watch = ExpiryWatch(SimpleNamespace(expiries=lambda: found), clock)
    with capturedLogs() as logged:
        watch.start()
        clock.advance(5 * DAY)
        assert (logged, watch.warnings()) == ([], [])
        clock.advance(DAY + CHECK_S)
        (warning,) = watch.warnings()
        assert warning.startswith("a certificate for links between nodes expires on 2027-01-31 12:00 UTC; replace it")
        assert [formatEvent(event) for event in logged] == [warning]
        clock.advance(2 * REPEAT_S)
        assert len(logged) == 3
        clock.advance(12 * DAY)
        assert "expired on 2027-01-31 12:00 UTC, so a broken link cannot reconnect" in formatEvent(logged[-1])
        found["links"] = Expiry(EXPIRES + 90 * DAY, EXPIRES + 81 * DAY)
        logged.clear()
        clock.advance(3 * DAY)
        watch.stop()
        clock.advance(100 * DAY)
    assert logged == []
