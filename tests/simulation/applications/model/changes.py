"""An operator's changes to the deployment of an application."""

from __future__ import annotations

from typing import Any

import msgspec


class Changes(msgspec.Struct, frozen=True, omit_defaults=True):
    """Further settings, by their place in the file. `a | b` has the changes of both."""

    top_level: dict[str, Any] = msgspec.field(default_factory=dict)
    limits: dict[str, Any] = msgspec.field(default_factory=dict)
    realm: dict[str, Any] = msgspec.field(default_factory=dict)
    roles: dict[str, Any] = msgspec.field(default_factory=dict)  # for each role
    user_role: dict[str, Any] = msgspec.field(default_factory=dict)
    authorized_role: dict[str, Any] = msgspec.field(default_factory=dict)  # for the role that has an authorizer
    has_second_instance: bool = False  # each service has copies on at least two nodes

    def __or__(self, other: Changes) -> Changes:
        return Changes(*(getattr(self, name) | getattr(other, name) for name in self.__struct_fields__))


UNCHANGED = Changes()
