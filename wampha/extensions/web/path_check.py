r"""Refuse request paths that another server could resolve to a place outside their configured prefix.

Each prefix is an entry of a listener's `paths`. Servers read a path in different ways. Some decode `%2F`, treat `\` as
`/`, merge `//`, drop `;parameters` or resolve `..`. A backend gets the path as the client wrote it, so the path must be
harmless under every such reading.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from http import HTTPStatus
from typing import Final

from wampha.extensions.web.refusal import Refused

AMBIGUOUS: Final = re.compile(rb"[%\\;]|/[/.]")  # all servers agree on a path without these
_SEPARATOR: Final = re.compile(rb"[/\\]")
_PARAMETERS: Final = re.compile(rb"[;\0].*", re.DOTALL)  # a server written in C also stops at NUL
_PARAMETER_WITH_SEPARATOR: Final = re.compile(rb"[^;]*;.*[/\\]", re.DOTALL)
_NO_NAMES: Final = (b"", b".", b"..")


def check_form(path: bytes) -> None:
    """Raise Refused unless the request target is an absolute path or `*` (RFC 9112, section 3.2)."""
    if (path[:1] != b"/" and path != b"*") or b"#" in path:
        raise Refused(HTTPStatus.BAD_REQUEST, "The path must start with / and must not contain #.")


def check_below(
    segments: Sequence[bytes], sections: Iterable[Sequence[bytes]], exact: Iterable[Sequence[bytes]]
) -> None:
    """Raise Refused if a backend could read the path as one that the matched route does not cover.

    `segments` is the part of the path after the route's prefix. It must neither leave that prefix, nor lead to a more
    specific route. `sections` (prefixes) and `exact` (single paths) are those routes, relative to the matched one.
    """
    depth = 0  # the lowest of all readings: only the first piece of a segment surely leads down
    for segment in segments:
        pieces = _pieces((segment,))
        if pieces[0] not in _NO_NAMES:
            depth += 1
        depth -= pieces.count(b"..")
        if depth < 0:
            raise Refused(HTTPStatus.BAD_REQUEST, "The path leaves its configured prefix. Send it without `..`.")
    pieces = _pieces(segments)
    names = _names(segments)
    # A server may also skip names: before `..`, within a parameter, or as the host in `//host/path`.
    skips = b".." in pieces or pieces[:1] == [b""] or any(map(_PARAMETER_WITH_SEPARATOR.match, segments))
    for paths, covers_below in ((sections, True), (exact, False)):
        for path in map(_names, paths):
            if skips:
                could_match = _in_order(path, names)
            elif covers_below:
                could_match = path == names[: len(path)]
            else:
                could_match = path == names
            if could_match:
                raise Refused(
                    HTTPStatus.BAD_REQUEST,
                    "The path is ambiguous and could match another route. Send it in normalized form.",
                )


def _pieces(segments: Iterable[bytes]) -> list[bytes]:
    """Split path segments at every separator that some server accepts, and drop `;parameters`."""
    return [_PARAMETERS.sub(b"", piece) for segment in segments for piece in _SEPARATOR.split(segment)]


def _names(segments: Iterable[bytes]) -> list[bytes]:
    return [piece for piece in _pieces(segments) if piece not in _NO_NAMES]


def _in_order(wanted: Iterable[bytes], names: Iterable[bytes]) -> bool:
    remaining = iter(names)
    return all(name in remaining for name in wanted)
