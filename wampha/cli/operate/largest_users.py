"""Format the largest users of the fullest stores, for `wampha stored` and `wampha jobs`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from wampha.cli.operate.table import table

_Json = Mapping[str, Any]

_SHOWN_FROM: Final = 0.5  # of a store's limit; --json also has the emptier ones
_NEARLY_FULL: Final = 0.8
_HEAD: Final = ("STORE", "REALM", "FULL", "LARGEST PUBLISHER", "LARGEST TOPIC")
_HINTS: Final = {
    "history": "To delete a part of a history: --delete --realm NAME --history URI --match exact|below",
    "retained": "To delete some retained events: --delete --realm NAME --retained URI --match exact|prefix",
    "jobs": "To delete one publisher's jobs: QUEUE --delete failed|all --publisher AUTHID, or --session ID",
}


def largest_user_lines(found: _Json) -> list[str]:
    """Return the lines that follow a list, if a store is half full. Only the lists of stores have them."""
    stores = [each for each in found.get("largest", ()) if each["full"] >= _SHOWN_FROM]
    if not stores:
        return []
    lines = ["", *table(_HEAD, list(map(_row, stores)))]
    full = {each["kind"] for each in stores if each["full"] > _NEARLY_FULL}
    return lines + [hint for kind, hint in _HINTS.items() if kind in full]


def _row(store: _Json) -> tuple[str, ...]:
    publisher = store["publisher"]
    topics = store["topics"]
    name = f"session {publisher['session']}" if publisher["authid"] is None else publisher["authid"]
    uri = topics["uri"] + ("*" if topics["match"] == "prefix" else "")
    about = "about " if store["is_estimate"] else ""
    return (
        store["store"],
        store["realm"],
        _percent(store["full"]),
        f"{name} ({about}{_percent(publisher['share'])})",
        f"{uri} ({about}{_percent(topics['share'])})",
    )


def _percent(share: float) -> str:
    return f"{100 * share:.0f} %"
