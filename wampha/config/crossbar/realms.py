"""Realms, roles and permissions. Crossbar's words are ours, but for its stores and options."""

from __future__ import annotations

from typing import Any, Final

from wampha.config.crossbar.part import Part
from wampha.config.crossbar.permissions import alike

# What clients that were written for Crossbar may rely on (docs/guide/from-crossbar.md).
_LIKE_CROSSBAR: Final = {"call_timeout_unit": "s", "undeclared_features": "accepted", "session_details": "crossbar"}
_OF_DATABASES: Final = ("path", "maxsize", "readonly", "sync", "buffer-flush")
_META: Final = "wamp."
ACTIONS: Final = ("call", "register", "publish", "subscribe")


def realm(part: Part) -> dict[str, Any] | None:
    """One of our realms, or None if it has no name."""
    name = part.take("name", str)
    part.ignore("id")
    if name is None:
        part.note("has no name, and is left out")
        return None
    made: dict[str, Any] = {"name": name, "roles": [], **_LIKE_CROSSBAR}
    options = part.part("options")
    has_meta_api = options is None or options.take("enable_meta_api", bool, True)
    for each in part.parts("roles"):
        made_role, filtered = role(each, has_meta_api=has_meta_api)
        if made_role is None:
            continue
        if filtered:
            made["pattern_subscriptions"] = "filtered"
        if any(other["name"] == made_role["name"] for other in made["roles"]):
            each.note(f'realm {name} has a role "{made_role["name"]}" already; this one is left out')
        else:
            made["roles"].append(made_role)
            part.notes.origins.add(made_role, each.path)
    made.update(_options(options))
    made.update(_store(part.part("store")))
    part.leave("stats", "wamp.session.on_stats is not published; what nodes pass on is in their metrics", missing=True)
    part.close()
    part.notes.origins.add(made, part.path)
    return made


def _options(part: Part | None) -> dict[str, Any]:
    if part is None:
        return {}
    part.satisfied("bridge_meta_api", False)
    part.ignore("event_dispatching_chunk_size")  # events to many are dispatched in portions here in any case
    checked = part.take("uri_check", str)
    part.close()
    return {"uri_check": checked} if checked in ("strict", "loose") else {}


def _store(part: Part | None) -> dict[str, Any]:
    """Histories of topics, and calls that wait."""
    if part is None:
        return {}
    if part.take("type", str) not in (None, "memory"):
        part.notes.lasts = True
    part.ignore("limit", *_OF_DATABASES)
    made: dict[str, Any] = {}
    histories = [history for each in part.parts("event-history") if (history := _history(each)) is not None]
    if histories:
        made |= {"history": histories, "history_answer": "list"}
    queues = [limit for each in part.parts("call-queue") if (limit := _queue(each)) is not None]
    if queues:
        made["call_queue_max"] = max(queues)
        part.leave("call-queue", "holds for all procedures of the realm here, with the largest limit")
    part.close()
    return made


def _history(part: Part) -> dict[str, Any] | None:
    uri, match = part.take("uri", str), part.take("match", str)
    limit = part.take("limit", int, 1000)
    part.close()
    if uri is None:
        return None
    made = {"uri": uri, "limit": limit}
    return {"match": match, **made} if match is not None else made


def _queue(part: Part) -> int | None:
    part.ignore("uri", "match")
    limit: int | None = part.take("limit", int)
    part.close()
    return limit


def role(part: Part, *, has_meta_api: bool = True) -> tuple[dict[str, Any] | None, bool]:
    """One of our roles, or None if it has no name; and whether it may have only a part of some patterns' events."""
    name, authorizer = part.take("name", str), part.take("authorizer", str)
    part.ignore("id")
    permissions = _permissions(part)
    if part.take("allow-by-default", bool) and "permissions" not in part:  # else it says nothing
        permissions = [{"uri": "*", "allow": dict.fromkeys(ACTIONS, True)}]
    part.close()
    if name is None:
        part.note("has no name, and is left out")
        return None, False
    if authorizer is not None:
        if permissions:
            part.leave("permissions", "are not asked here, since the role has an authorizer")
        return {"name": name, "authorizer": authorizer}, False
    if not has_meta_api:  # here it is there always; so nobody may use it
        permissions = [each for each in permissions if not each["uri"].startswith(_META)]
        permissions.append({"uri": f"{_META}*", "allow": {}})
    converted = alike(permissions)
    for sentence in converted.differences:
        part.note(f'role "{name}" {sentence}', missing=False)
    return {"name": name, "permissions": converted.permissions}, converted.filtered


def _permissions(part: Part) -> list[dict[str, Any]]:
    return [made for each in part.parts("permissions") if (made := _permission(each)) is not None]


def _permission(part: Part) -> dict[str, Any] | None:
    """In the form with `allow`, or in the older one in which the actions stand beside the URI."""
    uri, match = part.take("uri", str), part.take("match", str)
    flat = {action: True for action in ACTIONS if part.take(action, bool)}
    allow = _flags(part.part("allow"), ACTIONS) | flat
    disclose = _flags(part.part("disclose"), ("caller", "publisher"))
    part.ignore("cache")  # permissions of a file are always at hand
    part.leave("validate", "payloads are not checked here; let the program that gets them do it", missing=True)
    part.close()
    if uri is None:
        part.note("has no uri, and is left out")
        return None
    made: dict[str, Any] = {"uri": uri, "allow": allow}
    if match is not None:
        made = {"uri": uri, "match": match, "allow": allow}
    return {**made, "disclose": disclose} if disclose else made


def _flags(part: Part | None, keys: tuple[str, ...]) -> dict[str, bool]:
    if part is None:
        return {}
    flags = {key: True for key in keys if part.take(key, bool)}
    part.close()
    return flags
