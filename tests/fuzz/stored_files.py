"""Fuzz the reading of backups and journals.

The input's first byte chooses its form. Form 0 is the file itself. The others are records that get correct checksums,
which a mutation would never find: form 1 for a backup, 2 and 3 for a journal of format 1 and 2.
"""

from __future__ import annotations

from io import BytesIO
from typing import Final

from tests.fuzz.records import _founded, _some, recorded, records
from wampha.cli.escapes import escape_controls
from wampha.cli.operate.stored_file import describe, facts_of
from wampha.cli.values import to_json
from wampha.ledger.disk import backup_file
from wampha.ledger.disk.backup_file import Origin, backup_parts, sealed, snapshot_frames
from wampha.ledger.disk.journal_file import COMMAND, HEADS, Frame, FrameReader, pack
from wampha.ledger.disk.stored_file import UnusableFileError, read_stored_file
from wampha.state.commands import EndPeriod, Identity, Incarnation, RememberCookie, StoreBatch, encode

_FORMS: Final = 4
_ORIGIN: Final = Origin(cluster="c", node="a", voters=("a:1",), release="1", time_ms=5, generation=1, log_index=9)


def _file_of(data: bytes) -> bytes:
    form, rest = data[0] % _FORMS if data else 0, data[1:]
    if form == 0:
        return rest
    parts = records(rest)
    line = next(parts, b"") if form == 1 else b""
    frames = (pack(Frame(part[0], 5, part[1:])) for part in parts if part)
    return b"".join(sealed(backup_file.HEADS[1] + line + b"\n", frames) if form == 1 else (HEADS[form - 1], *frames))


def stored_file(data: bytes) -> bool:
    """Fuzz a backup or journal. It must be refused, or be printable and give a whole journal with the same counts."""
    try:
        stored = read_stored_file(BytesIO(_file_of(data)))
    except UnusableFileError as error:
        assert str(error)
        return False
    assert all(escape_controls(line) == line and "\n" not in line for line in describe(stored))
    to_json(facts := facts_of(stored))
    frames = snapshot_frames(stored.data.tables, stored.data.last_index, stored.data.time_ms)
    restored = read_stored_file(BytesIO(b"".join((HEADS[1], *frames))))
    assert restored.fault is None and facts_of(restored)["realms"] == facts["realms"]
    return stored.fault is None


def stored_file_seeds() -> list[bytes]:
    machine, owner = _founded(), Incarnation("a", 1)
    batch = next(each for each in _some() if isinstance(each, StoreBatch))
    machine.execute(9, StoreBatch(owner, 1, 10, 10_000, batch.requests))
    lines, *frames, trailer = backup_parts(machine.tables, _ORIGIN)
    *pieces, end = (bytes([frame.kind]) + frame.content for frame in FrameReader(BytesIO(b"".join(frames))))
    cookie = RememberCookie(owner, b"digest", Identity("realm1", "joe", "ticket", b"proof"), 10, 10)
    commands = [encode(command) for command in (batch, cookie, EndPeriod(owner, 1))]
    seeds = [
        b"\1" + recorded([lines[len(backup_file.HEADS[1]) : -1], *pieces, end]),
        b"\2" + recorded([*pieces, end, *(bytes([COMMAND]) + each for each in commands)]),
        b"\3" + recorded([*pieces, end + bytes(8), *(bytes([COMMAND]) + (10).to_bytes(8) + each for each in commands)]),
    ]
    assert _file_of(seeds[0]) == b"".join((lines, *frames, trailer))
    return [*seeds, *(b"\0" + _file_of(seed) for seed in seeds)]
