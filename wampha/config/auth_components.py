"""Find the components that serve authenticators and authorizers, and advise on running them on every node.

No setting says which component registers a procedure. So this module infers that from the components' roles and source
files, and its results are only advice.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from wampha.config.components import ComponentSettings, source_text
from wampha.config.rules import rules_of
from wampha.config.schema import Settings
from wampha.routing.rules.auth_procedures import ACCESS, AuthProcedure

_SHARE: Final = 'register it with invoke="roundrobin"'
_GUIDE: Final = 'docs/migrate/crossbar.md, "3. Run the authenticator on every node"'


class _Hosted(NamedTuple):
    """An authenticator or authorizer, and the components that may register it."""

    uri: str
    components: Sequence[ComponentSettings]

    @property
    def names(self) -> str:
        return " or ".join(f'"{each.name}"' for each in self.components)


def singleton_advice(settings: Settings) -> Iterator[str]:
    """Yield advice for each authenticator and authorizer that only components with `run: one` may serve."""
    for hosted in _hosted(settings):
        if all(each.run == "one" for each in hosted.components):
            yield (
                f"if {hosted.names} serves {hosted.uri}, the logins or requests that it decides wait for seconds "
                f"whenever its node stops. Unless it keeps state, delete its `run: one`, and {_SHARE}. See {_GUIDE}"
            )


def unshared_advice(settings: Settings) -> Iterator[str]:
    """Yield advice for each authenticator and authorizer that runs on every node, but seems not to be shared."""
    for hosted in _hosted(settings):
        for component in hosted.components:
            source = source_text(component)
            if component.run == "each" and hosted.uri in source and "invoke" not in source.lower():
                yield (
                    f'"{component.name}" runs on every node, but its source does not seem to share {hosted.uri}. Only '
                    f"one instance then serves it, and may have no successor; {_SHARE}. See {_GUIDE}"
                )


def _hosted(settings: Settings) -> Iterator[_Hosted]:
    realms, _ = rules_of(settings, settings.components)
    functions = {each.procedure for each in settings.components}  # these share their procedure themselves
    found: dict[str, list[tuple[str, AuthProcedure]]] = {}  # URI -> each realm's name and rule for it
    for rules in realms:
        for procedure in rules.auth_procedures:
            if procedure.purpose is ACCESS and procedure.uri not in functions:
                found.setdefault(procedure.uri, []).append((rules.name, procedure))
    for uri, procedures in found.items():
        roles = {(realm, role) for realm, each in procedures for role in each.permitted}
        permitted = [each for each in settings.components if (each.realm, each.role) in roles]
        with_own_login = [each for each in settings.components if each.role is None]
        naming = [each for each in (*permitted, *with_own_login) if uri in source_text(each)]
        if components := naming or permitted or with_own_login:
            yield _Hosted(uri, components)
