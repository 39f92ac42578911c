"""The sessions of roles with `relay`, which pass messages on between sites (protocol rules 630, 631)."""

from __future__ import annotations

from typing import Any, Final

from wampha.errors import InvalidArgument, NotAuthorized
from wampha.messages.model import NO_OPTIONS, Options
from wampha.messages.options import FORWARD_FOR
from wampha.names.uplinks import FIRST_MS, UPLINKS, WAITED_MS, own_prefix
from wampha.names.uri import check_not_reserved
from wampha.routing.rules.auth_procedures import COMPONENT
from wampha.routing.rules.realm_rules import RealmRules
from wampha.routing.sessions.session import Session
from wampha.state.session_table import SessionRow
from wampha.state.tables import Tables

_SENDER_TYPES: Final = {"session": int, "authid": str, "authrole": str}
_TIME_MS_MAX: Final = 253_402_300_799_999  # the end of the year 9999, after which libraries have no dates


def check_is_relay(session: Session) -> None:
    """Raise NotAuthorized unless the session can work as an uplink. Called for requests with the option `x_relay`."""
    if not session.relays:
        raise NotAuthorized(f"The role {session.authrole!r} lacks `relay: true`, which an uplink needs. Add it.")
    if not session.grant.verified:
        raise NotAuthorized("An uplink needs a verified name. Log in with a ticket, a key or a certificate.")


def owns(session: Session, name: str) -> bool:
    """Return True if the session is an uplink, and this topic or session key is one of its own."""
    return session.relays and session.grant.verified and name.startswith(own_prefix(session.authid))


def is_own_bookkeeping(session: Session, topic: str) -> bool:
    """Return True if this site's own uplink publishes one of its own topics."""
    return owns(session, topic) and session.grant.authmethod == COMPONENT


def check_own_or_unreserved(publisher: Session, topic: str) -> None:
    """Raise InvalidUri for a reserved topic, unless it belongs to the publisher."""
    if not owns(publisher, topic):
        check_not_reserved(topic)


def earlier_senders(relay: Session, options: Options) -> Options:
    """Return the detail `forward_for` for a relay's PUBLISH or CALL. Raise WampError if that option is not valid."""
    senders = options.get(FORWARD_FOR)
    if not senders or type(senders[-1]) is not dict or senders[-1].get("authid") != relay.authid:
        return NO_OPTIONS  # Crossbar.io's links don't name themselves
    check_is_relay(relay)
    if not all(map(_is_sender, senders)):  # Autobahn would end the receiver's session
        raise InvalidArgument("Each entry of `forward_for` must have only an id `session`, `authid` and `authrole`.")
    return {FORWARD_FOR: senders}


def earlier_times(options: Options) -> Options:
    """Return the details that say when an uplink's event was first stored. Raise WampError if one is no time."""
    times = {name: options[name] for name in (FIRST_MS, WAITED_MS) if name in options}
    for name, time_ms in times.items():
        if type(time_ms) is not int or not 0 <= time_ms <= _TIME_MS_MAX:
            raise InvalidArgument(f"The option `{name}` must be milliseconds, as an integer that is not negative.")
    return times


def _is_sender(entry: Any) -> bool:
    return type(entry) is dict and {key: type(value) for key, value in entry.items()} == _SENDER_TYPES


def admits_sites(rules: RealmRules) -> bool:
    """Return True if a realm has a role with `relay`, other than those of its own uplinks."""
    return any(not role.startswith(UPLINKS) for role in rules.relay_roles)


def connected_sites(tables: Tables, rules: RealmRules) -> dict[str, list[SessionRow]]:
    """Return the sessions of other sites' uplinks in a realm, on all nodes, by authid. This reads each session."""
    sites: dict[str, list[SessionRow]] = {}
    if not admits_sites(rules):
        return sites
    for row in tables.session_table.within(rules.name).values():
        if row.authrole in rules.relay_roles and row.authmethod != COMPONENT:
            sites.setdefault(row.authid, []).append(row)
    return sites
