"""Check that operators, browsers and authenticators can log in, and that files with secrets are private."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from wampha.config.checks.selection import Found, Problem, as_section, of_auths, select
from wampha.config.mqtt import MQTT
from wampha.config.schema import is_secret
from wampha.config.yaml_document import Document

_COOKIE_METHODS: Final = ("ticket", "wampcra", "scram", "cryptosign")  # logins that a cookie can repeat


def check_operators(data: Any) -> Iterator[Problem]:
    """Reject a dashboard operator that has no password of its own and cannot borrow one from a listener.

    Such an operator uses the listeners' ticket principal of the same name. That principal must exist, and must be equal
    on all listeners that have it.
    """
    for path, operators in select(data, "monitoring", "auth", "operators"):
        for name, operator in as_section(operators).items():
            if not isinstance(operator, dict) or any(operator.get(key) for key in ("ticket", "ticket_hash")):
                continue
            found = [principal for _, principal in of_auths(data, "ticket", "principals", str(name))]
            if not found or any(each != found[0] for each in found):
                cause = "the listeners have different ticket principals" if found else "no ticket principal exists"
                yield (*path, name), f"has no password, and {cause} with this name; add ticket_hash (`wampha hash`)"


def check_cookies(data: Any) -> Iterator[Problem]:
    """Check that cookies have a method for the first login, a suitable transport, and TLS if their settings need it."""
    for path, cookie in of_auths(data, "cookie"):
        _, auth = next(select(data, *path[:-1]))
        is_login = not isinstance(cookie, dict) or cookie.get("login") is not False
        if is_login and not any(auth.get(method) for method in _COOKIE_METHODS):
            yield path, f"needs another method for the first login; add one of {', '.join(_COOKIE_METHODS)}"
        _, listener = next(select(data, *path[:2]))
        protocols = listener.get("protocols")
        if MQTT in path:
            yield path, "does not work with MQTT; remove it"
        elif isinstance(protocols, tuple) and "websocket" not in protocols and "paths" not in path:
            yield path, "works only with WebSocket, which this listener does not accept"
        encrypted = listener.get("tls") or str(listener.get("endpoint")).startswith("ssl:")
        if not isinstance(cookie, dict) or encrypted or cookie.get("secure"):
            continue
        if cookie.get("same_site") == "none":
            yield (*path, "same_site"), "may be none only with a tls section, or secure: true behind a proxy with TLS"
        if str(cookie.get("name", "")).startswith("__"):
            yield (*path, "name"), "may begin with __ only with a tls section, or secure: true behind a proxy with TLS"


def warn_of_authenticators(document: Document) -> Iterator[Problem]:
    """Warn if no client could log in to register the dynamic authenticator.

    That is the case if every login method for WAMP needs a dynamic authenticator, and the node has no components.
    """
    dynamic: list[Found] = []
    for path, auth in of_auths(document.data):
        _, listener = next(select(document.data, *path[:2]))
        is_for_wamp = MQTT not in path and (listener.get("protocols") != (MQTT,) or listener.get("paths"))
        for method, section in as_section(auth).items():
            if method in ("cookie", "reasons") or section is None:
                continue
            uri = section.get("authenticator") if isinstance(section, dict) and not section.get("tokens") else None
            if uri is not None and not str(uri).startswith("wampha."):  # those run inside the node
                dynamic.append(((*path, method, "authenticator"), uri))
            elif is_for_wamp:
                return
    if isinstance(document.data, dict) and document.data.get("components"):
        return
    for path, uri in dynamic:
        yield (
            path,
            f"no client can register {uri} on this node, because every login needs an authenticator; run its provider "
            "under `components`, or give the provider a static ticket on another listener",
        )


def warn_of_secret_files(document: Document) -> Iterator[Problem]:
    """Warn if a secret comes from a `{file: ...}` that all users can read."""
    for path, name in document.world_readable.items():
        if is_secret(path):
            yield path, world_readable_warning(name)


def world_readable_warning(name: str) -> str:
    return f"all users on this machine can read {name}; to prevent that, run: chmod o= {name}"
