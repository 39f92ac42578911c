"""Commands give up on a router that opens a session and then answers nothing, and try the next URL."""

from __future__ import annotations

from typing import Any

import pytest
from click.testing import CliRunner, Result
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.python.failure import Failure

from wampha.cli import main
from wampha.cli.client import failover, one_shot, register, sub
from wampha.cli.client.session import GOODBYE_S, Session, role, wamp
from wampha.cli.client.target import Target
from wampha.cli.exit_status import Exit


class Router:
    """A fake transport to a router. The host name in its URL says how it behaves."""

    def __init__(self, target: Target, clock: Clock) -> None:
        self.kind, self.clock = target.urls[0].host, clock
        self.received: list[Any] = []
        self.session = Session(target, target.urls[0], clock)
        self.session.onOpen(self)
        self.session.onMessage(wamp.Welcome(1, {"broker": role.RoleBrokerFeatures()}))
        self.received.clear()

    def isOpen(self) -> bool:  # noqa: N802 - Autobahn's name
        return True

    def send(self, message: Any) -> None:
        self.received.append(message)
        if self.kind == "silent" or (self.kind == "freezing" and len(self.received) > 1):
            return
        if reply := self._reply(message):
            delay_s = 300 if isinstance(message, wamp.Call) else len(self.received) if self.kind == "throttled" else 0
            self.clock.callLater(max(0, delay_s - self.clock.seconds()), self.session.onMessage, reply)

    def _reply(self, message: Any) -> Any:
        if isinstance(message, wamp.Unsubscribe):
            return wamp.Error(message.MESSAGE_TYPE, message.request, "wamp.error.no_such_subscription")
        if isinstance(message, wamp.Call):
            return wamp.Result(message.request, args=["slow"])
        kind = {wamp.Subscribe: wamp.Subscribed, wamp.Register: wamp.Registered}.get(type(message))
        kind = wamp.Published if getattr(message, "acknowledge", False) else kind
        return kind and kind(message.request, 1)

    def abort(self) -> None:
        self.session.lost("aborted")

    def count(self, kind: type) -> int:
        return sum(isinstance(message, kind) for message in self.received)


class Commands:
    """Runs a command against fake routers, for up to 20 minutes on a fake clock."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.clock: Any = Clock()
        self.clock.suggestThreadPoolSize = lambda _: None
        self.routers: list[Router] = []
        self.ended: list[Any] = []
        monkeypatch.setattr(failover, "connect", self._connect)
        for module in (one_shot, sub, register):
            monkeypatch.setattr(module, "run", self._run)

    async def _connect(self, reactor: Any, target: Target) -> Session:
        self.routers.append(Router(target, self.clock))
        return self.routers[-1].session

    def _run(self, work: Any, interrupted: Exit = Exit.DONE) -> None:
        running = Deferred.fromCoroutine(work(self.clock)).addBoth(self.ended.append)
        while not self.ended and self.clock.seconds() < 1200:
            self.clock.advance(0)
            self.clock.advance(1)
        if not self.ended:  # `sub` and `register` run until Ctrl-C
            running.cancel()
            self.clock.advance(GOODBYE_S)
        elif isinstance(self.ended[0], Failure):
            self.ended[0].raiseException()

    def run(self, command: str, *hosts: str) -> Result:
        urls = ",".join(f"ws://{host}/" for host in hosts)
        return CliRunner().invoke(main, f"{command} --url {urls}", catch_exceptions=False)


@pytest.fixture
def commands(monkeypatch: pytest.MonkeyPatch) -> Commands:
    return Commands(monkeypatch)


REQUESTS = {
    "pub a": wamp.Publish,
    "pub --acknowledge a": wamp.Publish,
    "sub a": wamp.Subscribe,
    "register --echo a": wamp.Register,
    "call a": wamp.Call,
}


@pytest.mark.parametrize("command", REQUESTS)
@pytest.mark.parametrize("urls", [1, 2])
def test_a_silent_router_ends_the_command(commands: Commands, command: str, urls: int) -> None:
    done = commands.run(command, *["silent"] * urls)
    assert done.exit_code == Exit.TIMEOUT and "ws://silent/ did not answer within 20 s" in done.stderr
    assert len(commands.routers) == urls and commands.clock.seconds() <= 30 * urls


@pytest.mark.parametrize("command", REQUESTS)
def test_the_next_url_takes_over(commands: Commands, command: str) -> None:
    done = commands.run(command, "silent", "good")
    silent, good = commands.routers
    assert done.exit_code == 0 and "trying the next URL" in done.stderr
    assert (good.count(REQUESTS[command]), silent.count(wamp.Call)) == (1, 0)


def test_a_longer_connect_timeout_extends_the_wait(commands: Commands) -> None:
    assert "within 90 s" in commands.run("pub a --connect-timeout 90", "silent").stderr


def test_a_slow_procedure_may_take_any_time(commands: Commands) -> None:
    assert commands.run("call --raw a", "good").stdout == "slow\n"


def test_a_throttled_publisher_waits_while_it_makes_progress(commands: Commands) -> None:
    assert commands.run("pub a --count 1001", "throttled").exit_code == 0
    assert commands.clock.seconds() > 1000


@pytest.mark.parametrize("command", ["call a", "pub a --count 1001"])
def test_calls_and_unconfirmed_events_are_never_repeated(commands: Commands, command: str) -> None:
    done = commands.run(command, "freezing", "good")
    assert done.exit_code == Exit.TIMEOUT and len(commands.routers) == 1


def test_acknowledged_events_continue_at_the_next_url(commands: Commands) -> None:
    assert commands.run("pub a --acknowledge --count 5", "freezing", "good").stdout.count("\n") == 5
    assert [router.count(wamp.Publish) for router in commands.routers] == [2, 4]
