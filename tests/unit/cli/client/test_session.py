"""The client session over a fake transport, and reconnecting."""

from __future__ import annotations

from typing import Any, Final

import pytest
from twisted.internet.defer import CancelledError, Deferred, succeed
from twisted.internet.task import Clock

from wampha.cli.client import failover
from wampha.cli.client.reconnect import FIRST_DELAY_S, LONGEST_DELAY_S, ReconnectingSession
from wampha.cli.client.session import GOODBYE_S, ErrorReply, JoinRefused, Session, SessionLost, role, wamp
from wampha.cli.client.target import Credentials, Target, TlsOptions, Url
from wampha.cli.exit_status import CommandFailed, Exit

ANYONE: Final = Credentials("anonymous")
ROLES: Final = {"broker": role.RoleBrokerFeatures()}


class Transport:
    """Records sent messages, and how the connection was closed."""

    def __init__(self) -> None:
        self.sent: list[Any] = []
        self.closed = ""

    def send(self, message: Any) -> None:
        self.sent.append(message)

    def isOpen(self) -> bool:  # noqa: N802 - Autobahn's name
        return True

    def close(self) -> None:
        self.closed = "closed"

    def abort(self) -> None:
        self.closed = "aborted"


def target(credentials: Credentials = ANYONE) -> Target:
    urls = tuple(Url.read(f"ws://{host}/") for host in "ab")
    return Target(urls, "realm1", "json", credentials, TlsOptions(False, None, None, None), 10.0)


def opened(credentials: Credentials = ANYONE) -> tuple[Session, Transport]:
    session, transport = Session(target(credentials), target().urls[0], Clock()), Transport()
    session.onOpen(transport)
    return session, transport


def joined() -> tuple[Session, Transport]:
    session, transport = opened()
    session.onMessage(wamp.Welcome(7, ROLES))
    assert session.joined.called and session.id == 7
    return session, transport


def failure(deferred: Deferred[Any]) -> Any:
    found: list[Any] = []
    deferred.addErrback(found.append)
    return found[0].value


def test_a_session_says_hello_and_has_joined_with_welcome() -> None:
    session, transport = opened()
    assert [type(message) for message in transport.sent] == [wamp.Hello]
    assert not session.joined.called
    session.onMessage(wamp.Welcome(7, ROLES))
    assert session.joined.called


def test_a_challenge_is_answered_and_an_invalid_one_aborts() -> None:
    session, transport = opened(Credentials("ticket", "joe", ticket="t"))
    session.onMessage(wamp.Challenge("ticket", {}))
    assert transport.sent[-1].signature == "t"
    session.onMessage(wamp.Challenge("wampcra", {"challenge": "x"}))
    assert isinstance(failure(session.joined), JoinRefused)
    assert type(transport.sent[-1]) is wamp.Abort and transport.closed


def test_a_wrong_scram_server_signature_aborts() -> None:
    credentials = Credentials("wamp-scram", "joe", secret="pencil")
    session, transport = opened(credentials)
    nonce = transport.sent[0].authextra["nonce"] + "more"
    extra = {"nonce": nonce, "salt": "c2FsdHNhbHQ=", "iterations": 2, "kdf": "pbkdf2"}
    session.onMessage(wamp.Challenge("wamp-scram", extra))
    session.onMessage(wamp.Welcome(7, ROLES, authextra={"scram_server_signature": "AAAA"}))
    assert "impostor" in str(failure(session.joined))
    assert session.id == 0


def test_abort_is_a_refusal_with_its_reason() -> None:
    session, transport = opened()
    session.onMessage(wamp.Abort("wamp.error.no_such_realm", "there is none"))
    refused = failure(session.joined)
    assert (refused.reason, str(refused)) == ("wamp.error.no_such_realm", "wamp.error.no_such_realm: there is none")
    assert transport.closed


