"""The cookie table: a cookie belongs to its first identity until logout or expiry."""

from __future__ import annotations

import pytest

from wampha.base.metrics import Counters
from wampha.state import snapshot
from wampha.state.changes import CookieForgotten
from wampha.state.commands import (
    VERSION,
    Command,
    Down,
    EndPeriod,
    ForgetCookie,
    Identity,
    Incarnation,
    Lead,
    Outcome,
    RememberCookie,
    Up,
    encode,
    version_of,
)
from wampha.state.cookie_table import BINDING, IDENTITY_COOKIES_MAX
from wampha.state.machine import Machine

A, B, DEAD = Incarnation("a", 1), Incarnation("b", 2), Incarnation("c", 3)
JOE, EVA = (Identity("realm1", name, "ticket", b"proof of " + name.encode()) for name in ("joe", "eva"))


class Bench:
    def __init__(self) -> None:
        self.counters = Counters()
        self.machine = Machine(self.counters)
        self._index = 0
        for command in (Up(A, (), "", "", VERSION), Up(B, (), "", "", VERSION), Lead(1, "a")):
            self.execute(command)

    def execute(self, command: Command) -> Outcome:
        self._index += 1
        return self.machine.apply(self._index, encode(command))

    def remember(self, cookie: bytes, who: Identity = JOE, *, periods: int = 3, most: int = 100) -> Outcome:
        return self.execute(RememberCookie(A, cookie, who, periods, most))

    def forget(self, cookie: bytes, who: Identity = JOE, *, most: int = 100) -> Outcome:
        return self.execute(ForgetCookie(B, cookie, who, 3, most))

    def end_period(self, period: int) -> Outcome:
        return self.execute(EndPeriod(A, period))

    def known(self, *cookies: bytes) -> list[Identity | None]:
        return [self.machine.tables.cookies.identity(cookie) for cookie in cookies]


def test_a_cookie_belongs_to_the_first_identity_that_logs_in_with_it() -> None:
    bench = Bench()
    assert bench.known(b"1") == [None]
    assert bench.remember(b"1") is Outcome.OK
    assert bench.remember(b"1", EVA) is Outcome.REFUSED
    assert bench.known(b"1") == [JOE]


def test_a_late_command_cannot_undo_a_logout() -> None:
    bench = Bench()
    bench.remember(b"1")
    bench.machine.take_changes()
    assert bench.forget(b"1") is Outcome.OK
    assert bench.machine.take_changes() == [CookieForgotten(b"1")]
    assert bench.remember(b"1") is Outcome.REFUSED
    # The logout is applied before the login, whose command was delayed.
    assert bench.forget(b"2") is Outcome.OK
    assert bench.remember(b"2") is Outcome.REFUSED
    assert bench.known(b"1", b"2") == [None, None]


def test_only_the_log_advances_time_and_each_period_ends_once() -> None:
    bench = Bench()
    bench.remember(b"1", periods=2)
    assert [bench.end_period(0), bench.end_period(0)] == [Outcome.OK, Outcome.REFUSED]
    bench.remember(b"2", periods=2)
    bench.forget(b"3")
    assert bench.known(b"1", b"2") == [JOE, JOE]
    assert bench.end_period(1) is Outcome.OK
    assert bench.known(b"1", b"2") == [None, JOE]
    bench.end_period(2)
    bench.end_period(3)
    assert not len(bench.machine.tables.cookies)
    assert not bench.machine.tables.cookies.of("realm1", "joe")


@pytest.mark.limit("cookies_max")  # the oldest cookie becomes invalid
def test_the_oldest_cookies_are_dropped_at_the_limit() -> None:
    bench = Bench()
    for number in range(5):
        bench.remember(b"%d" % number, Identity("realm1", f"user{number}", "ticket", b""), most=3)
    assert [identity is not None for identity in bench.known(b"0", b"1", b"2", b"3", b"4")] == [False] * 2 + [True] * 3
    assert bench.counters["cookies_crowded_out"] == 2
    assert not bench.machine.tables.kept.cuts
    bench.remember(b"5", most=1)
    assert bench.machine.tables.kept.cuts == {("realm1", "cookies", "limits.cookies_max"): 2}


