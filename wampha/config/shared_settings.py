"""Decide which `cluster` changes a reload applies, and warn if nodes could no longer connect to each other."""

from __future__ import annotations

from typing import Final

from wampha.config.cluster import ClusterSettings
from wampha.config.schema import Settings
from wampha.names.voters import share_majority

_GUIDE: Final = 'See docs/reference/cluster.md, "Change settings that all nodes share"'
_IGNORED: Final = "the reload ignores the new value and keeps the old one, because "
_RESTART_ALL: Final = "Stop all nodes, and then start them"
_TLS_STEPS: Final = (None, "allow", "prefer", "require")  # links work both ways only up to one step apart


def with_linking_secrets(before: Settings, after: Settings) -> Settings:
    """Return `after`, but with `before`'s `cluster.secret` if the two have no secret in common.

    Otherwise the reload would leave this node unable to link to nodes that still have the old secrets.
    """
    old = before.cluster
    new = after.cluster
    if old is None or new is None or _share_secret(old, new):
        return after
    return after.model_copy(update={"cluster": new.model_copy(update={"secret": old.secret})})


def with_reachable_voters(before: Settings, after: Settings) -> Settings:
    """Return `after`, but with the names of `before`'s voters if a running cluster cannot change to the new ones."""
    old = before.cluster
    new = after.cluster
    if old is None or new is None or share_majority(_names(old), _names(new)):
        return after
    readdressed = {voter.name: voter for voter in new.voters}
    voters = tuple(readdressed.get(voter.name, voter) for voter in old.voters)
    return after.model_copy(update={"cluster": new.model_copy(update={"voters": voters})})


def with_cluster_change(current: Settings, wanted: Settings) -> Settings:
    """Return a standalone node's `current` settings, with the `cluster` section added or removed as in `wanted`.

    A reload that adds the section makes the node create a new cluster, but only if the node is one of its voters. A
    reload that removes the section cancels this while the node still waits for the other voters.
    """
    if wanted.cluster is None:
        return current.model_copy(update={"cluster": None})
    if current.cluster is not None or _founding_obstacle(current, wanted.cluster):
        return current
    return current.model_copy(update={"cluster": wanted.cluster})


def _founding_obstacle(running: Settings, cluster: ClusterSettings) -> str | None:
    name = running.node.name
    if name in _names(cluster):
        return None
    return (
        f'cluster.voters: warning: this node runs as "{name}", and only a voter can create a cluster without a '
        f"restart. Keep that node.name, use it as the name of one entry in cluster.voters, and reload again. "
        'See docs/operate/changes.md, "From one node to three"'
    )


def shared_setting_warnings(before: Settings, after: Settings) -> list[str]:
    """Return a warning for each change that would keep this node from linking to nodes with the old value.

    Also warn if `after` adds a cluster that this standalone node cannot create, because it is not one of the voters.
    """
    old = before.cluster
    new = after.cluster
    if new is None:
        return []
    if old is None:
        obstacle = _founding_obstacle(before, new)
        return [obstacle] if obstacle else []
    ignored = ignored_settings(before, after)
    warnings = []
    for path, remedy in _remedies(old, new).items():
        problem = "nodes with the old and the new value refuse each other"
        if path in ignored:
            problem = _IGNORED + problem
        warnings.append(f"{path}: warning: {problem}. {remedy}. {_GUIDE}")
    return warnings


def ignored_settings(before: Settings, after: Settings) -> list[str]:
    """Return the paths of the changed settings that neither a reload nor a restart of one node can put into effect."""
    old = before.cluster
    new = after.cluster
    if old is None or new is None:
        return []
    return [path for path in _remedies(old, new) if path != "cluster.tls"]


def _remedies(old: ClusterSettings, new: ClusterSettings) -> dict[str, str]:
    """Return the safe way to change each setting whose two values keep nodes from linking, by the setting's path."""
    remedies = {}
    if old.name != new.name:
        remedies["name"] = _RESTART_ALL
    if old.election_timeout_s != new.election_timeout_s:
        remedies["election_timeout_s"] = _RESTART_ALL
    if not share_majority(_names(old), _names(new)):
        remedies["voters"] = (
            "The running cluster would lose its majority, because too few voters are in both lists. Stop all "
            "nodes, and then start them. To avoid that, change fewer voters at a time"
        )
    if not _share_secret(old, new):
        remedies["secret"] = "Reload all nodes with `secret: [NEW, OLD]`, and then with `secret: NEW`"
    if abs(_tls_step(old) - _tls_step(new)) > 1:
        remedies["tls"] = (
            "Change cluster.tls.mode one step at a time on all nodes: no cluster.tls, allow, prefer, require"
        )
    return {f"cluster.{key}": remedy for key, remedy in remedies.items()}


def _names(cluster: ClusterSettings) -> list[str]:
    return [voter.name for voter in cluster.voters]


def _share_secret(old: ClusterSettings, new: ClusterSettings) -> bool:
    return any(secret in new.secrets for secret in old.secrets)


def _tls_step(cluster: ClusterSettings) -> int:
    mode = cluster.tls.mode if cluster.tls else None
    return _TLS_STEPS.index(mode)
