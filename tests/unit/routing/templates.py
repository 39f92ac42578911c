"""Routers that open realms from templates."""

from __future__ import annotations

from typing import Any

from tests.support.core import ALL, Node
from tests.support.default_rules import rules_with
from wampha.auth.steps import CallProcedure, ProcedureResult
from wampha.routing.access.auth_calls import AuthCall
from wampha.routing.rules.permissions import Permission, Permissions
from wampha.routing.rules.realm_rules import RealmTemplate

MEANT = Permission("wampha.", "prefix", frozenset(("call",)))
STATIC = rules_with("realm1", {"user": Permissions((ALL,))})
LINGER_S = 60.0


def template(pattern: str = "tenants.", match: str = "prefix", **more: Any) -> RealmTemplate:
    roles = more.pop("roles", {"user": Permissions((ALL, MEANT))})
    return RealmTemplate(match, pattern, rules_with("", roles, linger_s=LINGER_S, **more))


def templated(node: Node, *templates: RealmTemplate) -> Node:
    node.router.reconfigure([STATIC], templates or (template(),))
    return node


def there(node: Node) -> set[str]:
    """Return the names of the realms that are open on the node."""
    return set(node.router._realms) - {"realm1", "realm2"}


def pass_s(node: Node, seconds: float) -> None:
    for _ in range(round(seconds)):
        node.tick(1.0)


def asks(node: Node, realm: str, told: list[ProcedureResult]) -> None:
    """Make this node call the authenticator for a login."""
    question = AuthCall(CallProcedure(realm, "com.authenticate", ()), told.append, may_wait=False)
    node.router.session_manager.authentication.questions.ask(question)
