"""Explain, in a converted file, the entries that the Crossbar file does not have."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

import yaml


class Added(dict[str, Any]):
    """An entry of a list that the converter has added. Its `reason` is one line, without text from the file."""

    def __init__(self, entry: Mapping[str, Any], reason: str) -> None:
        super().__init__(entry)
        self.reason = reason


def with_reasons(text: str, settings: Mapping[str, Any]) -> str:
    """Insert a comment above each `Added` entry. `text` is `settings` in YAML's block style."""
    root = yaml.compose(text, yaml.SafeLoader)
    assert root is not None, "the settings are never empty"
    parts = []
    copied = 0
    for position, reason in _reasons(settings, root):
        line_start = text.rfind("\n", 0, position) + 1
        indent = text[line_start:position].removesuffix("- ")
        parts += [text[copied:line_start], f"{indent}# Added: {reason}\n"]
        copied = line_start
    return "".join((*parts, text[copied:]))


def _reasons(data: Any, node: yaml.Node) -> Iterator[tuple[int, str]]:
    """Yield the position in the text and the reason of each `Added` entry in `data`, in the order of the text."""
    if isinstance(data, Added):
        yield node.start_mark.index, data.reason
    if isinstance(data, Mapping):
        for value, (_, value_node) in zip(data.values(), node.value, strict=True):
            yield from _reasons(value, value_node)
    elif isinstance(data, list | tuple):
        for item, item_node in zip(data, node.value, strict=True):
            yield from _reasons(item, item_node)
