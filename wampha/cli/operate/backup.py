"""`wampha backup`: fetch a backup of the stored data from a running node's admin socket."""

from __future__ import annotations

import http.client
import os
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import IO, Final

import click

from wampha.cli.exit_status import CommandFailed, Exit
from wampha.cli.operate.admin import socket_options, socket_path
from wampha.cli.operate.admin_client import open_stream
from wampha.cli.values import is_terminal, print_note
from wampha.ledger.disk.backup_file import NAME, TrailerCheck
from wampha.system.directories import path_exists

_READ_BYTES: Final = 256 * 1024
_RETRY_S: Final = 1.0
_SILENT_S: Final = 30.0  # a node answers within 10 s, and then sends without pauses


@click.command()
@click.argument("file", type=click.Path(allow_dash=True, dir_okay=False, readable=False))
@socket_options
@click.option(
    "--timeout",
    default=15.0,
    show_default=True,
    type=click.FloatRange(0, 3600),
    help="seconds to wait if the node is not serving, or is sending another backup",
)
def backup(file: str, path: Path | None, config: Path | None, timeout: float) -> None:
    """Write a backup of retained events, histories and durable MQTT sessions to FILE, or with - to standard output.

    Any running node gives the whole cluster's data, with all that was acknowledged before this command began. Clients
    keep working. FILE appears only when it is whole, and only you can read it. It may replace an earlier backup.

    Check a backup with `wampha stored --file`, and use it with `wampha restore`.

    \b
        wampha backup monday.backup -c config.yaml
        kubectl exec router-wampha-0 -- wampha backup - > monday.backup
    """
    if not file:
        raise click.UsageError("FILE is empty; name a file, or - for standard output")
    address = socket_path(path, config)
    with _standard_output() if file == "-" else _new_file(file) as output:
        with closing(_request(address, timeout)) as response:
            length = _copy(response, output)
        output.flush()
    print_note(f"Wrote a backup of {length} bytes to {'standard output' if file == '-' else file}.")


def _request(address: Path, timeout_s: float) -> http.client.HTTPResponse:
    """Ask the node for a backup, repeatedly while it is unavailable. Return the response before its body is read."""
    deadline = time.monotonic() + timeout_s
    while (response := open_stream(address, "/backup", _SILENT_S)).status != http.client.OK:
        with closing(response):
            reason = b"".join(_parts(response)).decode(errors="replace").strip()
        if response.status != http.client.SERVICE_UNAVAILABLE or time.monotonic() + _RETRY_S > deadline:
            raise CommandFailed(Exit.FAILED, f"no backup was written: {reason}")
        time.sleep(_RETRY_S)
    return response


def _parts(response: http.client.HTTPResponse) -> Iterator[bytes]:
    advice = "no backup was written; see the node's log, and try again"
    try:
        while part := response.read(_READ_BYTES):
            yield part
    except TimeoutError:
        raise CommandFailed(Exit.TIMEOUT, f"the node sent nothing for {_SILENT_S:g} s, so {advice}") from None
    except (OSError, http.client.HTTPException):
        raise CommandFailed(Exit.UNREACHABLE, f"the connection to the node was lost, so {advice}") from None


def _copy(response: http.client.HTTPResponse, output: IO[bytes]) -> int:
    """Copy the backup, check its length and checksum, and return its length. Raises CommandFailed or OSError."""
    check = TrailerCheck()
    for part in _parts(response):
        check.add(part)
        output.write(part)
    if fault := check.fault():
        raise CommandFailed(Exit.FAILED, f"the node sent an unusable backup: {fault}; see its log, and try again")
    return check.length


@contextmanager
def _standard_output() -> Iterator[IO[bytes]]:
    if is_terminal(sys.stdout):
        advice = "redirect it to a file, and run `kubectl exec` or `docker exec` without -t"
        raise CommandFailed(Exit.USAGE, f"standard output is a terminal; {advice}")
    with open(sys.stdout.fileno(), "wb", closefd=False) as output:  # `sys.stdout.buffer` may write only a part
        yield output


@contextmanager
def _new_file(name: str) -> Iterator[IO[bytes]]:
    """Yield a private temporary file. If the `with` block succeeds, sync the file and rename it to `name`."""
    target = Path(os.path.realpath(name))
    temporary = None
    on_sigterm = signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the file is removed
    try:
        _check_replaceable(target)
        descriptor, temporary = tempfile.mkstemp(prefix=".wampha-", suffix=".part", dir=target.parent)
        with open(descriptor, "wb") as output:
            yield output
            output.flush()
            os.fsync(descriptor)
        os.replace(temporary, target)
        _sync_directory(target.parent)
    except OSError as error:
        advice = "choose a writable directory with free space, or - for standard output"
        raise CommandFailed(Exit.FAILED, f"cannot write {name}: {error.strerror}; {advice}") from None
    finally:
        signal.signal(signal.SIGTERM, on_sigterm)
        if temporary:
            with suppress(OSError):
                os.unlink(temporary)


def _check_replaceable(target: Path) -> None:
    """Raise CommandFailed if `target` is anything but an earlier backup, such as a configuration or a journal."""
    if not path_exists(target):
        return
    if target.is_file():
        with target.open("rb") as file:
            if NAME.startswith(file.read(len(NAME))):
                return
    advice = "choose another name, or - for standard output; give a configuration file with -c"
    raise CommandFailed(Exit.FAILED, f"{target} exists and is not a backup, so it stays unchanged; {advice}")


def _sync_directory(directory: Path) -> None:
    with suppress(OSError):  # some file systems cannot sync a directory
        descriptor = os.open(directory, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)
