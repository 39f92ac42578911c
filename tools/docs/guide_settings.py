"""Find the settings that the examples of the manual's main path use."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import yaml

_DOCS: Final = Path(__file__).parents[2] / "docs"
_GUIDES: Final = ("start", "build", "operate")

Schema = dict[str, Any]


def keys_in_guides(schema: Schema) -> dict[str, list[str]]:
    """Return the used keys by the title of their section's schema."""
    used = defaultdict[str, set[str]](set)
    for example in _examples():
        if isinstance(example, dict) and example.keys() <= schema["properties"].keys():
            for section, key in _keys(example, schema, schema["$defs"]):
                used[section].add(key)
    return {section: sorted(keys) for section, keys in used.items()}


def _examples() -> Iterator[Any]:
    for directory in _GUIDES:
        for page in (_DOCS / directory).glob("*.md"):
            blocks = re.findall(r"^```yaml\n(.*?)^```$", page.read_text(), flags=re.MULTILINE | re.DOTALL)
            yield from map(yaml.safe_load, blocks)


def _keys(data: Any, schema: Schema, definitions: dict[str, Schema]) -> Iterator[tuple[str, str]]:
    """Yield the section and name of each key in a value that has this schema."""
    if "discriminator" in schema:
        schema = {"$ref": schema["discriminator"]["mapping"][data["type"]]}
    if "$ref" in schema:
        schema = definitions[schema["$ref"].rpartition("/")[2]]
    for part in schema.get("anyOf", ()):
        yield from _keys(data, part, definitions)
    if isinstance(data, list):
        for item in data:
            yield from _keys(item, schema.get("items", {}), definitions)
    elif isinstance(data, dict):
        for key, value in data.items():
            if key in schema.get("properties", ()):
                yield schema["title"], key
                yield from _keys(value, schema["properties"][key], definitions)
            elif isinstance(schema.get("additionalProperties"), dict):
                yield from _keys(value, schema["additionalProperties"], definitions)
