"""The order in which the packages of `wampha/` may import each other."""

from __future__ import annotations

from wampha.config.extensions import EXTENSIONS

EXTENSION_PACKAGES = {entry.path.split(".")[1] for entry in EXTENSIONS.values()}
# Each layer imports only from those above it. `ledger` and `cluster` are peers and do not import each other.
LAYERS: tuple[tuple[str, ...], ...] = (
    ("collector", "disruptions", "errors", "limits", "marks", "metrics", "problems", "stages", "status"),
    ("names",),
    ("messages",),
    ("state",),
    ("auth",),
    ("routing",),
    ("system",),
    ("ledger", "cluster"),
    ("transport",),
    ("supervisor",),
    ("observe",),
    ("config", "extension"),
    ("guests",),
    tuple(EXTENSION_PACKAGES),
    ("node",),
    ("tap", "certs", "cli", "testing", "__main__"),
)
ORDER = {layer: position for position, group in enumerate(LAYERS) for layer in group}
