"""Find the rules that one configuration has for a realm's name."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from wampha.errors import InvalidUri
from wampha.limits import Limits
from wampha.names.patterns import PatternIndex
from wampha.names.uri import EXACT, UriRules, is_reserved
from wampha.routing.rules.realm_rules import RealmRules, RealmTemplate


class RealmCatalog:
    """The static realms and the templates of one configuration."""

    def __init__(self, realms: Iterable[RealmRules], templates: Iterable[RealmTemplate], limits: Limits) -> None:
        self.static: Final = {each.name: each for each in realms}
        self._templates: Final[PatternIndex[RealmTemplate]] = PatternIndex()
        for template in templates:
            self._templates.add(template.match, template.pattern, template)
        self.patterns: Final = {(each.match, each.pattern) for each in self._templates}
        self._names: Final = UriRules(
            strict=False, bytes_max=limits.uri_bytes_max, components_max=limits.uri_components_max
        )

    def rules_for(self, name: str) -> RealmRules | None:
        """Return the rules with which the named realm would open, or None if it is unknown."""
        if name in self.static:
            return self.static[name]
        template = self.template(name)
        return None if template is None else template.named(name)

    def template(self, name: str) -> RealmTemplate | None:
        """Return the most specific template that matches a realm name, or None. Invalid names match none.

        If neither of two templates covers the other, the one that is literal at their first difference wins.
        """
        if not self._templates or is_reserved(name):
            return None
        try:
            self._names.check_pattern(EXACT, name)
        except InvalidUri:
            return None
        return next(iter(self._templates.narrowest(name)), None)
