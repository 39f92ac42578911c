"""An operator's changes to the deployment of an application."""

from __future__ import annotations

from typing import Any

import msgspec


class Changes(msgspec.Struct, frozen=True, omit_defaults=True):
    """Further settings, by their place in the file. `a | b` has the changes of both."""

    limits: dict[str, Any] = msgspec.field(default_factory=dict)
    realm: dict[str, Any] = msgspec.field(default_factory=dict)
    user_role: dict[str, Any] = msgspec.field(default_factory=dict)

    def __or__(self, other: Changes) -> Changes:
        return Changes(*(getattr(self, name) | getattr(other, name) for name in self.__struct_fields__))


UNCHANGED = Changes()
