"""Declare the arguments of a router procedure that changes or deletes something, and refuse all others.

An ignored argument may have been meant to limit the change, as in `wampha.history.clear` with `{"weeks": 4}`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

_OPTIONS: Final = "options"


class Signature(NamedTuple):
    """The names that a procedure accepts. Its handler checks the values."""

    ids: tuple[str, ...] = ()  # the first arguments; as keywords they may end in `_id`, as in Crossbar.io
    arguments: tuple[str, ...] = ()  # the further ones, by position or by name
    keywords: tuple[str, ...] = ()  # only by name
    options: tuple[str, ...] = ()  # the keys of the argument `options`
    is_crossbars: bool = False  # Crossbar.io has the procedure, and discards a caller's keyword `details`

    def problem(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str | None:
        """Return the reason to refuse a call with these arguments, or None if the handler reads them all."""
        positional = (*self.ids, *self.arguments)
        if len(args) > len(positional):
            return f"Argument {len(positional) + 1} is surplus."
        given = dict(zip(positional, args, strict=False))
        aliases = {f"{name}_id": name for name in self.ids}
        for keyword, value in kwargs.items():
            if keyword == "details" and self.is_crossbars:
                continue
            name = aliases.get(keyword, keyword)
            if name not in (*positional, *self.keywords):
                return f"The keyword {keyword!r:.80} is unknown."
            if name in given:
                return f"The argument `{name}` is given twice."
            given[name] = value
        return self._unknown_option(given.get(_OPTIONS))

    def _unknown_option(self, options: object) -> str | None:
        if isinstance(options, dict):
            for name in options:
                if name not in self.options:
                    return f"The option {name!r:.80} is unknown."
        return None

    def describe(self) -> str:
        """Return the accepted names as a sentence."""
        parts = [f"The arguments are: {', '.join((*self.ids, *self.arguments))}."]
        if self.keywords:
            parts.append(f"The further keywords are: {', '.join(self.keywords)}.")
        if self.options:
            parts.append(f"The object `{_OPTIONS}` may have: {', '.join(self.options)}.")
        return " ".join(parts)
