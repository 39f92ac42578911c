"""ZIP archives whose files are read where they are: the list of an archive, and each of its files in pieces."""

from __future__ import annotations

import errno
import hashlib
import io
import os
import stat
import struct
import tempfile
import weakref
import zlib
from collections.abc import Collection, Iterator, Sequence
from contextlib import closing
from typing import Final, NamedTuple, Protocol
from zipfile import ZIP_DEFLATED, ZIP_STORED, BadZipFile, ZipFile, ZipInfo

from wampha.limits import KIB, MIB
from wampha.memory import uncollected

_LIST_BYTES_MAX: Final = 4 * MIB  # of an archive: some 40,000 files, which take 35 MB and half a second of a thread
# Each directory above a file takes an entry with its whole path. These limits keep that below some 50 MB.
_PATH_LENGTH_MAX: Final = 1024  # characters
_PATH_DEPTH_MAX: Final = 100
_DIRECTORIES_MAX: Final = 20_000
_CHUNK_BYTES: Final = 64 * KIB
_HEADER: Final = struct.Struct("<4s22xHH")  # before each file: signature, and the lengths of what follows
_SIGNATURE: Final = b"PK\x03\x04"
_CLOSED: Final = 0x1 | 0x20 | 0x40  # flags: encrypted, a patch, strongly encrypted
_UTF_8: Final = 0x800  # the flag for names in it
_GZIP_HEADER: Final = b"\x1f\x8b\x08" + bytes(6) + b"\xff"  # RFC 1952: deflated, of no date and an unknown system
_DAMAGED: Final = "the archive is damaged, or was overwritten"


class ArchiveError(Exception):
    """Why an archive cannot be used: a sentence that goes on behind its name."""

    def __init__(self, sentence: str, key: str = "archive") -> None:
        """`key`: what it is about in a configuration."""
        super().__init__(sentence)
        self.key: Final = key


class Readable(Protocol):
    """What is read in pieces from its beginning; `seek` only before that."""

    @property
    def closed(self) -> bool: ...
    def read(self, size: int, /) -> bytes: ...
    def seek(self, position: int, /) -> int: ...
    def close(self) -> None: ...


class Member(NamedTuple):
    """A file of an archive."""

    at: int  # where its header begins
    packed_bytes: int
    bytes: int
    checksum: int  # CRC-32
    is_deflated: bool


class _Version(NamedTuple):
    """The state of an archive's file when its list was read."""

    path: str
    status: os.stat_result

    def check(self, descriptor: int) -> None:
        """Raise OSError if the open file was written to since then."""
        before, now = self.status, os.fstat(descriptor)
        if (now.st_size, now.st_mtime_ns) != (before.st_size, before.st_mtime_ns):
            raise OSError(errno.EIO, _DAMAGED)
        # `cp -p` restores the modification time, but not the change time. Renaming or replacing the file alters
        # the change time too, and leaves the content intact.
        if now.st_ctime_ns != before.st_ctime_ns and self._is_in_place():
            raise OSError(errno.EIO, _DAMAGED)

    def _is_in_place(self) -> bool:
        try:
            return os.path.samestat(os.stat(self.path), self.status)
        except OSError:
            return False


class _ListReader(io.FileIO):
    """Reads the list of an archive, and no list that would fill the memory."""

    def read(self, size: int | None = -1, /) -> bytes:
        if size is not None and size > _LIST_BYTES_MAX:
            raise ArchiveError(f"has a list of files of {size} bytes, where {_LIST_BYTES_MAX} are the most")
        return super().read(size) or b""


