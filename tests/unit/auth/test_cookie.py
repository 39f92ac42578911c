"""The `cookie` method admits the user of an earlier login while the principal is unchanged."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest

from tests.unit.auth.steps import chance, claim
from wampha.auth.anonymous import Anonymous
from wampha.auth.cookie import METHOD, Cookie, is_cookie_login
from wampha.auth.digests import evidence, stable_digest
from wampha.auth.dynamic import Dynamic
from wampha.auth.listener_methods import ListenerAuth
from wampha.auth.principals import Principals
from wampha.auth.steps import BrowserCookie, CallProcedure, Grant, LoginRequest, ProcedureResult, Steps
from wampha.auth.ticket import Ticket, TicketHolder
from wampha.errors import SessionRefused
from wampha.state.commands import Identity

COOKIE = BrowserCookie("c" * 24, 60.0)
JOE = TicketHolder("user", ticket="secret")


def ticket(**holders: TicketHolder) -> Ticket:
    return Ticket(Principals(holders, b"k" * 32, TicketHolder))


def again(name: str = "joe", as_was: TicketHolder = JOE, method: str = "ticket", **more: Any) -> LoginRequest:
    """Return the request of a browser that logged in earlier, when its principal was `as_was`."""
    identity = Identity("realm1", name, method, evidence(COOKIE.value, stable_digest(as_was)))
    return msgspec.structs.replace(claim(None), cookie=COOKIE, identity=identity, **more)


def granted(steps: Steps) -> Grant:
    with pytest.raises(StopIteration) as end:
        next(steps)
    grant: Grant = end.value.value
    return grant


@pytest.mark.slow
def test_a_cookie_logs_in_without_a_challenge() -> None:
    by = Cookie({"ticket": ticket(joe=JOE).source})
    grant = granted(by.steps(again(), chance()))
    assert (grant.authid, grant.authrole, grant.authmethod, grant.authprovider) == ("joe", "user", "cookie", "static")
    assert granted(by.steps(msgspec.structs.replace(again(), authid="joe"), chance())).authid == "joe"
    like_crossbar = Cookie({"ticket": ticket(joe=JOE).source}, reports_first_method=True)
    told = granted(like_crossbar.steps(again(), chance()))
    assert (told.authid, told.authmethod, told.authprovider) == ("joe", "ticket", "cookie")
    assert is_cookie_login(grant) and is_cookie_login(told)
    assert not is_cookie_login(Grant("joe", "user", "ticket", "static"))


@pytest.mark.parametrize(
    "now",
    [
        {},
        {"joe": TicketHolder("admin", ticket="secret")},
        {"joe": TicketHolder("user", ticket="changed")},
        {"joe": TicketHolder("user", ticket="secret", realm="realm2")},
        {"eva": JOE},
    ],
    ids=["gone", "another-role", "another-secret", "another-realm", "renamed"],
)
def test_a_removed_or_changed_principal_is_rejected(now: dict[str, TicketHolder]) -> None:
    with pytest.raises(SessionRefused):
        next(Cookie({"ticket": ticket(**now).source}).steps(again(), chance()))


def test_evidence_for_another_cookie_or_a_removed_method_is_rejected() -> None:
    by = Cookie({"ticket": ticket(joe=JOE).source})
    other = msgspec.structs.replace(again(), cookie=BrowserCookie("d" * 24, 60.0))
    for each in (other, again(method="wampcra"), msgspec.structs.replace(again(), authid="eva"), claim("joe")):
        with pytest.raises(SessionRefused):
            next(by.steps(each, chance()))


def test_the_authenticator_is_called_again_and_may_deny() -> None:
    """The authenticator gets `cookie: true` instead of a ticket."""
    by = Cookie({"ticket": Dynamic("com.auth", None, TicketHolder)})
    steps = by.steps(again(as_was=TicketHolder("user")), chance())
    ask = next(steps)
    assert isinstance(ask, CallProcedure)
    _, name, details = ask.args
    assert (name, details["authmethod"], details["cookie"]) == ("joe", "ticket", True)
    assert "ticket" not in details
    with pytest.raises(StopIteration) as end:
        steps.send(ProcedureResult({"role": "user", "authid": "joe2"}))
    assert (end.value.value.authid, end.value.value.authprovider) == ("joe2", "dynamic")
    for answer in (ProcedureResult("admin"), ProcedureResult(error="com.error.unknown"), ProcedureResult(7)):
        steps = by.steps(again(as_was=TicketHolder("user")), chance())
        next(steps)
        with pytest.raises(SessionRefused):
            steps.send(answer)


def test_an_unknown_cookie_falls_back_to_the_next_method() -> None:
    methods = {METHOD: Cookie({"ticket": ticket().source}), "anonymous": Anonymous("guest"), "ticket": ticket()}
    listener_auth = ListenerAuth(methods)
    assert listener_auth.choose(["cookie", "ticket"]) is methods["ticket"]
    assert listener_auth.choose(["cookie"], recognised=True) is methods[METHOD]
    assert listener_auth.choose(["ticket", "cookie"], recognised=True) is methods["ticket"]
    with pytest.raises(SessionRefused, match="accepted: cookie, anonymous, ticket"):
        listener_auth.choose(["cookie"])
    fallen = granted(listener_auth.choose(["cookie", "unknown", "anonymous"], recognised=True).steps(again(), chance()))
    assert fallen.authmethod == "anonymous"
