"""URLs for logs and messages, without the parts that may hold a secret: user, password, query and fragment."""

from __future__ import annotations

import re
from typing import Final

_SCHEME: Final = r"[A-Za-z][A-Za-z0-9+.-]{0,30}://"
# A colon that starts no port starts a password. That may hold an unescaped `/`, `?` or `#`, and ends at the last `@`.
_USER: Final = r"(?!unix:)[^/?#@:\[]*:(?!\d*(?:[/?#]|$)).*@|[^/?#]*@"
_PARTS: Final = re.compile(rf"({_SCHEME})?({_USER})?([^?#]*)(.*)", re.DOTALL)
_IN_TEXT: Final = re.compile(rf"{_SCHEME}\S+")


def shown_url(url: str) -> str:
    """Return only the scheme, host, port and path. Accepts malformed URLs."""
    scheme, _, place, _ = _parts(url)
    return scheme + place


def shown_error(text: str, url: str) -> str:
    """Return a library's error message about a request to `url`, without the secrets of that or any other URL."""
    _, user, _, query = _parts(url)
    text = text.replace(user, "").replace(query, "")
    return _IN_TEXT.sub(lambda found: shown_url(found[0]), text)


def _parts(url: str) -> tuple[str, ...]:
    found = _PARTS.fullmatch(url)
    assert found is not None, "every part is optional"
    return found.groups("")