@pytest.mark.limit("IDENTITY_COOKIES_MAX")
def test_one_users_cookies_do_not_evict_those_of_others() -> None:
    bench = Bench()
    bench.remember(b"eva", EVA)
    for number in range(IDENTITY_COOKIES_MAX):
        bench.remember(b"%d" % number)
        bench.forget(b"%d" % number)
    bench.remember(b"last")
    assert bench.known(b"eva", b"last") == [EVA, JOE]
    assert len(bench.machine.tables.cookies) == IDENTITY_COOKIES_MAX + 1
    assert bench.counters["cookies_crowded_out"] == 1


def test_a_cookie_outlives_the_node_that_issued_it() -> None:
    bench = Bench()
    bench.remember(b"1")
    bench.execute(Down(A, 1))
    assert bench.known(b"1") == [JOE]
    assert bench.remember(b"2") is Outcome.DEAD
    assert bench.end_period(0) is Outcome.DEAD
    assert bench.execute(ForgetCookie(DEAD, b"1", JOE, 3, 100)) is Outcome.DEAD


def test_a_snapshot_keeps_cookies_and_their_age() -> None:
    bench = Bench()
    late = Machine(Counters())
    late.restore(bench.machine.snapshot())
    assert late.tables.cookies.period == 0
    bench.remember(b"1", periods=2)
    bench.end_period(0)
    bench.remember(b"2", periods=2)
    bench.forget(b"3")
    late.restore(bench.machine.snapshot())
    assert late.snapshot() == bench.machine.snapshot()
    assert list(late.tables.cookies) == list(bench.machine.tables.cookies)
    late.apply(99, encode(EndPeriod(A, 1)))
    assert late.tables.cookies.identity(b"1") is None
    assert late.tables.cookies.identity(b"2") == JOE


def test_releases_without_cookies_can_read_a_cluster_that_has_none() -> None:
    """Those releases read only version 1 commands, and a snapshot header without the later fields."""
    assert {version_of(command) for command in (RememberCookie(A, b"", JOE, 1, 1), EndPeriod(A, 0))} == {2}
    bench = Bench()
    bench.execute(Up(Incarnation("old", 9), (), "", "", 1))
    assert bench.remember(b"1") is Outcome.REFUSED
    assert bench.known(b"1") == [None]
    facts = snapshot._DECODER.decode(bench.machine.snapshot()[0][1:])
    assert isinstance(facts, snapshot._Facts)
    assert len(facts.rows) == 9
    assert facts.more == [0]


def test_a_logout_blocks_a_late_login_until_its_periods_have_ended() -> None:
    bench = Bench()
    bench.forget(b"1")
    for period in range(2):
        bench.end_period(period)
    assert bench.remember(b"1") is Outcome.REFUSED
    for period in range(2, 4):
        bench.end_period(period)
    assert bench.remember(b"1") is Outcome.OK


def test_a_lowered_limit_counts_the_cookies_that_it_cuts_but_not_their_bindings() -> None:
    bench = Bench()
    bench.remember(b"binding", Identity(f"{BINDING}realm1", "joe", "ticket", b""))
    for number in range(5):
        bench.remember(b"%d" % number)
    bench.remember(b"new", most=1)
    assert [cut.realm for cut in bench.machine.tables.kept.cuts] == ["realm1"]


def test_an_expired_binding_no_longer_counts() -> None:
    bench = Bench()
    binding = Identity(f"{BINDING}realm1", "joe", "ticket", b"")
    bench.remember(b"short", binding, periods=1)
    bench.remember(b"long", binding, periods=9)
    bench.remember(b"cookie", periods=1)
    cookies = bench.machine.tables.cookies
    assert (len(cookies), cookies.bindings) == (3, 2)
    for period in range(2):
        bench.end_period(period)
    assert (len(cookies), cookies.bindings) == (1, 1)
