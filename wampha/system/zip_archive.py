"""Read the files of a ZIP archive in place, in small chunks.

Archives are not unpacked, because a node may have no writable disk. `zipfile` parses only the file list. Its reader can
inflate any amount of input in one call, cannot seek quickly in a stored file, and does not expose the compressed bytes.
"""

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
from collections.abc import Collection, Sequence
from functools import partial
from itertools import chain
from typing import Final, NamedTuple
from zipfile import ZIP_DEFLATED, ZIP_STORED, BadZipFile, ZipFile, ZipInfo

from wampha.base.gc_pause import uncollected
from wampha.limits import KIB, MIB

_LIST_BYTES_MAX: Final = 4 * MIB  # about 40,000 files, which take 35 MB and half a second to parse
# Each directory above a file takes an entry with its whole path. These limits keep that below some 50 MB.
_PATH_LENGTH_MAX: Final = 1024  # characters
_PATH_DEPTH_MAX: Final = 100
_DIRECTORIES_MAX: Final = 20_000
_CHUNK_BYTES: Final = 64 * KIB
_HEADER: Final = struct.Struct("<4s22xHH")  # local file header: signature, lengths of the name and extra field
_SIGNATURE: Final = b"PK\x03\x04"
_UNSUPPORTED: Final = 0x1 | 0x20 | 0x40  # flag bits: encrypted, patch data, strong encryption
_UTF_8: Final = 0x800  # flag bit: the name is in UTF-8
_GZIP_HEADER: Final = b"\x1f\x8b\x08" + bytes(6) + b"\xff"  # RFC 1952: Deflate, no timestamp, unknown OS
_DAMAGED: Final = "the archive is damaged or was overwritten"


class ArchiveError(Exception):
    """A ZIP archive cannot be used. The message omits its subject: put the archive's file name in front of it."""

    def __init__(self, message: str, key: str = "archive") -> None:
        """`key` names the setting that the error is about."""
        super().__init__(message)
        self.key: Final = key


class Member(NamedTuple):
    header_offset: int
    compressed_bytes: int
    bytes: int
    checksum: int  # CRC-32
    is_deflated: bool


class _Version(NamedTuple):
    """The path and `stat` result of an archive from the time when its file list was read."""

    path: str
    status: os.stat_result

    def check(self, descriptor: int) -> None:
        """Raise OSError if the open archive was overwritten in place. Renaming or replacing the file is no error."""
        before = self.status
        now = os.fstat(descriptor)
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
    """An archive file whose reads raise ArchiveError above 4 MiB, so that `zipfile` cannot load a huge file list."""

    def read(self, size: int | None = -1, /) -> bytes:
        if size is not None and size > _LIST_BYTES_MAX:
            raise ArchiveError(f"has a file list of {size} bytes; the limit is {_LIST_BYTES_MAX}")
        return super().read(size) or b""