class ZipArchive:
    """One that is open until nobody has it any more, and nothing is read from it."""

    def __init__(self, path: str, folder: str = "", digests: Collection[str] = ()) -> None:
        """`folder` is the one in it whose files count; `digests`: if there are any, it must have one of these SHA-256.

        Raises ArchiveError.
        """
        self.files: Final[dict[str, Member]] = {}  # path below the folder -> where it is
        self.folders: Final[dict[str, set[str]]] = {"": set()}  # path -> the names in it
        self.left_out: Final[list[str]] = []  # what nobody here can read
        if not os.path.isfile(path):  # to open another kind may take forever
            raise ArchiveError("is no file" if os.path.exists(path) else "is not there")
        try:
            with _ListReader(path) as file, uncollected():
                self._version: Final = _Version(path, os.fstat(file.fileno()))
                if digests:
                    _check(file, digests)
                self._read_list(file, _steps(folder))
                self._version.check(file.fileno())
                self._descriptor: Final = os.dup(file.fileno())
        except OSError as error:
            raise ArchiveError(f"cannot be read: {error.strerror or error}") from None
        weakref.finalize(self, os.close, self._descriptor)

    def _read_list(self, file: _ListReader, folder: Sequence[str]) -> None:
        at_top: set[str] = set()
        for info in _infos(file):
            steps = _steps(name := _name(info))
            if len(name) > _PATH_LENGTH_MAX or len(steps) > _PATH_DEPTH_MAX:
                raise ArchiveError(
                    f"has a name with more than {_PATH_LENGTH_MAX} characters or {_PATH_DEPTH_MAX} levels"
                )
            at_top.update(steps[:1])
            if steps[: len(folder)] == folder and len(steps) > len(folder):
                self._add(info, steps[len(folder) :])
            if len(self.folders) > _DIRECTORIES_MAX:
                raise ArchiveError(f"has more than {_DIRECTORIES_MAX} directories")
        if folder and not self.files:
            there = ", ".join(sorted(at_top)[:3]) or "nothing"
            raise ArchiveError(f'has no files in a folder "{"/".join(folder)}"; at its top is {there}', "folder")

    def _add(self, info: ZipInfo, steps: Sequence[str]) -> None:
        path = "/".join(steps)
        if info.filename.endswith(("/", "\\")):
            self.folders.setdefault(path, set())
        elif info.flag_bits & _CLOSED or info.compress_type not in (ZIP_STORED, ZIP_DEFLATED):
            self.left_out.append(path)
            return
        elif stat.S_ISLNK(info.external_attr >> 16):  # its content is the name of another file
            return
        else:
            is_deflated = info.compress_type == ZIP_DEFLATED
            self.files[path] = Member(info.header_offset, info.compress_size, info.file_size, info.CRC, is_deflated)
        for length in range(len(steps) - 1, -1, -1):
            names = self.folders.setdefault("/".join(steps[:length]), set())
            if steps[length] in names:  # so are the directories above
                break
            names.add(steps[length])

    @property
    def is_overwritten(self) -> bool:
        """Return True if the file was changed in place, so the list is outdated."""
        try:
            self._version.check(self._descriptor)
        except OSError:
            return True
        return False

    @property
    def unreadable(self) -> str:
        """A sentence about what was left out, if there is something."""
        more = f" and {len(self.left_out) - 1} more" if len(self.left_out) > 1 else ""
        return (
            "has files that are encrypted, or compressed in another way than Deflate, which are answered by 404: "
            f"{self.left_out[0]}{more}"
        )

    def open(self, path: str, *, gzip: bool = False) -> tuple[Readable, int]:
        """A file, and how many bytes it has; `gzip`: in that form, if it is in the archive like that.

        Raises OSError if it is not where the list says.
        """
        member = self.files[path]
        packed = _Part(os.dup(self._descriptor), member.packed_bytes, self._version)
        try:
            packed.find(member.at)
        except OSError:
            packed.close()
            raise
        if not member.is_deflated:
            return packed, member.bytes
        if gzip:
            return _Gzipped(packed, member), len(_GZIP_HEADER) + member.packed_bytes + 8
        return _Inflated(packed, member), member.bytes


class Unpacked:
    """A file of an archive that was inflated to disk, where any part of it is at hand; gone when nobody has it."""

    def __init__(self, archive: ZipArchive, path: str) -> None:
        """Takes a while. Raises OSError, as for a full disk."""
        packed, self._size = archive.open(path)
        with closing(packed), tempfile.TemporaryFile() as file:
            while data := packed.read(MIB):
                file.write(data)
            file.flush()
            self._descriptor: Final = os.dup(file.fileno())
        weakref.finalize(self, os.close, self._descriptor)

    def open(self) -> tuple[Readable, int]:
        """The file, and how many bytes it has."""
        return _Part(os.dup(self._descriptor), self._size), self._size


def _infos(file: _ListReader) -> list[ZipInfo]:
    try:
        with ZipFile(file) as archive:
            return archive.infolist()
    except (BadZipFile, NotImplementedError, ValueError, struct.error) as error:
        raise ArchiveError(f"is no ZIP archive that can be read: {error}") from None


