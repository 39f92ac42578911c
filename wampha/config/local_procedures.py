"""Find the authenticators, authorizers and payload checks that run inside the node, and report those that it lacks."""

from __future__ import annotations

from collections.abc import Iterator

from wampha.config.error_messages import did_you_mean
from wampha.config.plugins import PREFIX
from wampha.config.schema import Settings
from wampha.config.yaml_document import Document, PathInFile


def uses(settings: Settings) -> Iterator[tuple[PathInFile, str]]:
    """Yield the key and URI of each authenticator, authorizer and payload check."""
    for section in ("realms", "realm_templates"):
        for index, realm in enumerate(getattr(settings, section)):
            for number, role in enumerate(realm.roles):
                key = (section, index, "roles", number)
                if role.authorizer:
                    yield (*key, "authorizer"), role.authorizer
                for at, permission in enumerate(role.permissions):
                    if permission.payload:
                        yield (*key, "permissions", at, "payload"), permission.payload
    for path, auth in settings.auth_sections():
        for name, method in auth:
            if uri := getattr(method, "authenticator", None):
                yield (*path, name, "authenticator"), uri


def report(document: Document, settings: Settings) -> None:
    """Report URIs that name no plug-in, and unused plug-ins. The plug-ins' extension checks the functions."""
    names = [plugin.name for plugin in settings.plugins]
    used = {uri.removeprefix(PREFIX).partition(".")[0] for _, uri in uses(settings) if uri.startswith(PREFIX)}
    for index, name in enumerate(names):
        if name not in used:
            remedy = f"name a function in a permission or login, as in: payload: {PREFIX}{name}.FUNCTION"
            document.warn(("plugins", index), f"is unused, so it checks nothing; {remedy}")
    for key, uri in uses(settings):
        if uri.startswith(PREFIX):
            name = uri.removeprefix(PREFIX).partition(".")[0]
            if name not in names:
                remedy = f"; add it, as in: plugins: [{{name: {name}, module: {name}.wasm}}]"
                # A file without plug-ins and checks may be older than they are, and must still start.
                add = document.report if names or key[-1] == "payload" else document.warn
                add(key, f'there is no plug-in "{name}"' + did_you_mean(name, names, otherwise=remedy))
        elif key[-1] == "payload":
            document.report(key, f"should be a plug-in's function, as in {PREFIX}NAME.FUNCTION")
        elif uri.startswith("wampha."):
            document.warn(
                key,
                f"the node does not offer {uri}, and clients cannot register below wampha., so each request fails; "
                f"choose another URI, or a plug-in's function, as in {PREFIX}NAME.FUNCTION",
            )
