"""Parses and checks a client's HELLO, ABORT, AUTHENTICATE and GOODBYE with Autobahn's message classes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

import cbor2
from autobahn.wamp import message as autobahn_message
from autobahn.wamp.exception import InvalidUriError

from wampha.errors import MalformedUri, ProtocolViolation
from wampha.messages import validation
from wampha.messages.loading import reason_of

_HELLO: Final = 1
_ABORT: Final = 3
_AUTHENTICATE: Final = 5
_DETAILS_AT: Final = {_ABORT: 1, _AUTHENTICATE: 2, 6: 1}  # the position of the map that may be null or `[]`
_ROLES: Final = frozenset(("publisher", "subscriber", "caller", "callee"))
_MORE_FEATURES: Final = frozenset(
    ("call_cancelling", "call_reroute", "payload_passthru_mode", "progressive_call_invocations")
)
CLASSES: Final[Mapping[int, Any]] = {
    _HELLO: autobahn_message.Hello,
    _ABORT: autobahn_message.Abort,
    _AUTHENTICATE: autobahn_message.Authenticate,
    6: autobahn_message.Goodbye,
}


def read(message: list[Any]) -> Any:
    """Convert a decoded HELLO, ABORT, AUTHENTICATE or GOODBYE to Autobahn's class. Raises ProtocolViolation."""
    name = validation.SESSION_FORMS[message[0]]
    # Some clients send undefined for omitted values, even for a role's features. `authextra` is left unchanged.
    present = [_without_absent(element, 1) for element in message]
    at = _DETAILS_AT.get(message[0], len(present))
    if at < len(present) and validation.is_absent_map(present[at]):
        present[at] = {}
    if message[0] == _ABORT and validation.is_payload(message[3:]):
        del present[3:]  # ABORT may have a payload since 2023; the router ignores it
    if message[0] == _AUTHENTICATE and len(present) > 1 and type(present[1]) is not str:
        raise ProtocolViolation(
            "AUTHENTICATE needs a string as its signature: return one from `onchallenge` or `onChallenge`"
        )
    for element in present:
        if type(element) is dict and "roles" in element:
            element["roles"] = _known_roles(_without_absent(element["roles"], 3))
            _restore_empty_maps(element)
    try:
        parsed = CLASSES[message[0]].parse(present)
        if message[0] == _HELLO:
            _keep_features(parsed.roles, present[2])
        return parsed
    except InvalidUriError as error:
        raise MalformedUri(f"{name} cannot be read: {reason_of(error)}") from None
    except Exception as error:  # ProtocolError, InvalidUriError, AssertionError, TypeError, ...: Autobahn's checks
        raise ProtocolViolation(f"{name} cannot be read: {reason_of(error)}") from None


def is_impersonal(opening: Any) -> bool:
    """Return True for a HELLO without authid, authextra or resume data. Clients can share one parsed copy of it."""
    return type(opening) is autobahn_message.Hello and not (
        opening.authid or opening.authextra or opening.resume_token or opening.resume_session
    )


def _keep_features(roles: Mapping[str, Any], details: Mapping[str, Any]) -> None:
    # Autobahn's role classes drop unknown features. Also keep all announced features and the agent, by which
    # `routing/rules/client_features.py` recognizes some client libraries.
    for role, features in roles.items():
        announced = details["roles"][role].get("features", {})
        for name in _MORE_FEATURES.intersection(announced):
            if type(announced[name]) is bool:
                setattr(features, name, announced[name])
        features.announced = frozenset(name for name, value in announced.items() if value is True)
        features.agent = details.get("agent")
        features.former = details.get("x_former")  # for `routing/clients/login.py`


def _known_roles(roles: Any) -> Any:
    """Drop unknown client roles from a HELLO (basic profile, "Extensibility"), unless no role would remain."""
    known = {role: roles[role] for role in roles if role in _ROLES} if type(roles) is dict else {}
    return known or roles


def _restore_empty_maps(details: dict[str, Any]) -> None:
    """Replace `[]` in the maps of a HELLO, because PHP writes an empty map so."""
    if details.get("authextra") == []:
        details["authextra"] = {}
    roles = details["roles"]
    if type(roles) is not dict:
        return
    for name, role in roles.items():
        if role == []:
            roles[name] = {}
        elif type(role) is dict and role.get("features") == []:
            role["features"] = {}


def _without_absent(value: Any, levels: int) -> Any:
    if type(value) is not dict or not levels:
        return value
    return {
        key: _without_absent(item, levels - 1)
        for key, item in value.items()
        if item is not None and item is not cbor2.undefined
    }
