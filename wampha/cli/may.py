"""`wampha may`: whether a role may do something, and which line of the configuration says so."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click

from wampha.cli.exit_status import CommandFailed, Exit
from wampha.config.consistency import select
from wampha.config.crossbar.file import is_node_file
from wampha.config.crossbar.load import examine as examine_crossbar
from wampha.config.error_messages import did_you_mean
from wampha.config.load import examine
from wampha.config.schema import Realm, Role, Settings
from wampha.config.section import starred, with_stars
from wampha.config.yaml_document import Document, PathInFile, read
from wampha.errors import ConfigError, InvalidUri, NotAuthorized
from wampha.limits import Limits
from wampha.names.patterns import PatternIndex
from wampha.names.uri import EXACT, MATCHES, UriRules, is_reserved
from wampha.routing.access.permissions import ACTIONS, Permission, Permissions, verdict_of
from wampha.routing.realm_rules import rules_of

# Procedures of the meta API that change something, for which a permission must be meant: `Permissions.require_meant`.
CHANGING: Final = frozenset(
    (
        "wamp.registration.remove_callee",
        "wamp.session.kill",
        "wamp.session.kill_all",
        "wamp.session.kill_by_authid",
        "wamp.session.kill_by_authrole",
        "wamp.session.modify_details",
        "wamp.subscription.remove_subscriber",
        "wampha.authorizer.purge",
        "wampha.retained.clear",
    )
)
_DOING: Final = {"subscribe": "subscribe to", "publish": "publish to"}  # the others need no preposition
_TOLD_OF: Final = {"call": "callees are", "publish": "subscribers are"}  # whom a permission may tell who does it


@dataclass(frozen=True, slots=True)
class _Place:
    """A role of a realm, and where the file has it."""

    path: PathInFile
    realm: Realm
    role: Role

    @property
    def name(self) -> str:
        kind = "realm template" if self.path[0] == "realm_templates" else "realm"
        return f"{kind} {self.realm.name}"


@click.command()
@click.argument("role")
@click.argument("action", type=click.Choice(ACTIONS))
@click.argument("uri")
@click.option("-c", "--config", "path", required=True, type=click.Path(path_type=Path), help="the configuration file")
@click.option("-r", "--realm", help="the realm, if several have the role; one of a template, too")
@click.option("--match", type=click.Choice(MATCHES), help="what URI is; without it, stars say it as in the file")
def may(*, role: str, action: str, uri: str, path: Path, realm: str | None, match: str | None) -> None:
    """Tell whether ROLE may ACTION URI, and which permission of a configuration file decides it.

    \b
    The exit status is 0 if it may and 1 if not. It is 2 if the file does not say: there is no such role or
    realm, something is wrong with the file, or the role has an authorizer. Of a pattern it is told whether
    the role may do so with everything that matches. Of a Crossbar.io node's configuration it tells how it is
    judged here. Nothing is started.

    \b
        wampha may guest call com.example.add -c config.yaml
        wampha may guest subscribe 'com.example.*' -c config.yaml --realm realm1
        wampha may anonymous call com.example.add -c .crossbar/config.json
    """
    document = None
    try:
        if is_node_file(path):
            settings = examine_crossbar(path).settings
        else:
            settings, document = examine(path).settings, read(path)
    except ConfigError as error:
        raise CommandFailed(Exit.USAGE, "\n".join(map(str, error.problems))) from None
    place = _place(settings, role, realm)
    match, pattern = (match, uri) if match else starred(uri)
    _check(place.realm, match, pattern)
    reserved = _reserved(settings, place, realm, match, pattern) if action == "register" else None
    if place.role.authorizer and not reserved:
        raise CommandFailed(Exit.USAGE, f"in {place.name} the authorizer {place.role.authorizer} decides for {role}")
    allowed, reasons = _judged(place, document, action, match, pattern)
    if reserved and (allowed or place.role.authorizer):
        allowed, reasons = (
            False,
            [f"{reserved} is an authenticator or authorizer: clients need a permission that names it"],
        )
    said = "yes: {} may" if allowed else "no: {} may not"
    click.echo(f"{said.format(role)} {_DOING.get(action, action)} {uri} in {place.name}")
    for reason in reasons:
        click.echo(f"  {reason}")
    if not allowed:
        raise SystemExit(int(Exit.FAILED))


def _place(settings: Settings, role: str, realm: str | None) -> _Place:
    """The role as it holds in the realm; CommandFailed if that cannot be said."""
    places = [
        _Place((section, index, "roles", number), each, one)
        for section, realms in (("realms", settings.realms), ("realm_templates", settings.realm_templates))
        for index, each in enumerate(realms)
        for number, one in enumerate(each.roles)
    ]
    if realm is not None:
        where = _section(settings, realm)
        places = [each for each in places if each.path[:2] == where]
    found = [each for each in places if each.role.name == role]
    if not found:
        there = sorted({each.role.name for each in places})
        known = f"; there are: {', '.join(there)}" if there else ""
        where_not = f"realm {realm}" if realm is not None else "no realm"
        has = "has no role" if realm is not None else "has a role"
        raise CommandFailed(Exit.USAGE, f'{where_not} {has} "{role}"' + did_you_mean(role, there, otherwise=known))
    if len(found) > 1:
        names = ", ".join(each.name for each in found)
        raise CommandFailed(Exit.USAGE, f"several have this role, say which by --realm: {names}")
    return found[0]


def _section(settings: Settings, name: str) -> PathInFile:
    """Where the file has a realm: among those of its own name, or the template whose rules hold for it."""
    for section, realms in (("realms", settings.realms), ("realm_templates", settings.realm_templates)):
        for index, each in enumerate(realms):
            if each.name == name:
                return section, index
    templates: PatternIndex[int] = PatternIndex()
    for index, template in enumerate(settings.realm_templates):
        templates.add(*template.pattern, index)
    fitting = [] if is_reserved(name) else templates.narrowest(name)
    if fitting:
        return "realm_templates", fitting[0]
    names = [each.name for each in (*settings.realms, *settings.realm_templates)]
    known = f"; there are: {', '.join(names)}"
    raise CommandFailed(Exit.USAGE, f'there is no realm "{name}"' + did_you_mean(name, names, otherwise=known))


def _reserved(settings: Settings, place: _Place, realm: str | None, match: str, pattern: str) -> str | None:
    """Return an authenticator or authorizer that matches the pattern and is reserved for other roles."""
    realms, templates = rules_of(settings, settings.components)
    index = int(place.path[1])
    rules = realms[index] if place.path[0] == "realms" else templates[index].rules
    for each in rules.auth_procedures:
        if each.realm in (None, realm or rules.name) and each.refuses(place.role.name) and each.matches(match, pattern):
            return each.uri
    return None


def _check(realm: Realm, match: str, pattern: str) -> None:
    limits = Limits()
    rules = UriRules(
        strict=realm.uri_check == "strict",
        bytes_max=limits.uri_bytes_max,
        components_max=limits.uri_components_max,
    )
    try:
        rules.check_pattern(match, pattern)
    except InvalidUri as error:
        raise CommandFailed(Exit.USAGE, str(error)) from None


def _judged(
    place: _Place, document: Document | None, action: str, match: str, pattern: str
) -> tuple[bool, Sequence[str]]:
    """Whether the role may, and a line for each reason."""
    if action in ("register", "publish") and is_reserved(pattern):
        return False, ["names that begin with wamp. or wampha. are the router's"]
    stated = [Permission.of(each) for each in place.role.permissions]
    permissions = Permissions(stated)
    allowed, deciding = permissions.judge(action, match, pattern)
    reasons = [*_rules(place, document, action, stated, deciding)] or ["no permission of the role matches"]
    if not allowed and action == "subscribe" and place.realm.pattern_subscriptions == "filtered":
        mostly, granting = permissions.judge(action, match, pattern, mostly=True)
        if mostly:
            granted = [*_rules(place, document, action, stated, granting)]
            return True, [*granted, *reasons, "so events on some of these topics do not come"]
    if not allowed:
        return False, reasons if match == EXACT else [*reasons, "and that holds for some of these names"]
    if action == "call" and pattern in CHANGING:
        try:
            permissions.require_meant(action, pattern)
        except NotAuthorized as error:
            return False, [*reasons, f"but it changes something: {error}"]
    verdict = verdict_of(deciding, action)
    if verdict.disclose:
        reasons.append(f"{_TOLD_OF[action]} told who does it")
    if verdict.trustlevel is not None:
        reasons.append(f"trustlevel {verdict.trustlevel}")
    return True, reasons


def _rules(
    place: _Place, document: Document | None, action: str, stated: Sequence[Permission], deciding: Sequence[Permission]
) -> Iterator[str]:
    """The permissions that decide, as the file has them."""
    for permission in deciding:
        does = "allows" if action in permission.allow else "refuses"
        if document is None:
            yield f'"{with_stars(permission.match, permission.uri)}" {does} it'
            continue
        number = len(stated) - 1 - stated[::-1].index(permission)  # of equal ones the last holds
        path = (*place.path, "permissions", number)
        ((_, uri),) = select(document.data, *path, "uri")
        yield f'{document.file}:{document.line(path)}: "{uri}" {does} it'


COMMANDS: Final = {"may": may}
