"""Let a run's nodes decline defaults: the draw, the marker `declined`, and the option `--declined` of the commands."""

from __future__ import annotations

from argparse import ArgumentParser
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from random import Random
from typing import Any, Final

DRAWN: Final = "drawn"
NONE: Final = "none"
ALL: Final = "all"
INTACT_MAJORITY: Final = "cluster.require_intact_majority"  # without it, a timer ends the wait for a voter
# setting -> the value that declines its default
_OTHER_VALUES: Final = {
    "node.data_dir": None,
    "node.run_dir": None,
    "node.rewrite_after_changes": None,
    "limits.acknowledge_on_disk": False,
    INTACT_MAJORITY: False,
    "listeners[].mqtt.durable_sessions": False,
    "realms[].call_queue_max": 0,
    "realms[].procedures[].balance": "policy",
    "realms[].procedures[].limit_repeats": False,
}
_CHOICES: Final = (NONE, ALL, *_OTHER_VALUES)
_SHARE_OF_ALL: Final = (0.7, 0.85)  # a seed declines all defaults if its draw lies in this range
_chosen: Final = [NONE]  # the last one applies


def current() -> str:
    """Return the running test's choice: `NONE`, `ALL`, or one setting."""
    return _chosen[-1]


@contextmanager
def using(choice: str) -> Iterator[None]:
    """Let the nodes decline `NONE`, `ALL`, or one setting during the `with` block."""
    assert choice in _CHOICES, f"{choice!r} cannot be declined; choose one of {_CHOICES}"
    _chosen.append(choice)
    try:
        yield
    finally:
        _chosen.pop()


def keeps_default(setting: str) -> bool:
    """Return True if the nodes have this setting's default. Otherwise a run may draw its value."""
    assert setting in _OTHER_VALUES, f"{setting} cannot be declined"
    return current() not in (ALL, setting)


def with_declined(sections: Mapping[str, Any]) -> dict[str, Any]:
    """Return a configuration that declines the current choice, apart from the settings that `sections` states."""
    data = dict(sections)
    for setting, value in _OTHER_VALUES.items():
        if keeps_default(setting):
            continue
        section, *steps = setting.replace("[]", ".[]").split(".")
        data = _with_value(data, (section, *steps), value)
        if section == "realms":
            data = _with_value(data, ("realm_templates", *steps), value)
    return data


def _with_value(data: Any, steps: tuple[str, ...], value: object) -> Any:
    step, rest = steps[0], steps[1:]
    if step == "[]":
        return [_with_value(each, rest, value) for each in data]
    if not isinstance(data, Mapping) or (step == "mqtt" and "mqtt" not in data.get("protocols", ())):
        return data
    if not rest:
        return {step: value, **data}
    if step not in data and (rest[0] == "[]" or step == "cluster"):
        return data
    return {**data, step: _with_value(data.get(step, {}), rest, value)}


# ---- the commands


def add_option(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--declined",
        choices=(DRAWN, *_CHOICES),
        default=DRAWN,
        metavar="SETTING",
        help=f"the default that the nodes decline, or {NONE}, {ALL} or {DRAWN} (default: %(default)s)",
    )


def for_seed(seed: int, choice: str = DRAWN) -> AbstractContextManager[None]:
    """Apply a value of `--declined` during the `with` block."""
    if choice != DRAWN:
        return using(choice)
    lowest, highest = _SHARE_OF_ALL
    return using(ALL if lowest <= Random(f"defaults {seed}").random() < highest else NONE)


def option() -> str:
    """Return the option that repeats a run with the current choice."""
    return f"--declined {current()}"
