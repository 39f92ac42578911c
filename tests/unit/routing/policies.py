"""Build permissions and realms, and reload a router with them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from tests.support.core import ALL, Node
from tests.support.default_rules import rules_with
from wampha.routing.rules.permissions import ACTIONS, Permission, Permissions
from wampha.routing.rules.realm_rules import RealmRules

REVOCABLE = {"subscriber": ("subscription_revocation",), "callee": ("registration_revocation",)}
AUTHORIZE = "com.authorize"


def allowed(uri: str, *actions: str, match: str = "prefix") -> Permission:
    return Permission(uri, match, frozenset(actions or ACTIONS))


def realm1(user: Iterable[Permission] | None = (ALL,), **more: Any) -> RealmRules:
    """Role `user` with these permissions, or none at all; role `other` may do everything."""
    roles: dict[str, Any] = {"other": Permissions((ALL,)), **more.pop("roles", {})}
    if user is not None:
        roles["user"] = Permissions(user)
    return rules_with("realm1", roles, **more)


def rules(node: Node) -> list[RealmRules]:
    return [realm.rules for realm in node.router._realms.values()]


def configure(node: Node, user: Any) -> None:
    first, *others = rules(node)
    node.router.reconfigure([replace(first, roles={**first.roles, "user": user}), *others])
