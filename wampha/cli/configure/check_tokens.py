"""The notes of `wampha check` on sessions that a change of a token's key would end (protocol rule 450)."""

from __future__ import annotations

from wampha.config.schema import Settings


def key_notes(settings: Settings) -> list[str]:
    """Return a note for each issuer whose secret is no list, if sessions can migrate.

    One file cannot show if its keys differ from those of the running nodes.
    """
    can_resume = any(realm.resumable_sessions for realm in (*settings.realms, *settings.realm_templates))
    if settings.cluster is None or not (settings.node.drain.move_sessions or can_resume):
        return []
    return [
        f"note: for security, sessions cannot move here from a node with another tokens.{name}.secret, and must log "
        "in again. To rotate it without that, list the old and the new secret; any list removes this note"
        for name, section in settings.tokens.items()
        if isinstance(section.secret, str)
    ]
