"""Generate the configuration reference from the schema: `make reference`.

Each section gets a chapter with one row per key. A section that can appear in several places is described once.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from wampha.config.schema import Settings

PAGE: Final = Path(__file__).parent / "guide" / "configuration.md"
_BEGINNING: Final = """\
# Configuration

Each node reads one YAML file. Omitted keys have their defaults, and unknown keys are an error. `wampha check FILE`
reports all problems at once. `wampha schema` prints this reference as JSON Schema, for editors.

Any value can come from an environment variable, `{env: NAME}`, or from a file, `{file: path}`, relative to the
configuration. Use these references for secrets. `{env: "tcp:${PORT}"}` inserts a variable into a string.
Without `env`, `$NAME` is used literally, and `wampha check` warns about it.

`make reference` generates this page from the schema.
"""
_BOUNDS: Final = (
    ("minimum", "at least {}"),
    ("exclusiveMinimum", "more than {}"),
    ("maximum", "at most {}"),
    ("minLength", "minimum length {}"),
    ("minItems", "at least {}"),
    ("maxItems", "at most {} entries"),
)

Schema = dict[str, Any]


def page() -> str:
    """Return the reference as Markdown."""
    schema = Settings.model_json_schema()
    definitions: dict[str, Schema] = schema["$defs"]
    places = _places(schema, definitions)
    anchors = {name: found[0] for name, found in places.items()}
    chapters = [_chapter("The file", "", schema, anchors)]
    for name, found in places.items():
        chapters.append(_chapter(f"`{found[0]}`", _also(found), definitions[name], anchors))
    return "\n".join([_BEGINNING, *chapters])


def _places(schema: Schema, definitions: dict[str, Schema]) -> dict[str, list[str]]:
    """Map each section to the dotted paths at which it can appear, in file order."""
    found: dict[str, list[str]] = {}

    def walk(within: Schema, path: str) -> None:
        for key, value in within.get("properties", {}).items():
            for name, listed in _sections(value):
                place = f"{path}{key}{listed}"
                known = found.setdefault(name, [])
                known.append(place)
                if len(known) == 1:
                    walk(definitions[name], f"{place}.")

    walk(schema, "")
    return found


def _sections(value: Schema, listed: str = "") -> Iterator[tuple[str, str]]:
    """Yield (section, path suffix) for each section that a value can be: `[]` in a list, `.NAME` in a mapping."""
    if "$ref" in value:
        yield value["$ref"].rpartition("/")[2], listed
    for part in value.get("anyOf", ()):
        yield from _sections(part, listed)
    for kind, reference in value.get("discriminator", {}).get("mapping", {}).items():
        yield reference.rpartition("/")[2], f"{listed}[{kind}]".replace("[][", "[")
    if "items" in value:
        yield from _sections(value["items"], f"{listed}[]")
    if isinstance(value.get("additionalProperties"), dict):
        yield from _sections(value["additionalProperties"], f"{listed}.NAME")


def _also(places: list[str]) -> str:
    others = ", ".join(f"`{place}`" for place in places[1:])
    return f"\nThe same keys apply to {others}.\n" if others else ""


def _chapter(title: str, also: str, schema: Schema, anchors: dict[str, str]) -> str:
    about = schema.get("description", "").partition("\n\n")[0].replace("\n", " ") if title != "The file" else ""
    rows = [_row(key, value, key in schema.get("required", ()), anchors) for key, value in schema["properties"].items()]
    lines = [f"## {title}", "", *([about, ""] if about else []), *([also.strip(), ""] if also else [])]
    return "\n".join([*lines, "| key | value | default | meaning |", "| --- | --- | --- | --- |", *rows]) + "\n"


def _row(key: str, value: Schema, required: bool, anchors: dict[str, str]) -> str:
    kinds = [kind for kind in _kinds(value, anchors) if kind != "null"]
    default = "required" if required else _default(value.get("default"))
    return f"| `{key}` | {' or '.join(kinds)} | {default} | {_cell(value.get('description', ''))} |"


def _kinds(value: Schema, anchors: dict[str, str]) -> Iterator[str]:
    if "$ref" in value:
        place = anchors.get(value["$ref"].rpartition("/")[2], "")
        yield f"[section](#{_anchor(place)})"
    elif "anyOf" in value:
        for part in value["anyOf"]:
            yield from _kinds(part, anchors)
    elif "discriminator" in value:
        for kind, reference in value["discriminator"]["mapping"].items():
            yield f"[{kind}](#{_anchor(anchors.get(reference.rpartition('/')[2], ''))})"
    elif "enum" in value:
        yield ", ".join(f"`{_plain(each)}`" for each in value["enum"])
    elif "const" in value:
        yield f"`{_plain(value['const'])}`"
    elif value.get("type") == "array":
        inner = " or ".join(_kinds(value.get("items", {}), anchors)) or "values"
        yield f"list of {inner}{_bounds(value)}"
    elif value.get("type") == "object":
        more = value.get("additionalProperties")
        inner = " or ".join(_kinds(more, anchors)) if isinstance(more, dict) else "values"
        yield f"mapping of names to {inner}"
    else:
        yield f"{value.get('type', 'any value')}{_bounds(value)}"


def _bounds(value: Schema) -> str:
    limits = [text.format(value[name]) for name, text in _BOUNDS if name in value]
    return f", {', '.join(limits)}" if limits else ""


def _default(value: Any) -> str:
    if value is None or value in ([], {}):
        return "none"
    if isinstance(value, dict):
        return "see its keys"
    return f"`{_plain(value)}`"


def _plain(value: Any) -> str:
    return value if isinstance(value, str) and value else json.dumps(value)


def _cell(text: str) -> str:
    return text.replace("|", "\\|").replace("\n", " ").replace("<", "&lt;")


def _anchor(title: str) -> str:
    """Return the anchor that the site generator derives from a heading."""
    return "".join(letter for letter in title.lower() if letter.isalnum() or letter in "-_")


if __name__ == "__main__":
    PAGE.write_text(page())
    print(f"written: {PAGE}")
