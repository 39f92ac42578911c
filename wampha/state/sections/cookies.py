"""The snapshot section with login cookies."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

import msgspec

from wampha.state.commands import Identity, Incarnation
from wampha.state.cookie_table import Cookie
from wampha.state.sections.base import Section, SnapshotStart
from wampha.state.tables import Tables

_NO_IDENTITY: Final = Identity("", "", "", b"")


class CookiesPiece(msgspec.Struct, frozen=True, array_like=True, tag=10):
    rows: list[Cookie]


class CookieSection(Section):
    """The snapshot section with the login cookies.

    Its first row is not a cookie: the digest is empty, and `ends` holds the current period of the expiry clock.
    """

    piece = CookiesPiece

    def rows(self, tables: Tables) -> list[tuple[str, list[Cookie]]]:
        cookies = tables.cookies
        return [("", [Cookie(b"", _NO_IDENTITY, cookies.period), *cookies] if cookies.period or len(cookies) else [])]

    def pack(self, realm: str, row: Cookie, start: SnapshotStart) -> tuple[object, ...]:
        return (row.digest, row.identity, row.ends, row.void)

    def restore(self, rows: Sequence[Cookie], tables: Tables, members: Sequence[Incarnation]) -> None:
        for row in rows:
            if row.digest:
                tables.cookies.put(row)
            else:
                tables.cookies.period = row.ends
