"""Make stdin, stdout and stderr safe to use, however the parent process set them up."""

from __future__ import annotations

import fcntl
import io
import os
import stat
import sys
from contextlib import suppress
from typing import Final

_INPUT, _OUTPUT, _ERROR = range(3)
_ESCAPED: Final = "backslashreplace"


def open_missing() -> None:
    """Open /dev/null for each standard stream that is closed (`>&-`). Call this before opening anything else.

    Otherwise the next connection would get that descriptor, and receive the output of Python, libraries and children.
    """
    for number in (_INPUT, _OUTPUT, _ERROR):
        try:
            os.fstat(number)
        except OSError:
            os.set_inheritable(os.open(os.devnull, os.O_RDWR), True)  # gets the lowest number that is free
    for name, number in (("stdout", _OUTPUT), ("stderr", _ERROR)):
        if getattr(sys, name) is None:
            file = open(number, "w", errors=_ESCAPED, closefd=False)  # noqa: SIM115 - it stays open
            setattr(sys, name, file)
            setattr(sys, f"__{name}__", file)  # twistd writes to sys.__stderr__


def discard_stdout() -> None:
    """Redirect standard output to /dev/null, so that Python's final flush does not fail again."""
    sys.stdout = open(os.devnull, "w")  # noqa: SIM115 - it stays open


def escape_unencodable() -> None:
    """Make stdout escape characters that its encoding lacks, as in `\\u03a9`, so that no log line is lost."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors=_ESCAPED)


def use_append_mode() -> None:
    """Switch stdout and stderr to append mode if they are regular files, for example after the shell's `>`.

    Otherwise, after logrotate's `copytruncate`, the file would be padded with zero bytes up to its old size.
    """
    for number in (_OUTPUT, _ERROR):
        if stat.S_ISREG(os.fstat(number).st_mode):
            with suppress(OSError):  # a file system that does not allow it
                fcntl.fcntl(number, fcntl.F_SETFL, fcntl.fcntl(number, fcntl.F_GETFL) | os.O_APPEND)
