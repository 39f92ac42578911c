"""Fuzz the reading of backups and journals.

The input's first byte chooses its form. Form 0 is the file itself. The others are records that get correct checksums,
which a mutation would never find: form 1 for a backup, 2 and 3 for a journal of format 1 and 2. Form 4 is a backup with
segments, whose parts are compressed for the same reason.
"""

from __future__ import annotations

from collections.abc import Iterator
from compression import zstd
from io import BytesIO
from typing import Final

from tests.fuzz.records import _founded, _some, recorded, records
from tests.unit.ledger.backups import SAMPLES
from wampha.cli.escapes import escape_controls
from wampha.cli.operate.stored_file import describe, facts_of
from wampha.cli.values import to_json
from wampha.ledger.disk import backup_file
from wampha.ledger.disk.backup_file import Origin, backup_parts, sealed, snapshot_frames
from wampha.ledger.disk.journal_file import COMMAND, EVENTS, HEADS, Frame, FrameReader, IntactFrames, pack
from wampha.ledger.disk.restored_segments import IntoMemory
from wampha.ledger.disk.stored_file import UnusableFileError, read_stored_file
from wampha.state.commands import EndPeriod, Identity, Incarnation, RememberCookie, StoreBatch, encode

_FORMS: Final = 5
_BACKUP_FORMATS: Final = {1: 1, 4: 2}  # by form
_ORIGIN: Final = Origin(cluster="c", node="a", voters=("a:1",), release="1", time_ms=5, generation=1, log_index=9)


def _file_of(data: bytes) -> bytes:
    form, rest = data[0] % _FORMS if data else 0, data[1:]
    if form == 0:
        return rest
    parts = records(rest)
    if form not in _BACKUP_FORMATS:
        return b"".join((HEADS[form - 1], *_frames(parts)))
    lines = backup_file.HEADS[_BACKUP_FORMATS[form]] + next(parts, b"") + b"\n"
    return b"".join(sealed(lines, _frames(parts)))


def _frames(parts: Iterator[bytes]) -> Iterator[bytes]:
    for part in filter(None, parts):
        kind = part[0]
        yield pack(Frame(kind, 5, zstd.compress(part[1:], 1) if kind == EVENTS else part[1:]))


def stored_file(data: bytes) -> bool:
    """Fuzz a backup or journal. It must be refused, or be printable and give a whole journal with the same counts."""
    sink = IntoMemory()
    try:
        stored = read_stored_file(BytesIO(_file_of(data)), sink=sink)
    except UnusableFileError as error:
        assert str(error)
        return False
    assert all(escape_controls(line) == line and "\n" not in line for line in describe(stored))
    sink.install(stored.data.tables.kept)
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
    seeds.append(_seed_with_segments())
    return [*seeds, *(b"\0" + _file_of(seed) for seed in seeds)]


def _seed_with_segments() -> bytes:
    file = BytesIO((SAMPLES / "format-2.backup").read_bytes()[: -backup_file.TRAILER_BYTES])
    file.readline()
    parts = [file.readline().rstrip()]
    frames = IntactFrames(file)
    parts += [bytes([frame.kind]) + frame.content for frame in frames]
    parts += [bytes([frame.kind]) + zstd.decompress(frame.content) for frame in frames]
    seed = b"\4" + recorded(parts)
    assert stored_file(seed)
    return seed
