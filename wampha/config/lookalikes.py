"""Warn about valid strings that the author probably did not intend, such as `$NAME` or typographic quotes.

Earlier releases accepted these strings literally, so their meaning must not change.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any, Final

from wampha.config.mqtt import MQTT
from wampha.config.schema import is_secret
from wampha.config.yaml_document import Document, PathInFile, ReferencedValue
from wampha.config.yaml_mistakes import INVISIBLE, character_name
from wampha.names.authids import CLIENT_ID, PLACEHOLDER

_WHOLE: Final = re.compile(r"\$(?:[A-Za-z_]\w*|\{[^{}]+\}|\([A-Za-z_]\w*\))|%[A-Za-z_]\w*%|\{\{.*\}\}", re.ASCII)
_INSIDE: Final = re.compile(r"\$(?:\{([A-Za-z_]\w*)\}|([A-Z_][A-Z0-9_]*)\b)", re.ASCII)
_NAME: Final = re.compile(r"[A-Za-z_]\w*", re.ASCII)
_INVISIBLE: Final = re.compile(f"[{INVISIBLE}\\x00-\\x1f\\x7f-\\x9f]")
_QUOTED: Final = re.compile("[\u2018-\u201f\u00ab\u2039].*[\u2018-\u201f\u00bb\u203a]", re.DOTALL)
_FOREIGN_WILDCARDS: Final = frozenset((">", "+", "%"))
# A placeholder as other products and template languages write it. The only group that matches is its word.
_ANY_PLACEHOLDER: Final = re.compile(
    r"\$?\{\{ *([\w.]+)(?:\(\))? *\}\}|[$#]?\{ *([\w.]+) *\}|\$\((\w+)\)|%\((\w+)\)s|<(\w+)>|\[(\w+)\]"
    r"|%([A-Za-z_]{3,})%|%([uUc])(?![0-9A-Za-z])|(?<![^.])[$:]([A-Za-z_]+)(?![^.*])"
)
_USER_WORDS: Final = re.compile(r"auth_?id|(?:user|client)[_.]?(?:id|name)?|name|uid|sub|email|login|u|c", re.I)
# Keys whose values go unchanged to browsers or programs.
_OPAQUE_KEYS: Final = ("value", "extra", "command", "success_response", "error_response")

_ENVIRONMENT: Final = "environment"  # its values may contain line breaks and other whitespace on purpose
_PLUGIN_CONFIG: Final = (("plugins",), ("config",))  # so may these, such as a schema from a file
_DOCUMENTS: Final = ("public_keys", "ca")  # the keys of a token issuer that take a file's whole text
_LAYOUT: Final = re.compile(r"^\ufeff|[\t\r\n]")


def report(document: Document, *, variables: bool = True) -> None:
    """Add a warning to the document for each suspicious string.

    If the document already has errors, add errors instead of warnings, because such a string may be their cause. With
    `variables=False`, don't report strings that look like variables or wildcards: Crossbar takes them literally too.
    """
    has_errors = bool(document.problems)
    add = document.report if has_errors else document.warn
    has_mqtt = any(text == MQTT and "protocols" in path for path, text in _strings(document.data, ()))
    signs = _FOREIGN_WILDCARDS - {"%"} if has_mqtt else _FOREIGN_WILDCARDS  # `%` is the name of an empty level
    for path, text in _strings(document.data, ()):
        written = variables and not isinstance(text, ReferencedValue)  # skip values from references
        message = (
            (misspelling(path, text) or _variable(path, text) or _wildcard(path, text, signs)) if written else None
        )
        if message is None and _ENVIRONMENT not in path and (path[:1], path[2:3]) != _PLUGIN_CONFIG:
            is_document = path[:1] == ("tokens",) and path[-1] in _DOCUMENTS
            message = _typography(_LAYOUT.sub("", text) if is_document else text) or _padding(path, text)
        if message is not None and is_secret(path) and not has_errors:
            document.warn_further(path, message)  # the mode of its file may have a warning too
        elif message is not None:
            add(path, message)


def _strings(data: Any, path: PathInFile) -> Iterator[tuple[PathInFile, str]]:
    if isinstance(data, str):
        yield path, data
    elif isinstance(data, tuple):
        for index, item in enumerate(data):
            yield from _strings(item, (*path, index))
    elif isinstance(data, dict):
        for key, item in data.items():
            if key not in _OPAQUE_KEYS:
                yield from _strings(item, (*path, key))


def _variable(path: PathInFile, text: str) -> str | None:
    """Return a warning if a value like `$NAME` looks like a variable, or None. The warning never quotes a secret."""
    if is_secret(path):
        if _WHOLE.fullmatch(text) is None:
            return None
        return (
            "looks like a variable, but is used literally as the secret, which is easy to guess; to read a variable, "
            "write {env: NAME}"
        )
    if path[-1:] == ("uri",) and text.partition(".")[0] == "$SYS":  # MQTT's topics, such as a bridge's state
        return None
    meant = suggest_reference(text)
    return f'"{text}" is used literally; to read the variable, write {meant}' if meant else None


def misspelling(path: PathInFile, text: str) -> str | None:
    """Return a warning if a `uri` has something that looks like a placeholder but is used literally, or None."""
    if path[-1:] != ("uri",):
        return None
    is_permission = path[-3:-2] == ("permissions",)
    for found in _ANY_PLACEHOLDER.finditer(text):
        word = found[found.lastindex or 0]
        literally = f'"{found[0]}" is used literally'
        before = text[: found.start()]
        after = text[found.end() :]
        is_whole = before.rstrip("*")[-1:] in ("", ".") and after.lstrip("*")[:1] in ("", ".")
        is_client = word.lower().startswith("c")
        meant, example = (CLIENT_ID, "the MQTT client id") if is_client else (PLACEHOLDER, "the user's name")
        if not _USER_WORDS.fullmatch(word):
            if found[0][0] in "{<" and (before or after) and is_permission:  # others may be variables or plain text
                return f"{literally}: the placeholders are {PLACEHOLDER} and {CLIENT_ID}; write the value, or * for any"
        elif not is_permission:
            return f"{literally}: {meant} works only in permissions; write * to match all users"
        elif not is_whole:
            return f'{literally}; for {example}, write {meant} as a whole component: "user.{meant}.*"'
        elif found[0] != meant:
            return f"{literally}; for {example}, write {meant} in its place"
    return None


def _wildcard(path: PathInFile, text: str, signs: frozenset[str]) -> str | None:
    """Return a warning if a `uri` has `>`, `+` or `%` as a component: a wildcard in NATS, MQTT or SQL, but not here."""
    components = text.split(".")
    if path[-1:] != ("uri",) or signs.isdisjoint(components):
        return None
    meant = ".".join("*" if component in signs else component for component in components)
    return f'"{text}" is an exact URI, not a pattern; for a pattern, write "{meant}"'


def suggest_reference(text: str) -> str | None:
    """Return the `{env: ...}` form of a string with shell-style variables, or None if it has none."""
    if _WHOLE.fullmatch(text) is not None and (name := _NAME.search(text)) is not None:
        return f"{{env: {name[0]}}}"
    if _INSIDE.search(text) is None:
        return None
    return '{env: "' + _INSIDE.sub(lambda found: f"${{{found[1] or found[2]}}}", text) + '"}'


def _padding(path: PathInFile, text: str) -> str | None:
    if is_secret(path) and text != text.strip():
        end = "ends" if text != text.rstrip() else "starts"
        return f"{end} with a space, which is part of the secret; remove it if that is unintended"
    return None


def _typography(text: str) -> str | None:
    if _QUOTED.fullmatch(text) is not None:
        return f'has typographic quotes ({text[0]}{text[-1]}), which become part of the value; use plain quotes: "..."'
    if (found := _INVISIBLE.search(text)) is not None and (text.isprintable() is False or text != text.strip()):
        return f"contains an invisible {character_name(found[0])}; retype the value if that is unintended"
    return None
