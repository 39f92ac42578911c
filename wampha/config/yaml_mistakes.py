"""Explain YAML syntax errors in the author's terms: what was typed, where, and what to type instead."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import yaml

# Characters that look like a space or are invisible. They often come with text copied from a web page or document.
INVISIBLE: Final = (
    "\u00a0\u00ad\u1680\u180e\u2000-\u200b\u200e\u200f\u2028-\u202f\u205f-\u2064\u2066-\u2069\u3000\ufeff"
)
_STRUCTURE: Final = re.compile(
    rf"""
    ^(?P<indent>[ ]*)(?:
        (?P<tab>\t)
      | (?P<backticks>```)
      | (?P<blank>[{INVISIBLE}])
      | (?P<dash>[\u2010-\u2015\u2022\u2212])(?=\s)
      | (?:-[ ]+)?[\w.-]+(?:
            (?P<colon>\uff1a)
          | [ ]*(?P<before>[{INVISIBLE}])[ ]*:
          | :[ ]*(?P<behind>[{INVISIBLE}])
          | :(?P<close>(?=[^\s:/]))[^:]*$
          | [ ]*(?P<equals>=)
        )
      | (?P<item>-)(?=[A-Za-z]\w*:)
    )""",
    re.VERBOSE,
)
_ANYWHERE: Final = re.compile(f"(?P<blank>[{INVISIBLE}])")
_UNQUOTED_URI: Final = re.compile(r"\buri: +((?:[^\s\"',{}]*\{+\w+\})+[^\s\"',{}]*)")  # with a placeholder
_LINES_BACK: Final = 2  # the parser may notice a mistake a line late, and a list entry may begin earlier still


class Mistake(NamedTuple):
    """An error message with its line and column, counted from 0 as in PyYAML."""

    line: int
    column: int
    message: str


def character_name(character: str) -> str:
    name = (
        "zero width no-break space"
        if character == "\ufeff"
        else unicodedata.name(character, "control character").lower()
    )
    return f"{name} (U+{ord(character):04X})"


def explain(text: str, error: yaml.MarkedYAMLError) -> Mistake:
    """Find the likely cause of a parser error. Use the parser's own message if no common mistake matches."""
    mark: Any = error.problem_mark or error.context_mark
    line, column = (mark.line, mark.column) if mark else (0, 0)
    lines = re.split("\r\n|\r|\n", text)
    marked_line = lines[line] if line < len(lines) else ""
    for unquoted in _UNQUOTED_URI.finditer(marked_line):
        if unquoted.start(1) <= column <= unquoted.end(1):
            return Mistake(line, unquoted.start(1), f'a URI with braces needs quotes here: "{unquoted[1]}"')
    near = range(min(line, len(lines) - 1), max(-1, line - _LINES_BACK - 1), -1)
    for typos in (_STRUCTURE, _ANYWHERE):
        for number in near:
            if (found := typos.search(lines[number])) is not None:
                kind = str(found.lastgroup)
                return Mistake(number, found.start(kind), _TYPOS[kind](found[kind]))
    parser_message = ", ".join(filter(None, (error.context, error.problem)))
    for pattern, message, at_context in _PARSER:
        if re.search(pattern, parser_message) is not None:
            if at_context and error.context_mark is not None:
                line = error.context_mark.line
                column = error.context_mark.column
            character = lines[line][column : column + 1] if line < len(lines) else ""
            return Mistake(line, column, message.format(character=character))
    return Mistake(line, column, parser_message)


def explain_typo(text: str) -> str | None:
    """Explain a typo such as `key:value` or `key=value` that made YAML read a line as a string, or return None."""
    found = _STRUCTURE.match(text)
    return None if found is None else _TYPOS[str(found.lastgroup)](found[str(found.lastgroup)])


def _fixed(what: str) -> Callable[[str], str]:
    return lambda _: what


def _invisible(character: str) -> str:
    return (
        f"there is a {character_name(character)} here, which is invisible or looks like a space; replace it with a "
        "plain space"
    )


_TYPOS: Final[dict[str, Callable[[str], str]]] = {
    "backticks": _fixed("``` is a Markdown code fence from a copied page; remove these lines"),
    "tab": _fixed("the line is indented with a tab; use spaces"),
    "blank": _invisible,
    "before": _invisible,
    "behind": _invisible,
    "dash": lambda dash: f'"{dash}" does not start a list entry; type a plain "-"',
    "colon": _fixed('"\uff1a" is not a YAML colon; type a plain ":" and a space'),
    "close": _fixed("there should be a space after the colon"),
    "equals": _fixed('there should be a colon and a space, "key: value", not "="'),
    "item": _fixed('there should be a space after the "-"'),
}
_NEEDS_QUOTES: Final = "a string that begins with {character} needs quotes, as in '{character}...'"
_UNCLOSED: Final = (
    "the {character} here is not closed, or a comma between its entries is missing, or an entry needs quotes"
)
# Each entry: a pattern for the parser's error, our explanation, and True to point at the start of the error's context.
_PARSER: Final = (
    (r"found character '\\t'", "there is a tab here; use spaces", False),
    ("scanning an (alias|anchor)|undefined alias", _NEEDS_QUOTES, True),
    ("that cannot start any token|scanning a (tag|directive)", _NEEDS_QUOTES, False),
    ("quoted scalar.*(end of stream|document separator)", "the quote that begins here is not closed", True),
    (
        "quoted scalar.*escape",
        r"a backslash between double quotes begins an escape; write \\, or use single quotes",
        False,
    ),
    ("parsing a flow (mapping|sequence)", _UNCLOSED, True),
    ("parsing a flow node", "the value is missing; a string that begins with # or , needs quotes", False),
    (
        "mapping values are not allowed (here|in this context)",
        'unexpected ":": the line is indented too far, or a string that contains ": " needs quotes',
        False,
    ),
    ("could not find expected ':'", 'a colon is missing: each line is "key: value" or begins with "- "', True),
    (
        "expected <block end>|expected the node content|did not find expected",
        "the indentation does not match the lines above; entries of one section must begin in the same column",
        False,
    ),
)
