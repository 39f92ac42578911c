"""Check the section `tokens`, and the places that use it, for `wampha check`."""

from __future__ import annotations

import ssl
from collections.abc import Iterator
from itertools import combinations, product
from typing import Final
from urllib.parse import urlsplit

from wampha.config.checks.names import token_uses
from wampha.config.checks.selection import Problem
from wampha.config.schema import Settings
from wampha.config.tokens import TokenIssuer, listed, url_problem
from wampha.config.yaml_document import Document
from wampha.extensions.tokens.checker import FixedKeys, issuer_lists
from wampha.extensions.tokens.fetch import tls_context
from wampha.extensions.tokens.keys import KeysUnusable
from wampha.extensions.tokens.token import looks_like_token

_GOOGLE: Final = "https://accounts.google.com"
_ENTRA_HOSTS: Final = ("login.microsoftonline.", "sts.windows.net")
_ANY_TENANT: Final = ("common", "organizations", "consumers", "{tenantid}")


def report(document: Document, settings: Settings) -> None:
    used = {name for _, name in token_uses(document.data)}
    for name, section in settings.tokens.items():
        for keys, message in (*_key_problems(section), *_name_problems(section), *_prefix_problems(name, settings)):
            document.report(("tokens", name, *keys), message)
        for keys, message in _entry_warnings(name, section, is_used=name in used):
            document.warn(("tokens", name, *keys), message)
    for path, message in (*_fixed_tickets(settings), *_dashboard_problems(settings), *_hidden_entries(settings)):
        document.report(path, message)


def _entry_warnings(name: str, section: TokenIssuer, *, is_used: bool) -> Iterator[Problem]:
    if not is_used:
        yield (), f"is unused; give a listener: auth: {{ticket: {{tokens: [{name}]}}}}"
    admits_every_user = not section.require and section.role is not None
    if admits_every_user and _GOOGLE in listed(section.issuer):
        yield (), "admits every Google account; to limit it, add require: {hd: your.domain}"


def _name_problems(section: TokenIssuer) -> Iterator[Problem]:
    if _has_unverified_email(section):
        message = "is email, which Entra ID does not verify, so a user could get another's name; use oid"
        yield ("authid_claim",), f"{message}, or add require: {{xms_edov: true}}"


def _has_unverified_email(section: TokenIssuer) -> bool:
    is_entra = any(host in issuer for issuer in listed(section.issuer) for host in _ENTRA_HOSTS)
    return is_entra and listed(section.authid_claim) == ("email",) and "xms_edov" not in section.require


def _hidden_entries(settings: Settings) -> Iterator[Problem]:
    """Find entries that never get a token, because an earlier one in the same list has their issuer and audience."""
    for path, names in issuer_lists(settings):
        known = {name: settings.tokens[name] for name in names if name in settings.tokens}
        for (first, earlier), (name, later) in combinations(known.items(), 2):
            if _accepted(later) <= _accepted(earlier):
                message = f'"{name}" never gets a token here, because "{first}" has the same issuer and audience'
                yield path, f"{message}; give it another audience, or its own listener or path"


def _accepted(section: TokenIssuer) -> set[tuple[object, ...]]:
    return set(product(listed(section.issuer), [listed(section.audience_claim)], listed(section.audience)))


def _fixed_tickets(settings: Settings) -> Iterator[Problem]:
    for path, auth in settings.auth_sections():
        if not auth.ticket or not auth.ticket.tokens:
            continue
        for name, principal in auth.ticket.principals.items():
            if looks_like_token(principal.ticket or ""):
                message = "has the form of a token, so it would be checked as one; choose another ticket"
                yield (*path, "ticket", "principals", name, "ticket"), message


def _dashboard_problems(settings: Settings) -> Iterator[Problem]:
    if not settings.monitoring or not settings.monitoring.auth:
        return
    for name, access in settings.monitoring.auth.tokens.items():
        section = settings.tokens.get(name)
        if section is None:
            continue
        path = ("monitoring", "auth", "tokens", name)
        if section.realm or section.realm_claim:
            yield path, "is limited to a realm, but the dashboard shows all; give operators their own entry of tokens"
        given_roles = (section.role, *section.roles.values())
        for role in access:
            if role not in given_roles:
                yield (*path, role), f'tokens.{name} gives nobody the role "{role}"'


def _key_problems(section: TokenIssuer) -> Iterator[Problem]:
    if not section.fetches:
        yield from _fixed_key_problems(section)
        return
    if section.jwks_url is not None:
        if problem := url_problem(section.jwks_url, allow_http=section.allow_http):
            yield ("jwks_url",), problem
    elif problem := _discovery_problem(section):
        yield ("issuer",), problem
    if section.proxy is not None and not section.proxy.startswith("http://"):
        yield ("proxy",), "should be a URL such as http://proxy:3128"
    if section.ca is not None:
        try:
            tls_context(section.ca)
        except (ssl.SSLError, ValueError):
            yield ("ca",), "should be certificates in PEM; to read a file, use {file: PATH}"


def _discovery_problem(section: TokenIssuer) -> str | None:
    """Return why OpenID Connect discovery cannot work at the issuer's URL, or None."""
    url = listed(section.issuer)[0]
    if problem := url_problem(url, allow_http=section.allow_http):
        return f"{problem}; or set jwks_url, public_keys or secret"
    if "/.well-known/" in url:
        return "should be the tokens' iss claim, without /.well-known/ and the rest"
    tenant = urlsplit(url).path.removeprefix("/").partition("/")[0]
    if "microsoftonline" in url and tenant in _ANY_TENANT:
        return "should name one tenant by its id; add an entry for each further tenant"
    return None


def _looks_like_key(secret: str) -> bool:
    return "-----BEGIN" in secret or secret.startswith(("ssh-", '{"'))


def _fixed_key_problems(section: TokenIssuer) -> Iterator[Problem]:
    if any(_looks_like_key(secret) for secret in listed(section.secret)):
        yield ("secret",), "looks like a key, and anybody who knows a public key could sign with it; use public_keys"
    try:
        FixedKeys.of(section)
    except KeysUnusable as error:
        yield ("public_keys",), str(error)


def _prefix_problems(name: str, settings: Settings) -> Iterator[Problem]:
    """Reject an entry with the prefix of an earlier one, unless both take their names from the same issuer's claim."""
    section = settings.tokens[name]
    for other_name, other in settings.tokens.items():
        if other_name == name:
            return
        if other.authid_prefix == section.authid_prefix and not _have_same_users(other, section):
            message = f'could give its users the same names as "{other_name}"; add authid_prefix: "{name}:"'
            yield (), message


def _have_same_users(one: TokenIssuer, other: TokenIssuer) -> bool:
    same_issuer: bool = listed(one.issuer)[0] == listed(other.issuer)[0]
    return same_issuer and listed(one.authid_claim) == listed(other.authid_claim)
