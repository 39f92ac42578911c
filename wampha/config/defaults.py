"""The key `defaults`: a release's recommended values for the settings that a file omits.

They enter the file's data before it is validated, so all other code sees ordinary settings. Never change a released
table or a function that it uses. A new recommendation needs a new table.

The key also turns some notes of the status into advice; see `problems.separate_kinds`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from wampha import __version__
from wampha.config.yaml_document import Document

KEY: Final = "defaults"
_SYSTEM_DIRECTORY: Final = Path("/etc/wampha")  # of the systemd unit, the image and the chart
_RUN_DIR_BYTES_MAX: Final = 92  # with "/admin.sock", the longest path of a Unix socket on macOS
_REALM_SECTIONS: Final = ("realms", "realm_templates")
_NEVER_ADDED: Final = ("cluster", "monitoring", "auth")  # a default must start no cluster and no login


class Computed(NamedTuple):
    """A value that depends on the file's path or data. The function returns None to leave the setting alone."""

    function: Callable[[Path, Mapping[str, Any]], object]
    description: str  # for the reference


def _is_system_file(file: Path) -> bool:
    return file.is_relative_to(os.path.realpath(_SYSTEM_DIRECTORY))


def _data_dir(file: Path, _: Mapping[str, Any]) -> str:
    """The environment plays no part, because a service and an operator's shell must find the same directory."""
    return "/var/lib/wampha" if _is_system_file(file) else str(file.with_suffix(".data"))


def _run_dir(file: Path, _: Mapping[str, Any]) -> str | None:
    directory = "/run/wampha" if _is_system_file(file) else str(file.with_suffix(".run"))
    return directory if len(os.fsencode(directory)) <= _RUN_DIR_BYTES_MAX else None


def _acknowledge_on_disk(_: Path, data: Mapping[str, Any]) -> bool | None:
    node = data.get("node")
    return True if isinstance(node, dict) and node.get("data_dir") else None


# Setting -> value. `realms[]` includes the templates, and `mqtt` means only the listeners that accept MQTT.
_TABLE_0_12: Final[Mapping[str, object]] = {
    "node.data_dir": Computed(_data_dir, "`/var/lib/wampha`, or `NAME.data` beside the file"),
    "node.run_dir": Computed(_run_dir, "`/run/wampha`, or `NAME.run` beside the file"),
    "node.drain.move_sessions": True,
    "limits.acknowledge_on_disk": Computed(_acknowledge_on_disk, "`true`, unless `node.data_dir` is null"),
    "limits.expire_leftovers": True,
    "limits.keep_reading_callees": True,
    "listeners[].mqtt.durable_sessions": True,
    "listeners[].mqtt.extended_queues": True,
    "monitoring.auth.confine_operators": True,
    "realms[].call_queue_max": 100,
    "realms[].procedures[].balance": "least_busy",
    "realms[].retained_testaments": True,
}
_TABLE_0_13: Final[Mapping[str, object]] = {
    **_TABLE_0_12,
    "node.protect_data_dir": True,
    "cluster.lifelines": True,
    "cluster.wait_for_direct_links": True,
    "limits.only_acknowledgements_wait": True,
    "limits.ordered_drains": True,
    "limits.pace_moves": True,
    "limits.report_unqueued_events": True,
    "limits.trust_survivors": True,
}
TABLES: Final = {"0.12": _TABLE_0_12, "0.13": _TABLE_0_13}
NEWEST: Final = "0.13"


class Defaults(NamedTuple):
    """The effect of the key on a file. The settings have their names in the tables."""

    values: Mapping[str, object]  # that the key has added
    missing: Mapping[str, object]  # that the newest table would add to those
    are_applied: bool


def apply_defaults(document: Document) -> Defaults:
    """Add the values of the table that the document names. Record a problem if it names an unknown one."""
    data = document.data
    if not isinstance(data, dict):
        return Defaults({}, {}, are_applied=False)
    given = Path(document.file)
    file = Path(os.path.realpath(given.parent), given.name)  # the file itself may be a link to its current version
    release = data.get(KEY)
    if isinstance(release, str) and release in TABLES:
        document.data, values = _completed(data, TABLES[release], file)
        _, missing = _completed(document.data, TABLES[NEWEST], file)
        return Defaults(values, missing, are_applied=True)
    if release is not None:
        document.report((KEY,), _mistake(release))
    _, missing = _completed(data, TABLES[NEWEST], file)
    return Defaults({}, missing, are_applied=False)


def _mistake(release: object) -> str:
    remedy = f'write {KEY}: "{NEWEST}"'
    if isinstance(release, float):
        return f"needs quotes, because YAML cannot tell the numbers 0.2 and 0.20 apart; {remedy}"
    if isinstance(release, str) and _numbers(release) > _numbers(__version__):
        return f"names a release after this one, which is {__version__}; upgrade wampha, or {remedy}"
    return f"should name a release that has recommended defaults; {remedy}"


def _numbers(release: str) -> tuple[int, ...]:
    found = re.match(r"(\d{1,9})\.(\d{1,9})", release)
    return tuple(map(int, found.groups())) if found else ()


def _completed(data: Any, table: Mapping[str, object], file: Path) -> tuple[Any, dict[str, object]]:
    """Return a copy of the data with the table's values, and those values that the data lacked somewhere."""
    added = {}
    for setting, entry in table.items():
        value = entry.function(file, data) if isinstance(entry, Computed) else entry
        if value is None:
            continue
        before = data
        section, *steps = setting.replace("[]", ".[]").split(".")
        sections = _REALM_SECTIONS if section == "realms" else (section,)
        for name in sections:
            data = _with_default(data, (name, *steps), value)
        if data != before:
            added[setting] = value
    return data, added


def _with_default(data: Any, steps: Sequence[str], value: object) -> Any:
    """Return a copy of the data that has a value at `steps`. A wrong type stays, so that the schema reports it."""
    step, *rest = steps
    if step == "[]":
        return tuple(_with_default(each, rest, value) for each in data) if isinstance(data, tuple) else data
    if not isinstance(data, dict) or (step == "mqtt" and not _accepts_mqtt(data)):
        return data
    if not rest:
        return {**data, step: data.get(step, value)}
    if step not in data and (rest[0] == "[]" or step in _NEVER_ADDED):
        return data
    return {**data, step: _with_default(data.get(step, {}), rest, value)}


def _accepts_mqtt(listener: Mapping[str, Any]) -> bool:
    protocols = listener.get("protocols")
    return isinstance(protocols, tuple) and "mqtt" in protocols
