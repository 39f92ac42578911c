"""The status's note on a cluster without the recommended defaults."""

from __future__ import annotations

from wampha.base.problems import Problem
from wampha.config.profiles import RECOMMENDED
from wampha.config.schema import Settings


def missing_defaults_notes(settings: Settings) -> list[Problem]:
    """`settings` are those of the whole node. A file with `defaults: null` has declined them, and gets no note."""
    if settings.cluster is None or settings.defaults or "defaults" in settings.model_fields_set:
        return []
    message = (  # `wampha status` would escape double quotes
        f"the configuration lacks the recommended line `defaults: '{RECOMMENDED}'`, which turns on data on disk, "
        "backups and faster recovery; `wampha check` lists its changes. First read "
        "docs/reference/defaults.md#add-defaults-to-a-running-cluster"
    )
    return [Problem("defaults_missing", message)]