@pytest.mark.parametrize("kind", [wamp.Abort, wamp.Goodbye])
def test_the_reason_for_a_session_end_is_one_escaped_line(kind: Any) -> None:
    session, _ = joined()
    session.onMessage(kind("a.\x1b[8m", "b\nc"))
    session.lost("closed")
    assert str(session.until_ended().result).endswith("a.\\u001b[8m: b\\nc")


def test_an_error_uri_is_one_escaped_line() -> None:
    assert str(ErrorReply("a.\x1b[8m\nb", ["c"], {})) == 'a.\\u001b[8m\\nb: "c"'


def test_repr_shows_the_state_and_no_secret() -> None:
    session, _ = opened(Credentials("ticket", "joe", ticket="geheim"))
    assert repr(session) == "<Session 0 joining, 0 pending>"
    session.onMessage(wamp.Welcome(7, ROLES))
    session.request(wamp.Subscribe, "a.b")
    assert repr(session) == "<Session 7 joined, 1 pending>"


def test_answers_find_their_requests() -> None:
    session, _ = joined()
    first = session.request(wamp.Subscribe, "a.b")
    second = session.call("c.d", [1], {})
    session.onMessage(wamp.Result(2, args=[3]))
    session.onMessage(wamp.Error(wamp.Subscribe.MESSAGE_TYPE, 1, "wamp.error.not_authorized", args=["no"]))
    assert second.result.args == [3]
    reply = failure(first)
    assert isinstance(reply, ErrorReply)
    assert reply.as_failure().status is Exit.REFUSED
    session.onMessage(wamp.Result(2, args=[4]))  # a reply without a pending request is ignored


@pytest.mark.parametrize(
    ("uri", "status"),
    [
        ("com.example.error", Exit.FAILED),
        ("wamp.error.authorization_failed", Exit.REFUSED),
        ("wamp.error.timeout", Exit.TIMEOUT),
    ],
)
def test_an_error_has_an_exit_status_and_shows_its_payload(uri: str, status: Exit) -> None:
    failed = ErrorReply(uri, ["a", 1], {"b": None}).as_failure()
    assert (failed.status, failed.message) == (status, f'{uri}: "a"  1  b=null')


def test_progressive_results_arrive_until_the_call_is_cancelled() -> None:
    session, transport = joined()
    parts: list[Any] = []
    called = session.call("c.d", [], {}, parts.append)
    assert transport.sent[-1].receive_progress is True
    session.onMessage(wamp.Result(1, args=[1], progress=True))
    assert [part.args for part in parts] == [[1]] and not called.called
    called.addErrback(lambda _: None)
    called.cancel()
    assert (transport.sent[-1].request, transport.sent[-1].mode) == (1, "killnowait")
    session.onMessage(wamp.Error(wamp.Call.MESSAGE_TYPE, 1, "wamp.error.canceled"))
    session.onMessage(wamp.Result(1, args=[2], progress=True))
    assert len(parts) == 1


def test_a_lost_connection_fails_pending_requests() -> None:
    session, _ = joined()
    asked, ended = session.request(wamp.Subscribe, "a.b"), session.until_ended()
    session.lost("broken")
    assert str(failure(asked)) == "broken"
    assert ended.result == session.until_ended().result == "broken"
    with pytest.raises(SessionLost):
        session.publish("a.b", [], {})


def test_goodbye_of_the_router_is_answered_and_says_why() -> None:
    session, transport = joined()
    session.onMessage(wamp.Goodbye("wamp.close.system_shutdown", "maintenance"))
    assert type(transport.sent[-1]) is wamp.Goodbye and transport.closed == "closed"
    session.lost("closed")
    assert session.until_ended().result == "the router ended the session: wamp.close.system_shutdown: maintenance"


def test_leave_waits_for_goodbye_with_a_timeout() -> None:
    clock = Clock()
    for answers in (True, False):
        session, transport = joined()
        left = Deferred.fromCoroutine(session.leave(clock))
        assert type(transport.sent[-1]) is wamp.Goodbye and not left.called
        if answers:
            session.onMessage(wamp.Goodbye("wamp.close.goodbye_and_out"))
        else:
            clock.advance(GOODBYE_S)
        assert transport.closed == ("closed" if answers else "aborted")
        session.lost("gone")
        assert left.called and not clock.getDelayedCalls()
        assert len([message for message in transport.sent if type(message) is wamp.Goodbye]) == 1


