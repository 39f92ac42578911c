"""Reading standard input from a pipe, line by line."""

from __future__ import annotations

import os
import queue
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from twisted.internet import defer

from wampha.cli.client import lines
from wampha.cli.client.lines import Lines
from wampha.cli.exit_status import CommandFailed


class Pipe:
    """A pipe and a fake reactor. `next` runs the reader thread's callbacks until a line is ready."""

    def __init__(self, file: int | None = None) -> None:
        self.read, self.write = os.pipe() if file is None else (file, -1)
        self._calls: queue.Queue[tuple[Callable[..., Any], tuple[Any, ...]]] = queue.Queue()
        self.lines = Lines(self, self.read)

    def callFromThread(self, call: Callable[..., Any], *args: Any) -> None:  # noqa: N802 - Twisted's name
        self._calls.put((call, args))

    def next(self) -> str | None:
        results: list[Any] = []
        waiting = defer.ensureDeferred(self.lines.next())
        waiting.addBoth(results.append)
        while not results:
            call, args = self._calls.get(timeout=10)
            call(*args)
        if isinstance(results[0], str | None):
            return results[0]
        raise results[0].value


@pytest.fixture
def pipe() -> Iterator[Pipe]:
    made = Pipe()
    yield made
    os.close(made.read)


def test_a_line_is_returned_once_it_is_complete(pipe: Pipe) -> None:
    os.write(pipe.write, b"one\ntw")
    assert pipe.next() == "one"
    os.write(pipe.write, b"o\r\n\nlast")
    os.close(pipe.write)
    assert [pipe.next() for _ in range(5)] == ["two", "", "last", None, None]


def test_input_must_be_utf8(pipe: Pipe) -> None:
    os.write(pipe.write, b"\xff\n")
    os.close(pipe.write)
    with pytest.raises(CommandFailed, match="not UTF-8"):
        pipe.next()


def test_a_read_error_fails_the_command(tmp_path: Path) -> None:
    folder = os.open(tmp_path, os.O_RDONLY)
    with pytest.raises(CommandFailed, match="cannot read standard input: Is a directory"):
        Pipe(folder).next()
    os.close(folder)


@pytest.mark.limit("INPUT_LINE_BYTES_MAX")  # usage error
def test_the_line_length_is_limited(pipe: Pipe, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lines, "INPUT_LINE_BYTES_MAX", 10)
    os.write(pipe.write, b"x" * 11)
    os.close(pipe.write)
    with pytest.raises(CommandFailed, match="more than 10 bytes"):
        pipe.next()
