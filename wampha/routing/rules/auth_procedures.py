"""Decide who may register the procedures that the router calls itself: authenticators, authorizers, codecs, workers.

Their callee decides who logs in and who may do what, or reads and replaces others' messages. So general permissions are
not enough to register them:

1. If a role's permission names the URI, or a `create` component provides it, only such roles may register it.
2. Otherwise every role with the `register` permission for it may register it, as in Crossbar.io, and `wampha check`
   warns. A pattern does not identify the provider: either the users or the backend may have the narrower one. So
   only a Crossbar.io file may have several such roles.

In case 2, only components may register it once a component has done so, and that component displaces
earlier clients. Components are the operator's own programs: they need only their role's permission.

An authenticator without `authenticator-realm` can admit a client to any realm. It is therefore reserved in all realms.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from wampha.errors import NotAuthorized
from wampha.names.patterns import matcher
from wampha.names.uri import EXACT
from wampha.routing.ports import Ports

COMPONENT: Final = "component"  # the authmethod of a component's session


class ProcedureWording(NamedTuple):
    """The words with which messages describe a kind of procedure, and what its callee can do."""

    title: str
    power: str


ACCESS: Final = ProcedureWording("an authenticator or authorizer", "decide about other clients' access")
CODEC: Final = ProcedureWording("a codec for MQTT payloads", "read and replace messages")
WORKER: Final = ProcedureWording("the procedure of a job queue", "read and discard jobs")


@dataclass(frozen=True, slots=True)
class AuthProcedure:
    """An authenticator, authorizer or codec, with the roles of one realm or realm template that may register it."""

    uri: str
    realm: str | None  # the only realm in which the router calls it; None: every realm with these rules
    key: tuple[str | int, ...]  # its path in the configuration
    permitted: frozenset[str]  # the roles whose permissions allow registering it
    providers: frozenset[str] | None  # the roles for which it is reserved; None: it is not reserved
    has_components: bool  # the realm has local components
    purpose: ProcedureWording = ACCESS

    @property
    def is_named(self) -> bool:
        """True if the configuration names the procedure's provider (case 1 above)."""
        return self.providers is not None

    def refuses(self, role: str) -> bool:
        """Return True if the configuration reserves registering this procedure for other roles than `role`."""
        return self.providers is not None and role not in self.providers

    def matches(self, match: str, pattern: str) -> bool:
        """Return True if a registration of this pattern could receive the procedure's calls."""
        return pattern == self.uri if match == EXACT else matcher(match, pattern)(self.uri)


class ReservedProcedures:
    """Stops sessions in one realm from registering authenticators and authorizers that are reserved for others."""

    def __init__(self, ports: Ports, realm: str) -> None:
        self._ledger: Final = ports.ledger
        self._realm: Final = realm
        self.procedures: Sequence[AuthProcedure] = ()
        self._component_uris: set[str] = set()  # URIs that a component has registered, on any node

    def adapt(self, procedures: Iterable[AuthProcedure]) -> None:
        """Replace the list of the realm's authenticators and authorizers after a configuration change.

        A URI that a component has registered stays reserved for components, even while the reload restarts that
        component. That ends if the realm has no component left, or the configuration now names a role for the URI.
        """
        self.procedures = [each for each in procedures if each.realm in (None, self._realm)]
        self._component_uris &= {each.uri for each in self.procedures if each.has_components and not each.is_named}

    def learn(self) -> bool:
        """Reserve for components each authenticator and authorizer that a component has registered on any node.

        Ordinary clients may then no longer register it. Skip those for which the configuration names a role. Return
        True if this call reserved a further URI.
        """
        known = len(self._component_uris)
        for each in self.procedures:
            if not each.is_named and each.uri not in self._component_uris and COMPONENT in self._authmethods(each.uri):
                self._component_uris.add(each.uri)
        return len(self._component_uris) > known

    def displaces(self, session: Any, match: str, uri: str) -> bool:
        """Return True if this REGISTER comes from a component and must evict the procedure's current callees.

        That applies to an authenticator or authorizer whose callees are all ordinary clients, unless the configuration
        names a role for it.
        """
        if match != EXACT or session.grant.authmethod != COMPONENT:
            return False
        methods = (
            self._authmethods(uri) if any(each.uri == uri and not each.is_named for each in self.procedures) else ()
        )
        return bool(methods) and COMPONENT not in methods

    def _authmethods(self, uri: str) -> set[str]:
        """Return the authmethods with which the procedure's callees, on all nodes, have logged in."""
        tables = self._ledger.tables
        row = tables.registration(self._realm, EXACT, uri)
        if not row:
            return set()
        sessions = (tables.session_table.get(self._realm, each.session) for each in row.callees)
        return {session.authmethod for session in sessions if session is not None}

    def refusal(self, session: Any, match: str, pattern: str) -> NotAuthorized | None:
        """Return the error if this registration could receive calls that are reserved for other sessions, or None."""
        if session.relays:  # it gets their calls only by naming the URI (protocol rule 633)
            match = EXACT
        for each in self.procedures:
            if (
                (each.refuses(session.authrole) or each.uri in self._component_uris)
                and session.grant.authmethod != COMPONENT
                and each.matches(match, pattern)
            ):
                return NotAuthorized(
                    f"{each.uri!r} is {each.purpose.title}. To register it, or a pattern that matches it, "
                    f"role {session.authrole!r} needs a permission for exactly this URI."
                )
        return None
