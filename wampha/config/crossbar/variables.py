"""Expand environment variables in a Crossbar configuration.

Crossbar accepts `$NAME` as a whole port, `${NAME}` as a whole secret, and both forms anywhere in a Unix socket path.
All other values are literal.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

PORT: Final = re.compile(r"\$([A-Za-z_]\w*)")
SECRET: Final = re.compile(r"\$\{(.+)\}")
_IN_PATH: Final = re.compile(r"\$(?:(\w+)|\{([^}]*)\})", re.ASCII)
_IN_TEXT: Final = re.compile(r"\$\{([^}]*)\}")  # the syntax inside Wampha's `{env: ...}`


class Reference(dict[str, str]):
    """A Wampha reference to the environment: `{env: NAME}` or `{env: "text with ${NAME}"}`."""

    EXAMPLE = "a reference"  # a valid value for the setting that has it


class Variables:
    """Expands environment variables. Without an environment, it returns `{env: ...}` for the converted file instead."""

    def __init__(self, environment: Mapping[str, str] | None = None) -> None:
        self._environment: Final = environment

    @property
    def known(self) -> bool:
        """True if variables are expanded now, and False if they become `{env: ...}` in the converted file."""
        return self._environment is not None

    def value(self, name: str) -> str | Reference | None:
        """Return a variable's value (None if unset), or `{env: NAME}` if variables are not expanded now."""
        return Reference(env=name) if self._environment is None else self._environment.get(name)

    def path(self, path: str) -> str:
        """Expand the variables in a file path, and keep unset ones. Without an environment, write each as `${NAME}`."""

        def expand(found: re.Match[str]) -> str:
            name = found[1] or found[2]
            return f"${{{name}}}" if self._environment is None else self._environment.get(name, found[0])

        return _IN_PATH.sub(expand, path)

    def text(self, text: str) -> str | Reference:
        """Return `{env: text}` if `text` has `${NAME}` variables that are not expanded now, otherwise `text`."""
        return Reference(env=text) if self._environment is None and _IN_TEXT.search(text) else text


def embed(value: str | int | Reference) -> str:
    """Format a value for use inside a longer string. `{env: NAME}` becomes `${NAME}`."""
    return f"${{{value['env']}}}" if isinstance(value, Reference) else str(value)


def example(reference: Reference, numbers: dict[str, int]) -> str:
    """Return a placeholder, so that a setting with `{env: ...}` can be validated without the environment.

    Each `${NAME}` in a longer string becomes its own port number, kept in `numbers`, so that endpoints stay distinct.
    """
    name = reference["env"]
    if not _IN_TEXT.search(name):
        return reference.EXAMPLE
    return _IN_TEXT.sub(lambda found: str(numbers.setdefault(found[1], 10_000 + len(numbers))), name)
