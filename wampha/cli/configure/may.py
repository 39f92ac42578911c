"""`wampha may`: check if a role is allowed an action, and show the permission that decides."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click

from wampha.cli.exit_status import CommandFailed, Exit
from wampha.config.checks.selection import select
from wampha.config.crossbar.file import is_node_file
from wampha.config.crossbar.load import examine as examine_crossbar
from wampha.config.error_messages import did_you_mean
from wampha.config.load import examine
from wampha.config.mqtt import MQTT
from wampha.config.realms import Realm, Role
from wampha.config.rules import permission_of, rules_of
from wampha.config.schema import Settings
from wampha.config.section import parse_stars, with_stars
from wampha.config.yaml_document import Document, PathInFile, read
from wampha.errors import ConfigError, InvalidUri, NotAuthorized
from wampha.extensions.mqtt.topics import Naming, name_in_uris
from wampha.extensions.mqtt.wire.packets import Violation
from wampha.extensions.mqtt.wire.strings import check_filter, check_topic
from wampha.limits import Limits
from wampha.names.authids import CLIENT_ID, PLACEHOLDER, has_placeholder, uri_component
from wampha.names.patterns import PatternIndex
from wampha.names.uplinks import UPLINKS
from wampha.names.uri import EXACT, MATCHES, OPEN_PROCEDURES, PRESENCE_LIST, UriRules, is_reserved
from wampha.routing.rules.auth_procedures import AuthProcedure
from wampha.routing.rules.feeds import SUBSCRIBE, is_feed, permission_for
from wampha.routing.rules.permissions import ACTIONS, REST, VERBS, Permission, Permissions, verdict_of
from wampha.routing.rules.realm_rules import RealmRules

# Meta API procedures that change state. They need an explicit permission: see `Permissions.require_explicit`.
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
        "wampha.history.clear",
        "wampha.history.delete",
        "wampha.retained.clear",
        "wampha.session.claim",
    )
)
_DISCLOSURES: Final = {
    "call": "callees see the caller's identity",
    "publish": "subscribers see the publisher's identity",
}


@dataclass(frozen=True, slots=True)
class _RoleEntry:
    """A role, its realm or realm template, and its path in the configuration file."""

    path: PathInFile
    realm: Realm
    role: Role
    rules: RealmRules

    @property
    def name(self) -> str:
        kind = "realm template" if self.path[0] == "realm_templates" else "realm"
        return f"{kind} {self.realm.name}"


@click.command()
@click.argument("role")
@click.argument("action", type=click.Choice(ACTIONS))
@click.argument("uri")
@click.option("-c", "--config", "path", required=True, type=click.Path(path_type=Path), help="the configuration file")
@click.option("-r", "--realm", help="the realm, needed if several have the role; it may come from a realm template")
@click.option("--match", type=click.Choice(MATCHES), help="how to match URI; default: * works as in permissions")
@click.option("--authid", help="the user's verified name, for permissions with {authid}; URI may contain {authid} too")
@click.option("--mqtt", is_flag=True, help="answer for an MQTT client: URI is an MQTT topic or topic filter")
@click.option("--client-id", default="", help="with --mqtt: the client id, for permissions with {client_id}")
def may(
    *,
    role: str,
    action: str,
    uri: str,
    path: Path,
    realm: str | None,
    match: str | None,
    authid: str | None,
    mqtt: bool,
    client_id: str,
) -> None:
    """Check if ROLE may perform an action on URI, and show the permission that decides.

    The command only reads the configuration file, which may also be Crossbar.io's. If URI is a pattern, it checks all
    URIs that match.

    The exit status is 0 if the action is allowed and 1 if it is not. It is 2 if the file gives no answer: the file is
    invalid, the role or realm is unknown, or the role's authorizer decides.

    \b
        wampha may guest call com.example.add -c config.yaml
        wampha may guest subscribe 'com.example.*' -c config.yaml --realm realm1
        wampha may guest subscribe 'user.{authid}.inbox' --authid ann@example.com -c config.yaml
        wampha may guest subscribe 'user/aa:bb/#' --authid aa:bb --mqtt -c config.yaml
        wampha may anonymous call com.example.add -c .crossbar/config.json
    """
    settings, document = _load(path)
    entry = _find_role(settings, role, realm)
    spell = name_in_uris if mqtt else uri_component
    name = spell(authid) if authid else ""
    if client_id and not mqtt:
        raise CommandFailed(Exit.USAGE, "only MQTT clients have a client id; add --mqtt")
    if mqtt:
        uri = uri.replace(CLIENT_ID, client_id or CLIENT_ID)
        match, pattern = _from_mqtt(settings, action, uri.replace(PLACEHOLDER, authid or PLACEHOLDER), match)
        uri = with_stars(match, pattern)
    else:
        uri = uri.replace(PLACEHOLDER, name or PLACEHOLDER)
        match, pattern = (match, uri) if match else parse_stars(uri)
    _check_uri(entry.realm, match, pattern)
    if action == SUBSCRIBE and match == EXACT and is_feed(pattern):
        action, pattern = permission_for(match, pattern)
        uri = pattern
    reserved = _reserved(entry, realm, match, pattern) if action == "register" else None
    allowed, reasons = _decide(
        entry, document, action, match, pattern, names=(name, client_id and name_in_uris(client_id))
    )
    if allowed is None and not reserved:
        raise CommandFailed(Exit.USAGE, f"in {entry.name} the authorizer {entry.role.authorizer} decides for {role}")
    if reserved and allowed is not False:
        allowed = False
        reasons = [f"{reserved.uri} is {reserved.purpose.title}: clients need a permission that names it"]
    answer = "yes: {} may" if allowed else "no: {} may not"
    click.echo(f"{answer.format(role)} {VERBS.get(action, action)} {uri} in {entry.name}")
    for reason in (*reasons, *_describe_name(entry.role, name)):
        click.echo(f"  {reason}")
    if not allowed:
        raise SystemExit(int(Exit.FAILED))


def _load(path: Path) -> tuple[Settings, Document | None]:
    try:
        if is_node_file(path):
            return examine_crossbar(path).settings, None
        return examine(path).settings, read(path)
    except ConfigError as error:
        raise CommandFailed(Exit.USAGE, "\n".join(map(str, error.problems))) from None


def _from_mqtt(settings: Settings, action: str, text: str, match: str | None) -> tuple[str, str]:
    """Return the WAMP pattern whose permission decides on a topic or filter, at the first listener with MQTT."""
    if match or action not in ("publish", SUBSCRIBE):
        raise CommandFailed(Exit.USAGE, "--mqtt works only for publish and subscribe, and without --match")
    try:
        (check_filter if action == SUBSCRIBE else check_topic)(text)
    except Violation as error:
        raise CommandFailed(Exit.USAGE, str(error)) from None
    dots = next((each.mqtt.dots for each in settings.listeners if MQTT in each.protocols), None)
    return Naming(dots == "separator").patterns_of(text).parts[0]


def _describe_name(role: Role, name: str) -> Sequence[str]:
    if not any(has_placeholder(each.uri, (PLACEHOLDER,)) for each in role.permissions):
        return ()
    if not name:
        return ("this answer is for a session without a verified name; give a name with --authid",)
    return (f"{PLACEHOLDER} is {name}",)


def _find_role(settings: Settings, role: str, realm: str | None) -> _RoleEntry:
    """Find the role in `realm`, or in all realms if that is None. Raises CommandFailed unless exactly one matches."""
    of_realms, templates = rules_of(settings, settings.components)
    rules = {"realms": of_realms, "realm_templates": [each.rules for each in templates]}
    entries = [
        _RoleEntry((section, index, "roles", number), each, one, rules[section][index])
        for section, realms in (("realms", settings.realms), ("realm_templates", settings.realm_templates))
        for index, each in enumerate(realms)
        for number, one in enumerate(each.roles)
    ]
    if realm is not None:
        where = _find_realm(settings, realm)
        entries = [each for each in entries if each.path[:2] == where]
    found = [each for each in entries if each.role.name == role]
    if not found:
        role_names = sorted({each.role.name for each in entries})
        known = f"; choose from: {', '.join(role_names)}" if role_names else ""
        missing = "no realm has a role" if realm is None else f"realm {realm} has no role"
        raise CommandFailed(Exit.USAGE, f'{missing} "{role}"' + did_you_mean(role, role_names, otherwise=known))
    if len(found) > 1:
        names = ", ".join(each.name for each in found)
        raise CommandFailed(Exit.USAGE, f"several realms have this role; choose one with --realm: {names}")
    return found[0]


def _find_realm(settings: Settings, name: str) -> PathInFile:
    """Return the path in the file of the realm with this name, or else of the best matching realm template."""
    for section, realms in (("realms", settings.realms), ("realm_templates", settings.realm_templates)):
        for index, each in enumerate(realms):
            if each.name == name:
                return section, index
    templates: PatternIndex[int] = PatternIndex()
    for index, template in enumerate(settings.realm_templates):
        templates.add(*template.pattern, index)
    matching = [] if is_reserved(name) else templates.narrowest(name)
    if matching:
        return "realm_templates", matching[0]
    names = [each.name for each in (*settings.realms, *settings.realm_templates)]
    known = f"; choose from: {', '.join(names)}"
    raise CommandFailed(Exit.USAGE, f'there is no realm "{name}"' + did_you_mean(name, names, otherwise=known))


def _reserved(entry: _RoleEntry, realm: str | None, match: str, pattern: str) -> AuthProcedure | None:
    """Return a procedure that the pattern matches and that is reserved for other roles, or None."""
    rules = entry.rules
    for each in rules.auth_procedures:
        if each.realm in (None, realm or rules.name) and each.refuses(entry.role.name) and each.matches(match, pattern):
            return each
    return None


def _check_uri(realm: Realm, match: str, pattern: str) -> None:
    limits = Limits()
    strict = realm.uri_check == "strict"
    rules = UriRules(strict=strict, bytes_max=limits.uri_bytes_max, components_max=limits.uri_components_max)
    try:
        rules.check_pattern(match, pattern)
    except InvalidUri as error:
        raise CommandFailed(Exit.USAGE, str(error)) from None


def _decide(
    entry: _RoleEntry, document: Document | None, action: str, match: str, pattern: str, *, names: tuple[str, str]
) -> tuple[bool | None, Sequence[str]]:
    """Return (allowed, lines that explain why) for an action. `allowed` is None if the role's authorizer decides.

    `names` has the user's name and the client id as components of a URI. Each may be empty.
    """
    is_own = entry.role.relay and action == "publish" and pattern.startswith(f"{UPLINKS}{names[0]}.")
    if action in ("register", "publish") and is_reserved(pattern) and not is_own:
        return False, ["URIs that start with wamp. or wampha. are reserved for the router"]
    if action == "call" and match == EXACT and pattern in OPEN_PROCEDURES:
        if pattern == PRESENCE_LIST:
            return True, ["this procedure needs only the permission `presence` for the topic in its argument"]
        return True, ["this procedure needs no permission, because it serves only the caller's own session"]
    fixed = entry.rules.roles[entry.role.name].fixed
    if fixed is None:
        return None, ()
    permissions = fixed.for_name(names[0], str, names[1])
    filtered = action == "subscribe" and entry.realm.pattern_subscriptions != "whole"
    if REST in permissions.judge(action, match, pattern, mostly=filtered)[1]:
        return None, ()
    return _judge(entry, document, permissions, action=action, match=match, pattern=pattern)


def _judge(
    entry: _RoleEntry, document: Document | None, permissions: Permissions, *, action: str, match: str, pattern: str
) -> tuple[bool, Sequence[str]]:
    allowed, deciding = permissions.judge(action, match, pattern)
    reasons = [*_describe_permissions(entry, document, action, deciding)] or ["no permission of the role matches"]
    if not allowed and action == "subscribe" and entry.realm.pattern_subscriptions != "whole":
        mostly, granting = permissions.judge(action, match, pattern, mostly=True)
        if mostly or (entry.realm.pattern_subscriptions == "any" and match != EXACT and not entry.role.authorizer):
            granted = [*_describe_permissions(entry, document, action, granting if mostly else ())]
            return True, [*granted, *reasons, "so the router filters out events on the denied topics"]
    if not allowed and permissions.withholds(action, pattern):
        return False, [*reasons, "that is the router's task, so the role needs a permission for exactly this URI"]
    if not allowed:
        return False, reasons if match == EXACT else [
            *reasons,
            "the denial applies to some of the URIs that match the pattern",
        ]
    if action == "call" and pattern in CHANGING:
        try:
            permissions.require_explicit(action, pattern)
        except NotAuthorized as error:
            return False, [*reasons, f"but this procedure changes state: {error}"]
    verdict = verdict_of(deciding, action)
    if verdict.disclose:
        reasons.append(_DISCLOSURES[action])
    if verdict.trustlevel is not None:
        reasons.append(f"trustlevel {verdict.trustlevel}")
    if action in _DISCLOSURES and not is_reserved(pattern):
        reasons += (f"{check} checks the payload" for check in verdict.checks)
    return True, reasons


def _describe_permissions(
    entry: _RoleEntry,
    document: Document | None,
    action: str,
    deciding: Sequence[Permission],
) -> Iterator[str]:
    """Yield a line for each deciding permission, with its line number in the file if that is known."""
    configured = [permission_of(each) for each in entry.role.permissions]
    for permission in deciding:
        effect = "allows" if action in permission.allow else "refuses"
        if permission not in configured:
            yield "the role's `relay` allows it"
            continue
        if document is None:
            yield f'"{with_stars(permission.match, permission.uri)}" {effect} it'
            continue
        number = len(configured) - 1 - configured[::-1].index(permission)  # the last of equal permissions applies
        path = (*entry.path, "permissions", number)
        ((_, uri),) = select(document.data, *path, "uri")
        yield f'{document.file}:{document.line(path)}: "{uri}" {effect} it'
