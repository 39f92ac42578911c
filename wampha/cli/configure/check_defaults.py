"""The output of `wampha check` on the key `defaults`."""

from __future__ import annotations

import json
from typing import Final

from wampha.config.defaults import KEY, NEWEST
from wampha.config.load import Loaded

_GUIDE: Final = 'docs/reference/defaults.md, "Add the key to a running cluster"'


def defaults_note(loaded: Loaded) -> str | None:
    """Return a note on what the key would change in a file without it, or on what it cannot set in a file with it."""
    values, are_applied = loaded.defaults
    if values and not are_applied:
        listed = ", ".join(f"{setting}: {_shown(value)}" for setting, value in values.items())
        return f'note: the recommended line `{KEY}: "{NEWEST}"` would set {listed}. First read {_GUIDE}'
    if are_applied and "run_dir" not in loaded.settings.node.model_fields_set:
        return "note: this file's path is too long for an admin socket beside it; to get one, set node.run_dir"
    return None


def defaults_summary(loaded: Loaded) -> str:
    """Return an addition to the summary that names the data directory, if the file does not show it."""
    values, are_applied = loaded.defaults
    return f"; data: {values['node.data_dir']}" if are_applied and "node.data_dir" in values else ""


def _shown(value: object) -> str:
    return value if isinstance(value, str) else json.dumps(value)
