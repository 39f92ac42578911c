"""Generate docs/reference/api-python.md from the Python client's source, with Griffe: `make reference`.

Sphinx's autodoc would fill only the site, and leave the page empty for those who read the Markdown.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Final

import griffe

from tools.docs.api_links import LINKS

_ROOT: Final = Path(__file__).parents[2]
PAGE: Final = _ROOT / "docs/reference/api-python.md"
_COLUMNS: Final = 100  # a longer signature gets one line for each parameter
_STARS: Final = {griffe.ParameterKind.var_positional: "*", griffe.ParameterKind.var_keyword: "**"}
_TABLES: Final = {
    griffe.DocstringSectionKind.parameters: "Parameter",
    griffe.DocstringSectionKind.attributes: "Attribute",
}
_HEAD: Final = """\
# Python API

Import `Client` from `wampha_client.asyncio`, `wampha_client.twisted` or `wampha_client.blocking`. The first two have
all methods of [Client](#client), and add those in their own sections. `make reference` generates this page from the
source.

The [library's page](../../clients/python/README.md) has the installation and a first program.
The page [Wampha's libraries](client-packages.md) has the rules for failovers, timeouts and
[`serve`](client-packages.md#serve).
The [layer for Autobahn](../../clients/python/README.md#autobahn) replaces two of Autobahn's classes.
The [test fixtures](development.md) have their own page."""


def page() -> str:
    package = griffe.load("wampha_client", search_paths=[_ROOT / "clients/python/src"])
    blocks = [_HEAD, *_describe(package["_client.BaseClient"], "Client", level=2)]
    for module in ("asyncio", "twisted"):
        blocks.append(f"## wampha_client.{module}")
        blocks += _docstring(package[module])
        blocks += _members(package[module]["Client"].members, level=3)
    blocks.append("## wampha_client.blocking")
    blocks += _docstring(package["blocking"])
    blocks += _describe(package["blocking.Client"], "Client", level=3)
    blocks.append("## wampha_client")
    for name in package.exports:
        blocks += _describe(package[name], name, level=3)
    for module in ("autobahn.asyncio", "autobahn.twisted"):
        blocks.append(f"## wampha_client.{module}")
        blocks += _docstring(package[module])
        for name in ("Component", "ApplicationRunner"):
            blocks += _constructor(package[module][name], name)
    blocks.append("## wampha_client.opentelemetry")
    blocks += _describe(package["opentelemetry.tracing"], "tracing", level=3)
    return "\n\n".join([*blocks, LINKS])


def _describe(item: griffe.Object, name: str, level: int) -> Iterator[str]:
    yield f"{'#' * level} {name}"
    yield f"```python\n{_declaration(item, name)}\n```"
    yield from _docstring(item)
    if item.is_class:
        if "__init__" in item.members:
            yield from _docstring(item["__init__"])
        yield from _members(item.all_members, level + 1)


def _constructor(item: griffe.Class, name: str) -> Iterator[str]:
    """Describe a subclass whose methods are those of another library."""
    yield f"### {name}"
    yield f"```python\n{_class_declaration(item, name)}\n```"
    yield from _docstring(item)
    yield from _docstring(item["__init__"])


def _members(members: dict[str, griffe.Object], level: int) -> Iterator[str]:
    """Describe the public methods and properties. Fields appear in the declaration of their class."""
    for name, member in members.items():
        if not name.startswith("_") and (member.is_function or "property" in member.labels):
            yield from _describe(member, name, level)


def _declaration(item: griffe.Object, name: str) -> str:
    if item.is_class:
        return _class_declaration(item, name)
    if item.is_function:
        decorators = "".join(f"@{each.value}\n" for each in item.decorators)
        keyword = "async def" if "async" in item.labels else "def"
        return decorators + _signature(f"{keyword} {name}", item.parameters, f" -> {item.returns}")
    return _variable(name, item.annotation, item.value)


def _class_declaration(item: griffe.Class, name: str) -> str:
    """Return a record's fields, or else a class's constructor, or else its bases."""
    bases = ", ".join(map(str, item.bases))
    title = f"class {name}({bases})" if bases else f"class {name}"
    if "dataclass" in item.labels or bases == "NamedTuple":
        decorators = [f"@{each.value}" for each in item.decorators]
        public = [each for each in item.attributes.values() if not each.name.startswith("_")]
        fields = [each for each in public if "property" not in each.labels]
        lines = [f"    {_variable(each.name, each.annotation, each.value)}" for each in fields]
        return "\n".join([*decorators, f"{title}:", *lines])
    if "__init__" in item.members:
        return _signature(name, item.parameters)
    return title


def _signature(start: str, parameters: griffe.Parameters, end: str = "") -> str:
    parts: list[str] = []
    for each in parameters:
        if each.kind is griffe.ParameterKind.keyword_only and not any(part.startswith("*") for part in parts):
            parts.append("*")
        if each.kind in _STARS:
            parts.append(_variable(_STARS[each.kind] + each.name, each.annotation, None))
        elif each.name != "self":
            parts.append(_variable(each.name, each.annotation, each.default))
    line = f"{start}({', '.join(parts)}){end}"
    if len(line) <= _COLUMNS:
        return line
    return "\n".join([f"{start}(", *(f"    {part}," for part in parts), f"){end}"])


def _variable(name: str, annotation: object, value: object) -> str:
    text = name
    if annotation is not None:
        text += f": {annotation}"
    if value is not None:
        text += f" = {value}"
    return text


def _docstring(item: griffe.Object) -> Iterator[str]:
    if item.docstring is None:
        return
    for section in item.docstring.parse("google"):
        if section.kind is griffe.DocstringSectionKind.text:
            yield section.value
        elif section.kind in _TABLES:
            rows = [f"| `{each.name}` | {' '.join(each.description.split())} |" for each in section.value]
            yield "\n".join([f"| {_TABLES[section.kind]} | Meaning |", "| --- | --- |", *rows])
        else:
            raise ValueError(f"The page cannot show the section {section.kind.value!r} of {item.path}. Use plain text.")


if __name__ == "__main__":
    PAGE.write_text(page())
    print(f"written: {PAGE}")
