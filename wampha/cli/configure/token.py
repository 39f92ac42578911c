"""`wampha token`: explain how a configuration treats a login token, or sign one."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
import jwt
from jwt.algorithms import HMACAlgorithm

from wampha.auth.steps import Grant
from wampha.cli.escapes import escape_controls
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.config.load import examine
from wampha.config.schema import Settings
from wampha.config.text import decoded
from wampha.config.tokens import TokenIssuer, listed
from wampha.config.yaml_document import PathInFile
from wampha.errors import ConfigError, SessionRefused
from wampha.extensions.tokens.checker import FixedKeys, TokenChecker, issuer_lists
from wampha.extensions.tokens.fetch import Source, fetch
from wampha.extensions.tokens.keys import KeysUnusable, keys_of
from wampha.extensions.tokens.token import TOKEN_BYTES_MAX, Token, looks_like_token, parse, shown


@click.command()
@click.argument("file", default="-")
@click.option("-c", "--config", "path", required=True, type=click.Path(path_type=Path), help="the configuration file")
@click.option("-r", "--realm", help="the realm that the client requests; default: the issuer's realm, or the first")
@click.option("--sign", "user", metavar="NAME", help="print a token for this user instead; the issuer needs a secret")
@click.option("--issuer", help="with --sign: the entry of `tokens`; default: the first with a secret")
@click.option("--role", help="with --sign: the user's role; default: the issuer's `role`, or the first of its `roles`")
@click.option("--seconds", type=click.IntRange(1, 10**9), help="with --sign: the token's lifetime; default: 3600")
def token(*, file: str, path: Path, realm: str | None, user: str | None, **signing: Any) -> None:
    """Check the login token (JWT) in FILE or on standard input, and show its name and role, or why it is refused.

    The command needs no running node. It fetches the issuer's keys as a node does. It prints the token's claims, but
    never the token. With --sign, it prints a new token for trials and tests.

    The exit status is 0 if a node would accept the token and 1 if not. It is 2 if the configuration is invalid or the
    keys cannot be fetched.

    \b
        wampha token token.txt -c config.yaml
        wampha token -c config.yaml --realm shop < token.txt
        wampha token -c config.yaml --sign alice > token.txt
    """
    if user is not None and file == "-":
        click.echo(_sign(_load(path), user, realm, **signing))
        return
    if user is not None or any(signing.values()):
        raise click.UsageError("--issuer, --role and --seconds need --sign, and --sign takes no FILE")
    settings = _load(path)
    ticket = _read(file)
    checker = _checker(settings, {})
    try:
        parsed = parse(ticket)
        _show(parsed)
        fallback, _ = checker.issuer_of(list(settings.tokens), parsed)
    except SessionRefused as refused:
        _say(f"refused: {refused.cause}")
        raise SystemExit(int(Exit.FAILED)) from None
    places = _places(settings, checker, parsed) or {fallback: []}
    accepted = False
    for name, where in places.items():
        cause = _judge(settings, name, ticket, realm, where)
        if cause is None:
            accepted = True
        elif len(places) > 1:
            _say(f"refused by tokens.{name}: {cause}")
        else:
            _say(f"refused: {cause}")
    if not accepted:
        raise SystemExit(int(Exit.FAILED))


def _sign(
    settings: Settings, user: str, realm: str | None, *, issuer: str | None, role: str | None, seconds: int | None
) -> str:
    """Return a token that the issuer's settings accept for this user and role."""
    name = _signing_entry(settings, issuer)
    section = settings.tokens[name]
    realm = realm or section.realm or settings.realms[0].name
    role = role or section.role or next(iter(section.roles.values()))
    if role != section.role and role not in section.roles.values():
        raise CommandFailed(Exit.USAGE, f"tokens.{name} does not give the role {role}; see its role and roles")
    claims = _claims(section, user=user, realm=realm, role=role, lifetime_s=seconds or 3600)
    jwk = HMACAlgorithm.to_jwk(listed(section.secret)[0], as_dict=True)
    ticket = jwt.encode(claims, jwt.PyJWK(jwk), "HS256")  # PyJWT 2.16 deprecates a raw key, and 2.15 lacks `jwt.Key`
    checker = _checker(settings, {name: FixedKeys.of(section)})
    try:
        next(checker.steps([name], ticket, realm), None)
    except SessionRefused as refused:
        raise CommandFailed(Exit.FAILED, f"a node would refuse this token: {refused.cause}") from None
    return ticket


def _signing_entry(settings: Settings, issuer: str | None) -> str:
    """Return the name of the first entry of `tokens` that has a secret, and is the `issuer` if one is given."""
    for name, section in settings.tokens.items():
        if section.secret and issuer in (None, name):
            return name
    where = f"tokens.{issuer} does not exist or has no" if issuer else "no entry of tokens has a"
    raise CommandFailed(Exit.USAGE, f"{where} secret to sign with; get a token from the provider, or add a secret")


