"""The notes of `wampha check` on sessions that a change of a token's key would end (protocol rule 450)."""

from __future__ import annotations

from wampha.config.schema import Settings


def key_notes(settings: Settings) -> list[str]:
    """Return a note for each issuer whose secret is no list, if the node is in a cluster.

    One file cannot show if its keys differ from those of the running nodes.
    """
    if settings.cluster is None:
        return []
    return [
        f"note: for security, sessions cannot move here from a node with another tokens.{name}.secret, and must log "
        "in again. To rotate it without that, list the old and the new secret; any list removes this note"
        for name, section in settings.tokens.items()
        if isinstance(section.secret, str)
    ]
