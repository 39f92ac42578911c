"""Parse WAMP arguments from the command line, and print values safely."""

from __future__ import annotations

import base64
import contextlib
import json
import math
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from typing import IO, Any, Final

import click

from wampha.cli.escapes import escape_controls
from wampha.cli.exit_status import CommandFailed, Exit
from wampha.node.standard_files import discard_stdout

_NOT_ASCII: Final = re.compile(r"[^\x00-\x7f]")


def parse_argument(text: str) -> Any:
    """Parse an argument as JSON, or else keep it as a string. Raises click.UsageError if it is not valid UTF-8."""
    try:
        text.encode()
    except UnicodeEncodeError:
        raise click.UsageError("an argument is not UTF-8") from None
    return json_or_string(text)


def json_or_string(text: str) -> Any:
    """Parse the text as JSON. Return it unchanged if it is not valid JSON, or if a number overflows."""
    try:
        return json.loads(text, parse_constant=_reject_constant, parse_float=_finite_float)
    except (ValueError, RecursionError):
        return text


def _reject_constant(name: str) -> Any:
    raise ValueError(f"{name} is not JSON")


def _finite_float(text: str) -> float:
    number = float(text)
    if math.isinf(number):  # such as the commit id 12e3456, which would arrive as null
        raise ValueError(f"{text} is too large")
    return number


def parse_args(texts: Iterable[str]) -> list[Any]:
    return [_parse_typed(text) for text in texts]


def parse_kwargs(pairs: Iterable[str]) -> dict[str, Any]:
    """Parse `--kwarg key=value` options. Values are JSON, or else strings. Raises click.UsageError for a bad key."""
    kwargs: dict[str, Any] = {}
    for pair in pairs:
        key, equals, text = pair.partition("=")
        if not key or not equals:
            raise click.UsageError(f'--kwarg should be key=value, not "{pair}"')
        if key in kwargs:
            raise click.UsageError(f"--kwarg {key} is given twice")
        kwargs[key] = _parse_typed(text)
    return kwargs


def _parse_typed(text: str) -> Any:
    """Parse an argument as JSON, or keep the string. Warn if it looks like JSON whose quotes the shell removed."""
    value = parse_argument(text)
    if value is text and text[:1] + text[-1:] in ("{}", "[]"):
        print_note(f"{text} is not valid JSON and is sent as a string; quote JSON for the shell, as in '{{\"a\": 1}}'")
    return value


def to_json(value: Any) -> str:
    """Return `value` as one line of JSON that is safe for a terminal. Bytes become NUL plus Base64, as in WAMP."""
    text = json.dumps(value, ensure_ascii=False, default=_encode_other)
    text = text.encode(errors="backslashreplace").decode()  # lone surrogates
    return escape_controls(text)  # JSON escapes only the characters below U+0020


def escaped(text: str) -> str:
    """Escape a string as in JSON, so that it is safe for a terminal, but without the surrounding quotes."""
    return to_json(text)[1:-1]


def _encode_other(value: Any) -> Any:
    if isinstance(value, bytes | bytearray | memoryview):
        return "\0" + base64.b64encode(bytes(value)).decode()
    return str(value)  # CBOR has dates and more


def format_payload(args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    """Format a payload for a terminal: its arguments, then its keyword arguments as `key=value`."""
    return "  ".join((*map(to_json, args), *(f"{escaped(key)}={to_json(value)}" for key, value in kwargs.items())))


class Printer:
    """Writes to standard output: readable text on a terminal, otherwise one JSON object per line."""

    def __init__(self) -> None:
        self.on_terminal: Final = sys.stdout.isatty()

    def record(self, fields: Mapping[str, Any], text: str) -> None:
        """Print `text` on a terminal, otherwise `fields` as JSON. Raises CommandFailed if the write fails."""
        self.line(escape_controls(text) if self.on_terminal else to_json(fields))

    def line(self, text: str) -> None:
        """Print and flush a line. Raises CommandFailed if that fails, with status 0 for a closed pipe (`| head`)."""
        try:
            print(self._encodable(text), flush=True)
        except BrokenPipeError:
            discard_stdout()
            raise CommandFailed(Exit.DONE) from None
        except OSError as error:
            discard_stdout()
            raise CommandFailed(Exit.FAILED, f"cannot write to standard output: {error.strerror}") from None

    def _encodable(self, text: str) -> str:
        """Replace non-ASCII characters with JSON escapes if standard output cannot encode the text."""
        try:
            text.encode(sys.stdout.encoding or "utf-8", sys.stdout.errors or "strict")
        except UnicodeEncodeError:
            return _NOT_ASCII.sub(lambda found: json.dumps(found[0])[1:-1], text)
        return text


def print_note(message: str) -> None:
    """Print a message on standard error, with control characters escaped. Ignore write errors."""
    with contextlib.suppress(OSError):
        click.echo(escape_controls(message), err=True)


def is_terminal(stream: IO[str] | None) -> bool:
    """Return True if the stream is a terminal. A standard stream is None if it was closed at startup."""
    return stream is not None and stream.isatty()