def _check(file: _ListReader, digests: Collection[str]) -> None:
    file.seek(0)
    digest = hashlib.file_digest(file, "sha256").hexdigest()
    if digest not in digests:
        raise ArchiveError(f"has another SHA-256 than it should have: {digest}", "sha256")


def _steps(path: str) -> list[str]:
    """Some programs write backslashes, some begin with `./`."""
    return [step for step in path.replace("\\", "/").split("/") if step not in ("", ".")]


def _name(info: ZipInfo) -> str:
    """Its name; many programs write UTF-8 and do not say so, which Python reads as code page 437."""
    if not info.flag_bits & _UTF_8:
        try:
            return info.filename.encode("cp437").decode()
        except UnicodeError:
            pass
    return info.filename


class _Part:
    """Some bytes of a file, whoever else reads it."""

    closed = False

    def __init__(self, descriptor: int, length: int, version: _Version | None = None) -> None:
        self._descriptor: Final = descriptor
        self._version: Final = version
        self._length: Final = length
        self._begin = self._position = 0

    def find(self, header_at: int) -> None:
        """Begin behind the header of a file of an archive."""
        header = os.pread(self._descriptor, _HEADER.size, header_at) if header_at >= 0 else b""
        if len(header) < _HEADER.size or not header.startswith(_SIGNATURE):
            raise OSError(errno.EIO, _DAMAGED)
        self._begin = header_at + _HEADER.size + sum(_HEADER.unpack(header)[1:])

    def read(self, size: int, /) -> bytes:
        wanted = min(size, self._length - self._position)
        data = os.pread(self._descriptor, wanted, self._begin + self._position) if wanted > 0 else b""
        if self._version is not None:  # after the read, so that no byte of another version gets out
            self._version.check(self._descriptor)
        self._position += len(data)
        return data

    def seek(self, position: int, /) -> int:
        self._position = position
        return position

    def close(self) -> None:
        if not self.closed:
            self.closed = True
            os.close(self._descriptor)


class _Packed:
    """What is made of the compressed bytes of a file."""

    def __init__(self, packed: _Part, member: Member) -> None:
        self._packed: Final = packed
        self._member: Final = member

    @property
    def closed(self) -> bool:
        return self._packed.closed

    def close(self) -> None:
        self._packed.close()


class _Inflated(_Packed):
    """The file itself."""

    def __init__(self, packed: _Part, member: Member) -> None:
        super().__init__(packed, member)
        self._inflater: Final = zlib.decompressobj(-zlib.MAX_WBITS)
        self._position = self._checksum = 0

    def read(self, size: int, /) -> bytes:
        """Nothing at the end, or if a whole chunk says nothing, as no program writes it."""
        size = min(size, self._member.bytes - self._position)  # never more than the list says
        if size <= 0:  # to zlib, 0 means no limit
            return b""
        packed = self._inflater.unconsumed_tail
        if len(packed) < KIB:
            packed += self._packed.read(_CHUNK_BYTES)
        try:
            data = self._inflater.decompress(packed, size) if packed else self._inflater.flush()[:size]
        except zlib.error:
            raise OSError(errno.EIO, _DAMAGED) from None
        self._position += len(data)
        self._checksum = zlib.crc32(data, self._checksum)
        if self._position >= self._member.bytes and self._checksum != self._member.checksum:
            raise OSError(errno.EIO, _DAMAGED)
        return data

    def seek(self, position: int, /) -> int:
        """Inflate what is before."""
        while self._position < position and self.read(min(_CHUNK_BYTES, position - self._position)):
            pass
        return self._position


class _Gzipped(_Packed):
    """The file as `gzip` would write it: that is the same between another beginning and end."""

    def __init__(self, packed: _Part, member: Member) -> None:
        super().__init__(packed, member)
        self._pieces: Final = self._all()

    def _all(self) -> Iterator[bytes]:
        yield _GZIP_HEADER
        while data := self._packed.read(_CHUNK_BYTES - len(_GZIP_HEADER)):
            yield data
        yield struct.pack("<II", self._member.checksum, self._member.bytes & 0xFFFFFFFF)

    def read(self, size: int, /) -> bytes:
        """The next piece, which may be smaller."""
        return next(self._pieces, b"")

    def seek(self, position: int, /) -> int:
        """Nowhere but to the beginning: nobody asks for parts of this form."""
        assert position == 0
        return 0
