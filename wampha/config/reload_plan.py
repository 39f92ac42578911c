"""Decide which changes of a valid file a running node applies, and check their mix with those that await a restart.

A limit or a list of voters that needs a pending setting waits with it. Logins and permissions never wait, because a
revocation must apply at once. If they need a pending setting, the reload warns.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from pydantic import BaseModel

from wampha.config import consistency, local_procedures
from wampha.config.difference import Difference, Path, differences, merged, parts
from wampha.config.load import Loaded, check_extensions
from wampha.config.schema import Settings
from wampha.config.shared_settings import (
    ignored_settings,
    shared_setting_warnings,
    with_cluster_change,
    with_linking_secrets,
    with_reachable_voters,
)
from wampha.config.yaml_document import Document
from wampha.errors import ConfigError

_KEEP_ROLE: Final = "this section changes only at a restart, so keep the role until then, or restart the node"
_WAITS: Final = "warning: waits for the restart too, because it needs a setting that changes only then"
_INCOMPLETE: Final = "warning: until the restart, the settings in effect have this problem"
_VOTERS: Final = ("cluster", "voters")
# The rules about these keys matter only at a start: the node's own address, and the default realm of MQTT.
_CHECKED_FOR_START: Final = ("advertise", "protocols")


class ReloadPlan(NamedTuple):
    """The effect of a file on a running node's settings. `ReloadResult` describes the lists."""

    settings: Settings  # in effect after the reload
    changed: Sequence[str]
    restart: Sequence[Difference]
    ignored: Sequence[str]
    warnings: Sequence[str]


def plan_reload(before: Settings, loaded: Loaded, *, standalone: bool) -> ReloadPlan:
    """Compare the settings in effect with a file. Set `standalone` if the node can still create a cluster.

    Raises ConfigError if the file removes a role or realm that a section uses until the restart.
    """
    wanted = loaded.settings
    mix = with_reachable_voters(before, with_linking_secrets(before, merged(before, wanted)))
    if standalone:
        mix = with_cluster_change(mix, wanted)
    settings, mix_warnings = made_whole(before, mix, wanted)
    unapplied = set(differences(settings, wanted))
    applies_cluster = (before.cluster is None) != (settings.cluster is None)
    changed: list[str] = []
    restart: list[Difference] = []
    for each in differences(before, wanted):
        can_apply = each.live or (applies_cluster and each.path == ("cluster",))
        if can_apply and each not in unapplied:
            changed.append(str(each))
        else:
            restart.append(each)
    warnings = (*loaded.warnings, *shared_setting_warnings(before, wanted), *mix_warnings)
    return ReloadPlan(settings, tuple(changed), tuple(restart), tuple(ignored_settings(before, wanted)), warnings)


def made_whole(before: Settings, mix: Settings, wanted: Settings) -> tuple[Settings, list[str]]:
    """Return `mix` without the changes that must wait for a restart too, and warnings. Raises like `plan_reload`.

    `mix` is the file's `wanted` settings, but with the values of `before` for those that need a restart.
    """
    if mix == wanted:
        return mix, []
    if missing := consistency.missing_roles(mix):
        raise ConfigError([f"{each}; {_KEEP_ROLE}" for each in missing])
    conflicts = _conflicts(mix)
    if not conflicts:
        return mix, []
    warnings = []
    for path in _deferrable(before, mix):
        without = _restored(mix, before, path)
        remaining = _conflicts(without)
        if remaining < conflicts:
            mix = without
            conflicts = remaining
            warnings.append(f"{Difference(path)}: {_WAITS}")
    conflicts -= _conflicts(wanted)  # a valid file can seem to break a rule once its defaults are filled in
    warnings += [f"{key}: {_INCOMPLETE}: {message}" for key, message in sorted(conflicts)]
    return mix, warnings


def _conflicts(settings: Settings) -> set[tuple[str, str]]:
    """Return the key and message of each error that `wampha check` would find between several of these settings."""
    document = Document("", settings.model_dump(by_alias=True, exclude_none=True))
    consistency.report(document)
    local_procedures.report(document, settings)
    check_extensions(document, settings)
    return {
        (consistency.named_path(settings, path), message)
        for (_, path), message in document.problems.items()
        if path[-1] not in _CHECKED_FOR_START
    }


def _deferrable(before: Settings, mix: Settings) -> list[Path]:
    """Return the paths of the changed limits of the node and its listeners, and then that of changed voters."""
    changed = [each.path for each in differences(before, mix)]
    paths = [path for path in changed if path[0] in ("limits", "listeners") and "limits" in path]
    if any(path[:2] == _VOTERS for path in changed):
        paths.append(_VOTERS)
    return paths


def _restored(value: Any, former: Any, path: Path) -> Any:
    """Return a copy of a section or list of sections, with the setting at `path` taken from `former`."""
    if not path:
        return former
    step = path[0]
    entries = parts(value)
    entries[step] = _restored(entries[step], parts(former)[step], path[1:])
    if isinstance(value, BaseModel):
        return value.model_copy(update={step: entries[step]})
    return tuple(entries.values())
