"""Describe and select applications by their traits, such as `nodes` or `work.copies`."""

from __future__ import annotations

import operator
import re
from argparse import ArgumentTypeError
from dataclasses import asdict
from itertools import groupby
from typing import Any

from tests.simulation.applications.model.application import Application

_OPERATORS = {"=": operator.eq, "!=": operator.ne, "<": operator.lt, ">": operator.gt}


class Condition:
    """A test of one trait, such as `work.copies>1`. An application without that trait fails it."""

    def __init__(self, text: str) -> None:
        match = re.fullmatch(r"([\w.]+)(=|!=|<|>)([\w.]+)", text)
        if match is None:
            raise ArgumentTypeError(f"{text!r} must be a trait, one of {' '.join(_OPERATORS)}, and a value")
        self._trait = match[1]
        self._operator = _OPERATORS[match[2]]
        self._value = match[3]

    def holds(self, application: Application) -> bool:
        """Return True if the application passes. Raise ValueError if a numeric trait is compared with a word."""
        value = _traits(application).get(self._trait)
        if value is None:
            return False
        if isinstance(value, str | bool):
            return self._operator(str(value).lower(), self._value.lower())
        return self._operator(value, float(self._value))


def describe(application: Application) -> str:
    """Return the traits, with one indented line for each part of the application."""
    traits = _traits(application)
    lines = []
    for prefix, names in groupby(traits, key=lambda name: name.rpartition(".")[0]):
        values = " ".join(f"{name.rpartition('.')[2]}={traits[name]}" for name in names)
        lines.append(f"    {prefix}: {values}" if prefix else f"    {values}")
    return "\n".join(lines)


def _traits(application: Application) -> dict[str, Any]:
    parts = asdict(application)
    backends = parts.pop("backends")
    return _flattened(parts | backends)


def _flattened(parts: dict[str, Any]) -> dict[str, Any]:
    traits = {}
    for name, part in parts.items():
        if isinstance(part, dict):
            traits |= {f"{name}.{key}": value for key, value in _flattened(part).items()}
        elif part is not None:
            traits[name] = part
    return traits
