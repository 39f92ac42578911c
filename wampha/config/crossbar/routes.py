"""Apply a proxy worker's `routes` to its logins.

A Crossbar proxy admits a client only if it has a route for the client's realm and role. Wampha's listeners have no such
list, so a login must lead only to realms and roles with a route.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from wampha.config.crossbar.part import Part


class Routes:
    """The realms and roles that a worker's clients can join. Without `routes`, those are all."""

    def __init__(self, worker: Part, realms: Iterable[Mapping[str, Any]]) -> None:
        """`realms` are the converted realms of all workers."""
        self._worker: Final = worker
        self._all: Final = {(realm["name"], role["name"]) for realm in realms for role in realm["roles"]}
        self._routed = self._all
        if "routes" in worker:
            self._routed = {(realm, role) for realm, roles in worker.named_parts("routes") for role in roles}

    def admits(self, login: Part, role: str | None = None, realm: str | None = None) -> bool:
        """Return False, and add a note, if no client of a login has a route. Record an error if only some have one.

        Omit `role` and `realm` if the login can lead to any, as with an authenticator.
        """
        possible = {pair for pair in self._all if realm in (None, pair[0]) and role in (None, pair[1])}
        unrouted = possible - self._routed
        if not unrouted:
            return True
        if unrouted == possible:
            login.note("is left out, because the proxy has no route for its role", missing=False)
            return False
        example_realm, example_role = min(unrouted)
        self._worker.fail(
            "routes",
            f'cannot be enforced by Wampha: a login could lead to the role "{example_role}" in realm '
            f'"{example_realm}", which has no route. If you accept that, add the route, or remove `routes`',
        )
        return True
