"""Versions ("editions") of a simulated node's configuration file, which differ in permissions and roles.

Plain runs have one realm, one role and one port. Runs with operators add a realm template, and a rate-limited role on
its own port.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from tests.checkers.history import REPEATABLE
from tests.checkers.pace import PACES
from tests.simulation.nodes.client import REALM

HASTY = "hasty"
HASTY_PORT = 8081
LINGER_S = 1.0  # how long an empty templated realm stays open
_ALL: dict[str, Any] = {"call": True, "register": True, "publish": True, "subscribe": True}
_EVERYTHING = {"uri": "", "match": "prefix", "allow": _ALL}
_ROUTER = {"uri": "wamp.", "match": "prefix", "allow": {"call": True, "subscribe": True}}  # also to kill


@dataclass(frozen=True)
class Edition:
    """The settings that vary between configuration files. `history.Reload` explains the fields."""

    denied: tuple[tuple[str, str], ...] = ()
    roles: tuple[str, ...] = ()
    paced: bool = True

    def sections(self, operated: bool) -> dict[str, Any]:
        """Return the realm and listener sections of the configuration."""
        roles = [self._role("anonymous")]
        if not operated:
            realm = {"name": REALM, "roles": roles, "procedures": [{"uri": f"{REPEATABLE}*", "repeatable": True}]}
            return {"realms": [realm], "listeners": [_listener(8080, "anonymous")]}
        pace = PACES[HASTY]
        limits = {"session_messages_per_s": pace.per_s, "session_messages_burst": pace.burst}
        if HASTY not in self.roles:
            roles.append({**self._role(HASTY), **({"limits": limits} if self.paced else {})})
        tenant = {"name": "anonymous", "permissions": [_EVERYTHING]}
        return {
            "realms": [{"name": REALM, "roles": roles}],
            "realm_templates": [{"name": "tenants.*", "linger_s": LINGER_S, "roles": [tenant]}],
            "listeners": [_listener(8080, "anonymous"), _listener(HASTY_PORT, HASTY)],
        }

    def _role(self, name: str) -> dict[str, Any]:
        prefixes = dict.fromkeys(prefix for _, prefix in self.denied)
        less = [{"uri": prefix, "match": "prefix", "allow": self._allowed(prefix)} for prefix in prefixes]
        return {"name": name, "permissions": [_EVERYTHING, _ROUTER, *less]}

    def _allowed(self, prefix: str) -> dict[str, bool]:
        return {action: (action, prefix) not in self.denied for action in _ALL}


PLAIN = Edition()


def _listener(port: int, role: str) -> dict[str, Any]:
    return {"endpoint": f"tcp:{port}", "auth": {"anonymous": {"role": role}}}
