"""Find values in the raw document, which may lack keys or have values of the wrong type.

`wampha status` uses this module, so it must not import the schema, which is slow.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from wampha.config.yaml_document import PathInFile

EACH: Final = "*"

REALM_SECTIONS: Final = ("realms", "realm_templates")

Found = tuple[PathInFile, Any]  # a path and its value
Problem = tuple[PathInFile, str]  # a path and a message


def select(data: Any, *steps: str | int, at: PathInFile = ()) -> Iterator[Found]:
    """Yield (path, value) for each value found by following `steps`. The step `EACH` visits all entries of a list."""
    if not steps:
        yield at, data
    elif steps[0] == EACH:
        if isinstance(data, tuple):
            for index, item in enumerate(data):
                yield from select(item, *steps[1:], at=(*at, index))
    elif isinstance(steps[0], int) or (isinstance(data, dict) and steps[0] in data):
        yield from select(data[steps[0]], *steps[1:], at=(*at, steps[0]))


def of_realms(data: Any, *steps: str | int) -> Iterator[Found]:
    for section in REALM_SECTIONS:
        yield from select(data, section, EACH, *steps)


def of_auths(data: Any, *steps: str | int) -> Iterator[Found]:
    """Yield (path, value) for each value at `steps` below the `auth` section of any listener, path or `mqtt`."""
    for within in ((), ("paths", EACH), ("mqtt",)):
        yield from select(data, "listeners", EACH, *within, "auth", *steps)


def strings(data: Any, *steps: str | int) -> list[Found]:
    return [(path, value) for path, value in select(data, *steps) if isinstance(value, str)]


def string(data: Any, *steps: str | int) -> str | None:
    return next((str(value) for _, value in strings(data, *steps)), None)


def as_section(value: Any) -> dict[Any, Any]:
    """Return the value if it is a section, or else an empty one. The schema reports the wrong type."""
    return value if isinstance(value, dict) else {}