def _claims(section: TokenIssuer, *, user: str, realm: str, role: str, lifetime_s: int) -> dict[str, Any]:
    now = int(time.time())
    claims: dict[str, Any] = {"iss": listed(section.issuer)[0], "iat": now, "exp": now + lifetime_s}
    for name, accepted in section.require.items():
        claims[name] = listed(accepted)[0]
    _add_claim(claims, listed(section.audience_claim), listed(section.audience)[0])
    _add_claim(claims, listed(section.authid_claim), user)
    if section.realm_claim:
        _add_claim(claims, listed(section.realm_claim), realm)
    values_for_role = [value for value, given in section.roles.items() if given == role]
    if values_for_role:
        _add_claim(claims, listed(section.role_claim), values_for_role[0])
    return claims


def _add_claim(claims: dict[str, Any], path: tuple[str, ...], value: str) -> None:
    """Set the claim at a path of nested names. If it already has another value, make it a list of both."""
    *parents, name = path
    for parent in parents:
        claims = claims.setdefault(parent, {})
    if name in claims and claims[name] != value:
        claims[name] = [claims[name], value]
    else:
        claims[name] = value


def _checker(settings: Settings, keys: Mapping[str, FixedKeys]) -> TokenChecker:
    return TokenChecker(settings, keys, lambda: time.time_ns() // 1_000_000)


def _load(path: Path) -> Settings:
    try:
        settings = examine(path).settings
    except ConfigError as error:
        raise CommandFailed(Exit.USAGE, "\n".join(map(str, error.problems))) from None
    if not settings.tokens:
        raise CommandFailed(Exit.USAGE, f"{path} has no section tokens, so it accepts no token")
    return settings


def _read(file: str) -> str:
    if looks_like_token(file):
        raise CommandFailed(Exit.USAGE, "give the token in a file or on standard input; other users can see arguments")
    try:
        with click.open_file(file, "rb") as stream:
            return decoded(stream.read(4 * TOKEN_BYTES_MAX)).strip().strip("\"'")
    except OSError as error:  # the name may be an opaque token
        raise CommandFailed(Exit.USAGE, f"cannot read the token's file: {error.strerror}") from None
    except ValueError:
        raise CommandFailed(Exit.USAGE, "the token's file is not UTF-8; save it as UTF-8") from None


def _keys(settings: Settings, name: str) -> FixedKeys:
    section = settings.tokens[name]
    try:
        return FixedKeys(keys_of(fetch(Source.of(section)).jwks)) if section.fetches else FixedKeys.of(section)
    except KeysUnusable as error:
        raise CommandFailed(Exit.USAGE, f"the keys of tokens.{name} are not available: {error}") from None


def _show(parsed: Token) -> None:
    _say(f"algorithm {parsed.algorithm}, key {shown(parsed.header.get('kid'))}, claims:")
    for name, value in parsed.claims.items():
        if isinstance(value, dict) and value:
            for key, inner in value.items():
                _say(f"  [{name}, {key}]: {shown(inner)}")
        else:
            _say(f"  {name}: {shown(value)}")


def _places(settings: Settings, checker: TokenChecker, parsed: Token) -> dict[str, list[PathInFile]]:
    """Return the entries of `tokens` that would check this token, each with the `auth` sections that choose it."""
    found: dict[str, list[PathInFile]] = {}
    for path, names in issuer_lists(settings):
        with suppress(SessionRefused):
            name, _ = checker.issuer_of(names, parsed)
            found.setdefault(name, []).append(path)
    return found


def _judge(settings: Settings, name: str, ticket: str, realm: str | None, places: list[PathInFile]) -> str | None:
    """Check the token with one entry of `tokens`. Print the result and return None, or return why it is refused."""
    checker = _checker(settings, {name: _keys(settings, name)})
    requested_realm = realm or settings.tokens[name].realm or settings.realms[0].name
    try:
        next(checker.steps([name], ticket, requested_realm))
    except SessionRefused as refused:
        return refused.cause
    except StopIteration as end:  # fixed keys need no step
        grant: Grant = end.value
    for section in settings.realms:
        role_names = [role.name for role in section.roles]
        if section.name == realm and grant.authrole not in role_names:
            return f"the token is valid, but realm {realm} has no role {grant.authrole}"
    accepting = [text for path in places if (text := _describe(settings, path, name, grant.authrole))]
    if not accepting:
        return f"the token is valid for tokens.{name} with role {grant.authrole}, but nothing accepts that"
    left_s = grant.expires_ms / 1000 - time.time()
    _say(f"accepted by tokens.{name}: authid {grant.authid}, role {grant.authrole}, for {left_s:.0f} s")
    _say(f"  at {', '.join(accepting)}")
    return None


def _describe(settings: Settings, path: PathInFile, name: str, role: str) -> str | None:
    """Name the listener, HTTP path or dashboard at this place in the file. Return None if the role has no access."""
    if path[0] == "monitoring":
        assert settings.monitoring and settings.monitoring.auth, "the path leads there"
        access = settings.monitoring.auth.tokens[name].get(role)
        return f"the dashboard ({access})" if access else None
    listener = settings.listeners[int(path[1])]
    if "mqtt" in path:
        return f"{listener.endpoint} (MQTT)"
    if "paths" in path:
        http_path = listener.paths[int(path[3])].path
        return f"{listener.endpoint} {http_path}"
    return listener.endpoint


def _say(line: str) -> None:
    click.echo(escape_controls(line.encode(errors="backslashreplace").decode()))