def test_a_failing_event_handler_ends_the_session_and_fails_waiters() -> None:
    session, transport = joined()

    def fail(event: Any) -> None:
        raise CommandFailed(Exit.DONE)

    session.on_event = fail
    ended, asked = session.until_ended(), session.request(wamp.Subscribe, "a.b")
    session.onMessage(wamp.Event(1, 2))
    assert failure(ended).status is failure(asked).status is Exit.DONE
    assert type(transport.sent[-1]) is wamp.Goodbye


# ---- reconnecting


class Router:
    """Replaces `connect`: raises the queued failures first, then returns sessions."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.asked: list[str] = []
        self.failures: list[CommandFailed] = []
        self.sessions: list[Session] = []
        monkeypatch.setattr(failover, "connect", self.connect)

    async def connect(self, reactor: Any, target: Target) -> Session:
        self.asked.append(target.urls[0].host)
        if self.failures:
            raise self.failures.pop(0)
        session, _ = joined()
        self.sessions.append(session)
        return session


@pytest.fixture
def router(monkeypatch: pytest.MonkeyPatch) -> Router:
    return Router(monkeypatch)


async def set_up(session: Session) -> None:
    await succeed(None)


def unreachable() -> CommandFailed:
    return CommandFailed(Exit.UNREACHABLE, "nobody")


def test_reconnects_at_the_next_url_with_backoff(router: Router) -> None:
    clock = Clock()
    connection = ReconnectingSession(clock, target(), set_up)
    running = Deferred.fromCoroutine(connection.run())
    router.failures = [unreachable(), unreachable(), CommandFailed(Exit.FAILED, "registered already")]
    router.sessions[0].lost("broken")
    delays = []
    while len(router.sessions) == 1:
        delays.append(clock.getDelayedCalls()[0].getTime() - clock.seconds())
        clock.advance(delays[-1])
    assert router.asked == ["a", "b", "a", "b", "a"]
    assert len(delays) == 4 and delays[-1] > delays[0] and max(delays) <= LONGEST_DELAY_S
    router.sessions[1].lost("broken again")
    assert clock.getDelayedCalls()[0].getTime() - clock.seconds() <= FIRST_DELAY_S
    clock.advance(FIRST_DELAY_S)
    connection.end()
    router.sessions[2].lost("left")
    assert running.called and running.result is None and not clock.getDelayedCalls()


def test_the_first_attempt_fails_at_once(router: Router) -> None:
    router.failures = [unreachable()]
    assert (
        failure(Deferred.fromCoroutine(ReconnectingSession(Clock(), target(), set_up).run())).status is Exit.UNREACHABLE
    )


def test_a_denied_reconnect_is_not_retried(router: Router) -> None:
    clock = Clock()
    running = Deferred.fromCoroutine(ReconnectingSession(clock, target(), set_up).run())
    router.failures = [CommandFailed(Exit.REFUSED, "no")]
    router.sessions[0].lost("broken")
    clock.advance(LONGEST_DELAY_S)
    assert failure(running).status is Exit.REFUSED


def test_no_reconnect_fails_on_a_lost_connection(router: Router) -> None:
    running = Deferred.fromCoroutine(ReconnectingSession(Clock(), target(), set_up, reconnect=False).run())
    router.sessions[0].lost("broken")
    failed = failure(running)
    assert failed.status is Exit.UNREACHABLE and "broken" in failed.message


def test_cancelling_leaves_the_session(router: Router) -> None:
    clock = Clock()
    running = Deferred.fromCoroutine(ReconnectingSession(clock, target(), set_up).run())
    ended: list[Any] = []
    running.addErrback(lambda failure: ended.append(failure.type))
    running.cancel()
    assert not ended  # it says goodbye first
    router.sessions[0].lost("left")
    assert ended == [CancelledError] and not clock.getDelayedCalls()
