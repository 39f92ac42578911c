"""The situations in which fuzzed messages arrive: earlier messages of all clients, and the node's state."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from tests.fuzz.company import ALL_ROLES, Company
from tests.fuzz.seats import Seat
from wampha.routing.sessions.end_reasons import STOPPING

Prepare = Callable[[Company, Seat], None]

_FEATURES: Final = {
    "features": dict.fromkeys(
        (
            *("payload_passthru_mode", "progressive_call_results", "progressive_call_invocations", "call_canceling"),
            *("subscription_revocation", "registration_revocation", "call_timeout"),
        ),
        True,
    )
}
_FEATURED: Final = dict.fromkeys(ALL_ROLES, _FEATURES)


def _nothing(company: Company, seat: Seat) -> None:
    """Leave the client before HELLO."""


def _hello(realm: str = "realm1", roles: Mapping[str, Any] = _FEATURED, **details: Any) -> Prepare:
    def prepare(company: Company, seat: Seat) -> None:
        seat.say([1, realm, {"roles": roles, **details}])

    return prepare


_joined: Final = _hello()


def _busy(company: Company, seat: Seat) -> None:
    """Give the client subscriptions, registrations, pending calls and unanswered invocations."""
    _joined(company, seat)
    for match, topic in (("exact", "a.topic"), ("prefix", "a."), ("wildcard", "a..x")):
        seat.say([32, seat.request(), {"match": match}, topic])
    seat.say(
        [64, seat.request(), {"invoke": "roundrobin"}, "b.shared"],
        [64, seat.request(), {"concurrency": 1, "match": "prefix", "invoke": "random"}, "a.y"],
    )
    company.rest()
    cara = company.cara
    cara.say(
        [48, cara.request(), {"receive_progress": True, "timeout": 60_000}, "a.y.x", [1]],
        [48, cara.request(), {"timeout": 60_000}, "a.y.x"],
    )
    seat.say(
        [48, seat.request(), {"receive_progress": True, "progress": True}, "b.silent", [1], {"k": 2}],
        [48, seat.request(), {"timeout": 5000}, "far.procedure"],
        [48, seat.request(), {}, "wamp.session.add_testament", ["a.topic", ["gone"], {}]],
        [16, seat.request(), {"retain": True, "acknowledge": True}, "a.retained", ["kept"]],
    )


def _waiting(company: Company, seat: Seat) -> None:
    """Prepare a detached session whose id and resume token the client knows."""
    first = company.stranger("msgpack", websocket=False)
    _hello(resumable=True)(company, first)
    first.say([32, first.request(), {"match": "prefix"}, "a."], [64, first.request(), {}, "a.procedure"])
    company.rest()
    first.hear()
    company.leave(first)
    company.rest()
    seat.inherit(first)


def _resumed(company: Company, seat: Seat) -> None:
    """Let the client resume its session."""
    _waiting(company, seat)
    back = {"resume-session": seat.known("session"), "resume-token": seat.texts["resume_token"]}
    _hello(resumable=True, **back)(company, seat)
    company.rest(1)
    assert [message[0] for message in seat.hear()][:1] == [2], "a session was not resumed"


def _listening(company: Company, seat: Seat) -> None:
    """Subscribe the client to its own and others' events."""
    _joined(company, seat)
    seat.say([32, seat.request(), {"match": "prefix"}, "a."], [64, seat.request(), {}, "a.procedure"])


def _sent_away(company: Company, seat: Seat) -> None:
    """Let the node end the client's session."""
    _listening(company, seat)
    company.rest(1)
    session = seat.transport.protocol._client_handler
    if session is not None:
        session.dismiss(STOPPING)


def _deaf(company: Company, seat: Seat) -> None:
    """Prepare a slow client. It reads nothing while it sends (`clients.py`), and reads its backlog afterwards."""
    _listening(company, seat)


SITUATIONS: Final[Mapping[str, Prepare]] = {
    "before HELLO": _nothing,
    "joined": _joined,
    "busy": _busy,
    "few permissions": _hello(authmethods=["restricted"]),
    "tight bounds": _hello(authmethods=["bounded"]),
    "an authorizer is asked": _hello(authmethods=["asked"]),
    "all permissions, strict URIs": _hello("realm3", authmethods=["meant"]),
    "no features": _hello("realm3", {"caller": {}, "callee": {}, "publisher": {}, "subscriber": {}}),
    "ticket": _hello(authmethods=["ticket"], authid="joe"),
    "wampcra": _hello(authmethods=["wampcra"], authid="joe"),
    "scram": _hello(authmethods=["wamp-scram"], authid="joe", authextra={"nonce": "abc", "channel_binding": None}),
    "cryptosign": _hello(authmethods=["cryptosign"], authid="joe", authextra={"pubkey": "00" * 32}),
    "resumable": _hello(resumable=True),
    "its session waits": _waiting,
    "resumed": _resumed,
    "sent away": _sent_away,
    "it does not read": _deaf,
    "the node does not serve": _listening,
}
NAMES: Final = tuple(SITUATIONS)
