"""An expiring certificate is logged daily until it is replaced."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace

from twisted.logger import capturedLogs, formatEvent

from tests.support.core import FakeClock
from wampha.cli.configure.certs import Authority, write
from wampha.node.certificates import CHECK_S, REPEAT_S, ExpiryWatch
from wampha.system.tls import Expiry, expires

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


def saved(directory: Path, name: str, authority: Authority) -> str:
    write(directory, name, authority.key, authority.certificate)
    return str(directory / f"{name}.pem")


def warning_at_expiry(use: str, expiry: Expiry) -> str:
    clock = FakeClock()
    clock.epoch_ms = round((expiry.expires_at - 60 - clock.now()) * 1000)
    return ExpiryWatch(SimpleNamespace(expiries=lambda: {use: expiry}), clock).warnings()[0]


def test_the_ca_that_signed_a_certificate_is_watched(tmp_path: Path) -> None:
    short = Authority.new(10)
    end, short.expires_at = short.expires_at.timestamp(), datetime.max.replace(tzinfo=UTC)  # as in earlier releases
    write(tmp_path, "own", *short.sign("own", [], 365))
    own, other = str(tmp_path / "own.pem"), saved(tmp_path, "other", Authority.new(100))
    link = expires(SimpleNamespace(certificate=own, ca=[other, saved(tmp_path, "ca", short)]))
    listener = expires(SimpleNamespace(certificate=own))
    assert link.expires_at == listener.expires_at == end
    assert warning_at_expiry("listeners", listener).startswith("the CA of a listener's certificate expires on")


def test_client_cas_are_watched_unless_they_have_a_successor(tmp_path: Path) -> None:
    write(tmp_path, "own", *Authority.new(400).sign("own", [], 365))
    saved(tmp_path, "ca", Authority.new(1))  # has signed nothing here
    cas = [Authority.new(5, "staff"), Authority.new(300, "staff"), Authority.new(10, "devices")]
    paths = [saved(tmp_path, f"ca-{number}", each) for number, each in enumerate(cas)]
    expiry = expires(SimpleNamespace(certificate=str(tmp_path / "own.pem"), client_ca=paths))
    assert expiry.expires_at == cas[2].expires_at.timestamp()
    assert warning_at_expiry("listeners", expiry).startswith("a CA in a listener's client_ca expires on")
