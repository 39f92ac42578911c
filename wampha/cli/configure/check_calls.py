"""The notes of `wampha check` on the rules for calls that differ between releases.

Each note names the line that keeps an earlier behavior. A file that states the key has chosen, and gets no note.
"""

from __future__ import annotations

from collections.abc import Iterator

from wampha.config.realms import Realm
from wampha.config.schema import Settings


def call_notes(settings: Settings) -> list[str]:
    realms = (*settings.realms, *settings.realm_templates)
    notes = [f'in realm "{realm.name}", {note}' for realm in realms for note in _realm_notes(realm)]
    has_backends = any(realm.call_queue_max or realm.procedures for realm in realms)
    if has_backends and "calls_bytes_max" not in settings.limits.model_fields_set:
        notes.append(
            "each process buffers up to 256 MiB of large calls; to slow their senders earlier, set "
            "limits.calls_bytes_max: 16777216; for larger batches, set it to their size"
        )
    return [f"note: {note}" for note in notes]


def _realm_notes(realm: Realm) -> Iterator[str]:
    has_turns = any(role.limits and role.limits.session_calls_max for role in realm.roles)
    if realm.call_queue_max and not has_turns:
        yield (
            "queued calls run in their order of arrival; to let users take turns, give their role "
            "limits: {session_calls_max: 10000}"
        )
    if realm.call_queue_max and "rest_after_errors" not in realm.model_fields_set:
        yield (
            "the router pauses between a callee's calls only after repeated uncaught exceptions, and only briefly; "
            'to count all errors, set rest_after_errors: ["*"]'
        )
    for role in realm.roles:
        if role.authorizer and "authorizer_parallel" not in role.model_fields_set:
            yield (
                f'the calls and publications of a session with the role "{role.name}" are authorized one by one; to '
                "authorize them in parallel, set authorizer_parallel: true"
            )
