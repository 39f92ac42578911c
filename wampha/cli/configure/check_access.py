"""The notes of `wampha check` on roles and operators that have less access than the file suggests."""

from __future__ import annotations

from collections.abc import Iterator

from wampha.config.rules import rules_of
from wampha.config.schema import Settings
from wampha.names.uri import EXACT
from wampha.routing.rules.permissions import VERBS, Authorizer, Permissions


def access_notes(settings: Settings) -> Iterator[str]:
    yield from _withheld_notes(settings)
    yield from _operator_notes(settings)


def _withheld_notes(settings: Settings) -> Iterator[str]:
    """Yield a note for each call or publication that a pattern matches, but that is only the router's task."""
    realms, templates = rules_of(settings, settings.components)
    sections = (*realms, *(each.rules for each in templates))
    functions = {each.procedure for each in settings.components}  # these refuse every caller except the router
    for realm, rules in zip((*settings.realms, *settings.realm_templates), sections, strict=True):
        calls = [("call", each.uri) for each in rules.auth_procedures if each.uri not in functions]
        publications = [("publish", queue.failed) for queue in realm.queues if queue.failed]
        for action, uri in dict.fromkeys((*calls, *publications)):
            roles = [f'"{name}"' for name, role in rules.roles.items() if _is_withheld(role, action, uri)]
            if roles:
                yield (
                    f'note: in realm "{realm.name}", a pattern does not let the role {", ".join(roles)} '
                    f"{VERBS.get(action, action)} {uri}, because that is the router's task. If a client must do it "
                    "too, give its role a permission for exactly that URI"
                )


def _is_withheld(role: Permissions | Authorizer, action: str, uri: str) -> bool:
    """Return True if the role may not do this, although all its permissions that decide the URI allow it."""
    if not role.fixed:
        return False
    for permissions in role.fixed.variants(EXACT, uri):
        allowed, deciding = permissions.judge(action, EXACT, uri)
        if not allowed and deciding and all(action in each.allow for each in deciding):
            return True
    return False


def _operator_notes(settings: Settings) -> Iterator[str]:
    """Yield notes if operators are confined to a realm, which may come from their ticket principals."""
    auth = settings.monitoring.auth if settings.monitoring else None
    if auth is None:
        return
    confined = []
    for name, operator in auth.operators.items():
        source = operator.credentials(name, (each for _, each in settings.auth_sections()))
        assert source is not None, "`check_operators` has passed"
        if operator.realm or source.realm:
            confined.append(name)
    if not confined:
        return
    yield (
        f"note: these operators see only their realm, and get no overview, status or problems: {', '.join(confined)}. "
        "For all realms, use an operator with its own `ticket_hash`, and without `realm`"
    )
    if auth.trusted_proxies:
        yield (
            "note: through monitoring.auth.trusted_proxies, /metrics needs a login, because an operator has a realm. "
            "Let Prometheus scrape each node directly"
        )
