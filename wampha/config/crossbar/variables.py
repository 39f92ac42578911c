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


class Variables:
    """The variable resolver. Without an environment, it produces references, for a file that is loaded later."""

    def __init__(self, environment: Mapping[str, str] | None = None) -> None:
        self._environment: Final = environment

    @property
    def known(self) -> bool:
        """True if variables are expanded now, and False if they become references."""
        return self._environment is not None

    def value(self, name: str) -> str | Reference | None:
        """Return a variable's value (None if unset), or a reference if there is no environment."""
        return Reference(env=name) if self._environment is None else self._environment.get(name)

    def path(self, path: str) -> str:
        """Expand the variables in a path, and keep unset ones. Without an environment, normalize them to `${NAME}`."""

        def expand(found: re.Match[str]) -> str:
            name = found[1] or found[2]
            return f"${{{name}}}" if self._environment is None else self._environment.get(name, found[0])

        return _IN_PATH.sub(expand, path)

    def text(self, text: str) -> str | Reference:
        """Wrap a string built from `value` and `path` in a reference, if it still contains variables."""
        return Reference(env=text) if self._environment is None and _IN_TEXT.search(text) else text


def embed(value: str | int | Reference) -> str:
    """Format a value for use inside a longer string. A reference becomes `${NAME}`."""
    return f"${{{value['env']}}}" if isinstance(value, Reference) else str(value)


def example(reference: Reference, numbers: dict[str, int]) -> str:
    """Return an example value for validating a reference. Each embedded variable becomes a distinct port number."""
    name = reference["env"]
    if not _IN_TEXT.search(name):
        return "a reference"
    return _IN_TEXT.sub(lambda found: str(numbers.setdefault(found[1], 10_000 + len(numbers))), name)
