"""Parsing command-line arguments, and printing values."""

from __future__ import annotations

import errno
import io
import json
import sys
from typing import Any

import click
import pytest

from wampha.cli.values import (
    Printer,
    format_payload,
    is_terminal,
    parse_args,
    parse_argument,
    parse_kwargs,
    print_note,
    to_json,
)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("12", 12),
        ("-1.5", -1.5),
        ("true", True),
        ("null", None),
        ('"12"', "12"),
        ('{"a": [1]}', {"a": [1]}),
        ("hello world", "hello world"),
        ("", ""),
        ("1,2", "1,2"),
        ("NaN", "NaN"),
        ("Infinity", "Infinity"),
        ("[" * 100_000, "[" * 100_000),
    ],
)
def test_an_argument_is_json_where_it_parses_and_else_text(text: str, value: Any) -> None:
    assert parse_argument(text) == value
    assert type(parse_argument(text)) is type(value)


def test_an_argument_must_be_utf8() -> None:
    with pytest.raises(click.UsageError, match="UTF-8"):
        parse_args(["\udc80"])


@pytest.mark.parametrize("typed", ["{a:1}", "[a, b]"])
def test_json_that_lost_its_quotes_gets_a_warning(capsys: pytest.CaptureFixture[str], typed: str) -> None:
    assert parse_args([typed]) == [typed]
    assert parse_kwargs([f"key={typed}"]) == {"key": typed}
    assert capsys.readouterr().err.count(f"{typed} is not valid JSON") == 2
    parse_args(['{"a": 1}', "[1]", "a {b}", ""])
    assert capsys.readouterr().err == ""


def test_keyword_arguments_are_pairs() -> None:
    assert parse_kwargs(["a=1", "b=x=y", "c="]) == {"a": 1, "b": "x=y", "c": ""}


@pytest.mark.parametrize("pairs", [["a"], ["=1"], ["a=1", "a=2"]])
def test_a_malformed_or_repeated_kwarg_is_rejected(pairs: list[str]) -> None:
    with pytest.raises(click.UsageError, match="--kwarg"):
        parse_kwargs(pairs)


@pytest.mark.parametrize("value", ["\x1b[2J", "a\x7fb", "\x9b31m", "\u202etxt.exe", "line\nline", "\u2028"])
def test_control_characters_are_escaped(value: str) -> None:
    text = to_json([value])
    assert json.loads(text) == [value]
    assert text.isprintable()


def test_bytes_use_the_wamp_json_encoding() -> None:
    assert json.loads(to_json(b"\1\2")) == "\0AQI="


def test_a_lone_surrogate_can_be_printed() -> None:
    to_json("\ud800").encode()


def test_a_formatted_payload_has_args_then_kwargs() -> None:
    assert format_payload([1, "a"], {"unit": "m"}) == '1  "a"  unit="m"'


def test_ascii_output_gets_equivalent_json(monkeypatch: pytest.MonkeyPatch) -> None:
    out = io.TextIOWrapper(io.BytesIO(), "ascii")
    monkeypatch.setattr(sys, "stdout", out)
    Printer().record({"topic": "com.\u00e9.\U0001f600"}, "")
    assert json.loads(out.buffer.getvalue()) == {"topic": "com.\u00e9.\U0001f600"}  # type: ignore[attr-defined]


def test_a_broken_stderr_is_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    class Gone(io.StringIO):
        def write(self, text: str) -> int:
            raise OSError(errno.EIO, "the terminal has gone")

    monkeypatch.setattr(sys, "stderr", Gone())
    print_note("connection lost")
    monkeypatch.setattr(sys, "stderr", None)
    print_note("connected again")
    assert not is_terminal(sys.stderr)


@pytest.mark.parametrize("text", ["12e3456", "-1e999", "[1e999]"])
def test_a_number_that_overflows_stays_a_string(text: str) -> None:
    assert parse_argument(text) == text
