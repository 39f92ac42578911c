"""Convert authenticators of type `function`. Crossbar calls them inside its router; Wampha runs each as a component.

They are registered in a realm that no client can join, because their results may contain secrets.
"""

from __future__ import annotations

import itertools
import json
import re
from collections.abc import Collection, Mapping
from types import NoneType
from typing import Any, Final

from wampha.config.components import check_function
from wampha.config.crossbar.comments import Added
from wampha.config.crossbar.part import Part

_NOT_IN_A_NAME: Final = re.compile(r"[^A-Za-z0-9_-]+")
_NAME_MAX: Final = 60  # leaves room for a number


class Names:
    def __init__(self) -> None:
        self._taken: Final[set[str]] = set()

    def take(self, preferred: str) -> str:
        """Reserve and return a valid, unique component name that is as close as possible to `preferred`."""
        base = _NOT_IN_A_NAME.sub("-", preferred).strip("-_")[:_NAME_MAX] or "component"
        name = _unique(base, self._taken)
        self._taken.add(name)
        return name


class Functions:
    """Converts authenticators of type `function` to components. Those with identical settings share one component."""

    def __init__(self, names: Names, realms: Collection[str], roles: Collection[str]) -> None:
        """Choose names for the authenticators' private realm and role that are not among `realms` and `roles`."""
        self._names: Final = names
        self._realm: Final = _unique("authenticators", {*realms, *roles})  # also the name of its only role
        self._components: Final[dict[str, dict[str, Any]]] = {}  # settings as JSON -> component
        self.program_settings: Mapping[str, Any] = {}  # directory and environment of the current router

    def method(self, part: Part) -> dict[str, Any]:
        """Convert a function authenticator and add its component. Return {} if the function's name is malformed."""
        create = part.take("create", str)
        config = part.take("config", (Mapping, NoneType), {})
        part.skip("expose_controller", "Wampha has no controller; the function gets None instead")
        part.ignore("authenticator-realm", "authenticator-role")  # the function joins no realm in Crossbar
        part.close()
        try:
            check_function(create or "")
        except ValueError as error:
            part.note(f"create {error}")
            return {}
        assert create is not None
        settings = {"create": create, **({"extra": dict(config)} if config else {}), **self.program_settings}
        component = self._components.setdefault(json.dumps(settings, sort_keys=True, default=str), {})
        if not component:
            name = self._names.take(create.split(".")[-2])
            component |= {"name": name, "create": create, "procedure": f"authenticate.{name}"}
            component |= {"realm": self._realm, "role": self._realm, **settings}
            part.notes.origins.add(component, part.path, {"extra": (*part.path, "config")})
        return {"type": "dynamic", "authenticator": component["procedure"], "authenticator-realm": self._realm}

    def components(self) -> list[dict[str, Any]]:
        return list(self._components.values())

    def realms(self) -> list[dict[str, Any]]:
        """Return the private realm for the authenticators, or [] if there are none."""
        offers = Added(
            {"uri": "authenticate.*", "allow": {"register": True}},
            "authenticators of type `function` register in this realm, which no client can join.",
        )
        return (
            [{"name": self._realm, "roles": [{"name": self._realm, "permissions": [offers]}]}]
            if self._components
            else []
        )


def _unique(preferred: str, taken: Collection[str]) -> str:
    names = itertools.chain([preferred], (f"{preferred}-{number}" for number in itertools.count(2)))
    return next(name for name in names if name not in taken)
