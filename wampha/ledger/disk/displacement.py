"""The reasons why a running node's journal is *displaced*: a restart would not find it (protocol rule 445)."""

from __future__ import annotations

from typing import Final

CHANGED: Final = "another process has moved or changed the file"
DELETED: Final = "its directory was deleted or replaced"
TAKEN: Final = "another process has locked its directory"
UNMOUNTED: Final = "its volume was unmounted, or another one hides it"

_RISK: Final = "node.data_dir: a restart may not find the stored data in {path}: {failure}"
_BACKUP: Final = "run `wampha backup` before you stop this node"
_REPAIR: Final = f"{_RISK}; with node.protect_data_dir, the node writes the file again; otherwise {_BACKUP}"
MESSAGES: Final = {
    CHANGED: _REPAIR,
    DELETED: _REPAIR,
    TAKEN: f"{_RISK}; stop that process, or {_BACKUP}",
    UNMOUNTED: f"{_RISK}; mount the volume again, or {_BACKUP}",
}