class ZipArchive:
    """An open archive. It closes when it is garbage-collected; readers from `open` keep working after that."""

    def __init__(self, path: str, directory: str = "", digests: Collection[str] = ()) -> None:
        """Open an archive and read its file list. Raises ArchiveError.

        Only the files below `directory` are visible. If `digests` is not empty, it must contain the archive's SHA-256.
        """
        self.files: Final[dict[str, Member]] = {}  # key: the path relative to `directory`
        self.directories: Final[dict[str, set[str]]] = {"": set()}  # path -> names of its entries
        self.left_out: Final[list[str]] = []  # files that are encrypted or use an unsupported compression method
        if not os.path.isfile(path):  # opening a FIFO or a device could block forever
            raise ArchiveError("is not a regular file" if os.path.exists(path) else "does not exist")
        try:
            with _ListReader(path) as file, uncollected():
                self._version: Final = _Version(path, os.fstat(file.fileno()))
                if digests:
                    _check_digest(file, digests)
                self._read_list(file, _split_path(directory))
                self._version.check(file.fileno())
                self._descriptor: Final = os.dup(file.fileno())
        except OSError as error:
            raise ArchiveError(f"cannot be read: {error.strerror or error}") from None
        weakref.finalize(self, os.close, self._descriptor)

    def _read_list(self, file: _ListReader, directory: Sequence[str]) -> None:
        top_level: set[str] = set()
        for info in _read_entries(file):
            segments = _split_path(name := _decoded_name(info))
            if len(name) > _PATH_LENGTH_MAX or len(segments) > _PATH_DEPTH_MAX:
                raise ArchiveError(
                    f"has a name with more than {_PATH_LENGTH_MAX} characters or {_PATH_DEPTH_MAX} levels"
                )
            top_level.update(segments[:1])
            if segments[: len(directory)] == directory and len(segments) > len(directory):
                self._add(info, segments[len(directory) :])
            if len(self.directories) > _DIRECTORIES_MAX:
                raise ArchiveError(f"has more than {_DIRECTORIES_MAX} directories")
        if directory and not self.files:
            examples = ", ".join(sorted(top_level)[:3]) or "nothing"
            raise ArchiveError(f'has no files in "{"/".join(directory)}"; its top level contains {examples}', "folder")

    def _add(self, info: ZipInfo, segments: Sequence[str]) -> None:
        path = "/".join(segments)
        if info.filename.endswith(("/", "\\")):
            self.directories.setdefault(path, set())
        elif info.flag_bits & _UNSUPPORTED or info.compress_type not in (ZIP_STORED, ZIP_DEFLATED):
            self.left_out.append(path)
            return
        elif stat.S_ISLNK(info.external_attr >> 16):  # skip symbolic links
            return
        else:
            is_deflated = info.compress_type == ZIP_DEFLATED
            self.files[path] = Member(info.header_offset, info.compress_size, info.file_size, info.CRC, is_deflated)
        for length in range(len(segments) - 1, -1, -1):
            names = self.directories.setdefault("/".join(segments[:length]), set())
            if segments[length] in names:  # then all directories above are known too
                break
            names.add(segments[length])

    @property
    def is_overwritten(self) -> bool:
        """Return True if the archive was overwritten in place, so that the loaded file list is outdated."""
        try:
            self._version.check(self._descriptor)
        except OSError:
            return True
        return False

    @property
    def unreadable(self) -> str:
        """A warning about the archive's encrypted or unsupported files. Put the archive's name in front of it.

        Use it only if `left_out` lists at least one such file.
        """
        more = f" and {len(self.left_out) - 1} more" if len(self.left_out) > 1 else ""
        return (
            "has files that are encrypted or compressed with a method other than Deflate, "
            f"so requests for them get 404: {self.left_out[0]}{more}"
        )

    def open(self, path: str, *, gzip: bool = False) -> tuple[io.RawIOBase, int]:
        """Return a reader for a file, and the number of bytes that it yields. Raises OSError if the archive is damaged.

        With `gzip`, a compressed file comes in gzip format, without being inflated. Seek only before the first read.
        """
        member = self.files[path]
        at = member.header_offset
        header = os.pread(self._descriptor, _HEADER.size, at) if at >= 0 else b""
        if len(header) < _HEADER.size or not header.startswith(_SIGNATURE):
            raise OSError(errno.EIO, _DAMAGED)
        start = at + _HEADER.size + sum(_HEADER.unpack(header)[1:])
        raw = _Slice(self._descriptor, start, member.compressed_bytes, self._version)
        if not member.is_deflated:
            return raw, member.bytes
        if gzip:
            return _Gzipped(raw, member), len(_GZIP_HEADER) + member.compressed_bytes + 8
        return _Inflated(raw, member), member.bytes


class Unpacked:
    """A file from an archive, inflated into a temporary file for fast seeking.

    The temporary file is deleted once this object is garbage-collected and its readers are closed.
    """

    def __init__(self, archive: ZipArchive, path: str) -> None:
        """Inflate the archived file into a temporary file. This blocks, and raises OSError, as on a full disk."""
        source, self._size = archive.open(path)
        with source, tempfile.TemporaryFile() as file:
            while data := source.read(MIB):
                file.write(data)
            file.flush()
            self._descriptor: Final = os.dup(file.fileno())
        weakref.finalize(self, os.close, self._descriptor)

    def open(self) -> tuple[io.RawIOBase, int]:
        """Return a reader and the file's size."""
        return _Slice(self._descriptor, 0, self._size), self._size


def _read_entries(file: _ListReader) -> list[ZipInfo]:
    try:
        with ZipFile(file) as archive:
            return archive.infolist()
    except (BadZipFile, NotImplementedError, ValueError, struct.error) as error:
        raise ArchiveError(f"is not a readable ZIP archive: {error}") from None


