"""Generate the table of docs/reference/defaults.md from `wampha/config/profiles.py`: `make reference`."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, get_args

from pydantic import BaseModel

from wampha.config.profiles import ENTRIES, PROFILES, RECOMMENDED, Computed, Entry
from wampha.config.schema import Settings

PAGE: Final = Path(__file__).parents[2] / "docs" / "reference" / "defaults.md"


def written(page: str) -> str:
    """Return the page with its generated table updated."""
    return _with_part(page, "values", "\n".join(_table()))


def schema_default(setting: str) -> object:
    """Return the value that a setting has in a file without `defaults`."""
    *sections, key = setting.replace("[]", "").split(".")
    model: type[BaseModel] = Settings
    for name in sections:
        (model,) = _models_in(model.model_fields[name].annotation)
    return model.model_fields[key].default


def _models_in(annotation: Any) -> Iterator[type[BaseModel]]:
    if isinstance(annotation, type) and issubclass(annotation, BaseModel):
        yield annotation
    for argument in get_args(annotation):
        yield from _models_in(argument)


def _with_part(page: str, name: str, text: str) -> str:
    begin = f"<!-- {name}: written by make reference -->\n"
    end = f"<!-- end of {name} -->\n"
    return f"{page[: page.index(begin)]}{begin}\n{text}\n\n{page[page.index(end) :]}"


def _table() -> Iterator[str]:
    yield "| Setting | Since | Without it | When to decline it |"
    yield "| --- | --- | --- | --- |"
    for entry in ENTRIES:
        decline = f"{entry.price} Then write `{_shown(schema_default(entry.setting))}`."
        yield f"| {_recommendation(entry)} | {_profiles(entry)} | {entry.former} | {decline} |"
    if PROFILES[-1] != RECOMMENDED:
        yield f'\n**`"{PROFILES[-1]}"` can still change until its release.** Use it only for trials.'


def _profiles(entry: Entry) -> str:
    if entry.dropped_in is None:
        return f'`"{entry.release}"`'
    return f'`"{entry.release}"`, but **off since `"{entry.dropped_in}"`**'


def _recommendation(entry: Entry) -> str:
    if isinstance(entry.value, Computed):
        return f"`{entry.setting}`: {entry.value.description}"
    if entry.value is True:
        return f"`{entry.setting}`"
    return f"`{entry.setting}: {_shown(entry.value)}`"


def _shown(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value)


if __name__ == "__main__":
    PAGE.write_text(written(PAGE.read_text()))
    print(f"written: {PAGE}")
