"""Check a reload for changes of the settings that all nodes must share, and name the safe way to change them."""

from __future__ import annotations

from typing import Final

from wampha.config.schema import ClusterSettings, Settings

_PAGE: Final = "docs/guide/operations.md"
_GUIDE: Final = f'See {_PAGE}, "Change settings that all nodes share"'
_TLS_STEPS: Final = (None, "allow", "prefer", "require")  # only neighbours can link in both directions


def with_linking_secrets(before: Settings, after: Settings) -> Settings:
    """Return `after`, but keep the current secrets if it has none of them. The node would lose all its links."""
    old, new = before.cluster, after.cluster
    if old is None or new is None or not set(old.secrets).isdisjoint(new.secrets):
        return after
    return after.model_copy(update={"cluster": new.model_copy(update={"secret": old.secret})})


def with_cluster_change(current: Settings, wanted: Settings) -> Settings:
    """Return a standalone node's `current` settings with the `cluster` section added or removed as in `wanted`.

    The node can found a cluster by a reload, and can give that up while it still waits for the other voters.
    """
    if wanted.cluster is None or (current.cluster is None and not _founding_obstacle(current, wanted.cluster)):
        return current.model_copy(update={"cluster": wanted.cluster})
    return current


def _founding_obstacle(running: Settings, cluster: ClusterSettings) -> str | None:
    name = running.node.name
    if name in [voter.name for voter in cluster.voters]:
        return None
    return (
        f'cluster.voters: warning: this node runs as "{name}", and only a voter can found a cluster without a restart. '
        f'Keep that node.name, give it to one of the voters, and reload again. See {_PAGE}, "From one node to three"'
    )


def shared_setting_warnings(before: Settings, after: Settings) -> list[str]:
    """Return a warning for each change with which this node cannot link to nodes that still have the old value."""
    old, new = before.cluster, after.cluster
    if old is None or new is None:
        obstacle = _founding_obstacle(before, new) if new else None
        return [obstacle] if obstacle else []
    changed = {
        "name": old.name != new.name,
        "voters": [voter.name for voter in old.voters] != [voter.name for voter in new.voters],
        "election_timeout_s": old.election_timeout_s != new.election_timeout_s,
    }
    remedies = {key: "Stop all nodes, and then start them" for key, differs in changed.items() if differs}
    if set(old.secrets).isdisjoint(new.secrets):
        remedies["secret"] = "Reload all nodes with `secret: [NEW, OLD]`, and then with `secret: NEW`"
    if abs(_TLS_STEPS.index(_tls_mode(old)) - _TLS_STEPS.index(_tls_mode(new))) > 1:
        remedies["tls"] = "Change cluster.tls.mode one step at a time on all nodes: no TLS, allow, prefer, require"
    return [
        f"cluster.{key}: warning: nodes with the old and the new value refuse each other. {remedy}. {_GUIDE}"
        for key, remedy in remedies.items()
    ]


def _tls_mode(cluster: ClusterSettings) -> str | None:
    return cluster.tls.mode if cluster.tls else None