def _check_digest(file: _ListReader, digests: Collection[str]) -> None:
    file.seek(0)
    digest = hashlib.file_digest(file, "sha256").hexdigest()
    if digest not in digests:
        raise ArchiveError(f"has an unexpected SHA-256: {digest}", "sha256")


def _split_path(path: str) -> list[str]:
    """Split a path into segments. Some ZIP tools write backslashes or a leading `./`."""
    return [segment for segment in path.replace("\\", "/").split("/") if segment not in ("", ".")]


def _decoded_name(info: ZipInfo) -> str:
    """Return an entry's name, as UTF-8 if valid. Many tools omit ZIP's UTF-8 flag, so Python assumes code page 437."""
    if not info.flag_bits & _UTF_8:
        try:
            return info.filename.encode("cp437").decode()
        except UnicodeError:
            pass
    return info.filename


class _Slice(io.RawIOBase):
    """A reader for a byte range of a file. It duplicates the file descriptor and keeps its own position."""

    _descriptor = -1  # until `os.dup` has succeeded, and after `close`

    def __init__(self, descriptor: int, start: int, length: int, version: _Version | None = None) -> None:
        self._descriptor = os.dup(descriptor)
        self._version: Final = version
        self._start: Final = start
        self._length: Final = length
        self._position = 0

    def read(self, size: int = _CHUNK_BYTES, /) -> bytes:
        wanted = min(size, self._length - self._position)
        data = os.pread(self._descriptor, wanted, self._start + self._position) if wanted > 0 else b""
        if self._version is not None:  # check after the read, so that no byte of a newer version is returned
            self._version.check(self._descriptor)
        self._position += len(data)
        return data

    def seek(self, position: int, whence: int = 0, /) -> int:
        self._position = position
        return position

    def close(self) -> None:
        descriptor = self._descriptor
        self._descriptor = -1
        super().close()
        if descriptor >= 0:
            os.close(descriptor)


class _Inflated(io.RawIOBase):
    """A compressed file, inflated while it is read. The last read verifies the checksum."""

    def __init__(self, raw: _Slice, member: Member) -> None:
        self._raw: Final = raw
        self._member: Final = member
        self._inflater: Final = zlib.decompressobj(-zlib.MAX_WBITS)
        self._position = self._checksum = 0

    def read(self, size: int = _CHUNK_BYTES, /) -> bytes:
        """Return up to `size` bytes. Return b"" at the end, or if a whole input chunk inflates to nothing (damage)."""
        size = min(size, self._member.bytes - self._position)  # never more than the file list says
        if size <= 0:  # to zlib, 0 means no limit
            return b""
        compressed = self._inflater.unconsumed_tail
        if len(compressed) < KIB:
            compressed += self._raw.read(_CHUNK_BYTES)
        try:
            data = self._inflater.decompress(compressed, size) if compressed else self._inflater.flush()[:size]
        except zlib.error:
            raise OSError(errno.EIO, _DAMAGED) from None
        self._position += len(data)
        self._checksum = zlib.crc32(data, self._checksum)
        if self._position >= self._member.bytes and self._checksum != self._member.checksum:
            raise OSError(errno.EIO, _DAMAGED)
        return data

    def seek(self, position: int, whence: int = 0, /) -> int:
        """Move forward by inflating and dropping the data before `position`."""
        while self._position < position and self.read(min(_CHUNK_BYTES, position - self._position)):
            pass
        return self._position

    def close(self) -> None:
        super().close()
        self._raw.close()


class _Gzipped(io.RawIOBase):
    """A compressed file in gzip format: the archive's Deflate data between a gzip header and trailer."""

    def __init__(self, raw: _Slice, member: Member) -> None:
        self._raw: Final = raw
        trailer = struct.pack("<II", member.checksum, member.bytes & 0xFFFFFFFF)
        self._chunks: Final = chain([_GZIP_HEADER], iter(partial(raw.read, _CHUNK_BYTES), b""), [trailer])

    def read(self, size: int = _CHUNK_BYTES, /) -> bytes:
        """Return the next chunk of at most 64 KiB, regardless of `size`."""
        return next(self._chunks, b"")

    def close(self) -> None:
        super().close()
        self._raw.close()
