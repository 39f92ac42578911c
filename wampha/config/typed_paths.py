"""Warn about paths that a shell would expand, such as `~/data` or `${DATA}`. A node uses them literally.

In `node.data_dir`, that is an error, because the next deployment could delete a misplaced directory.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from wampha.config.checks.selection import EACH, select
from wampha.config.lookalikes import suggest_reference
from wampha.config.yaml_document import Document, PathInFile, ReferencedValue

_HOME: Final = re.compile(r"^(unix:(?:address=)?)?~([^/:]*)")  # the second group is a user's name
_OTHER_VARIABLE: Final = re.compile(r"\$[{(]|^\$[a-z]")  # such as ${DATA:-/srv}/a, $(pwd)/a or $data/a
_DATA_DIR: Final = ("node", "data_dir")
_RUN_DIR: Final = ("node", "run_dir")
_UNRESOLVED: Final = (_RUN_DIR, ("listeners", EACH, "endpoint"), ("monitoring", "endpoint"), ("cluster", "listen"))
_MOVE_DATA: Final = "If the node has already run, stop it and move its data there"
_IMPLIED_NULL: Final = "YAML reads ~ or an empty value as null, so {}; write a directory, or null to confirm that"


def report(document: Document) -> None:
    """Add a warning for each such path, or explain its error. Call this after the checks that open files."""
    for path, message in _messages(document):
        document.explain(path, message)
        if path == _DATA_DIR:
            document.refuse_if_warned(path, _MOVE_DATA)
    if _DATA_DIR in document.implied_nulls:
        document.report(_DATA_DIR, _IMPLIED_NULL.format("stored data would be only in memory"))
    if _RUN_DIR in document.implied_nulls:
        document.warn(_RUN_DIR, _IMPLIED_NULL.format("the node has no admin socket"))


def _messages(document: Document) -> Iterator[tuple[PathInFile, str]]:
    for path, text in document.typed_paths.items():
        is_stated = path in document.values  # otherwise it is a default
        if is_stated and (message := _home(text) or _variable(text)):
            yield path, message
    for steps in _UNRESOLVED:  # `lookalikes` finds their variables
        for path, text in select(document.data, *steps):
            if isinstance(text, str) and (message := _home(text)):
                yield path, message


def _home(text: str) -> str | None:
    found = _HOME.match(text)
    if found is None:
        return None
    message = 'its "~" is used literally, and does not mean the home directory; write the full path'
    if found[2] or isinstance(text, ReferencedValue):
        return message
    return f"{message}, or {suggest_reference(text.replace('~', '${HOME}', 1))}"


def _variable(text: str) -> str | None:
    meant = suggest_reference(text)
    if meant is None and not _OTHER_VARIABLE.search(text):
        return None
    if isinstance(text, ReferencedValue):
        return "the referenced value has a variable, which is used literally; give it the full path"
    if meant is None:
        return f'"{text}" is used literally, because no shell expands it; write the full path'
    return f'"{text}" is used literally; to read the variable, write {meant}'
