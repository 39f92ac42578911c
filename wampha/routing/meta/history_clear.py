"""The meta procedures `wampha.history.clear` and `wampha.history.delete`."""

from __future__ import annotations

import re
from functools import partial
from typing import Any, Final

from wampha.errors import HistoryUnavailable, InvalidArgument
from wampha.names.uri import EXACT, ID_MAX, PREFIX
from wampha.routing.meta.auditing import deletion
from wampha.routing.meta.listing import match_of
from wampha.routing.ports import Audit
from wampha.routing.realms.realm import Realm
from wampha.routing.rpc.meta_procedures import MetaCall
from wampha.routing.sessions.session import audit_fields
from wampha.routing.storage.erasures import Erasures, Target
from wampha.state.commands import BELOW

CLEAR: Final = "wampha.history.clear"
DELETE: Final = "wampha.history.delete"
# An option whose name has one of these parts may select events, or ask for a trial run. A wrong refusal loses no data,
# so never remove a part. Add the name to `_HARMLESS` instead.
_NARROWING_PARTS: Final = r"""
    after (?<!mess)age before date day end expir from hour new old sec since start time(?!out) to\b ttl until
    count cursor first last limit max min offset pos range seq
    auth event hash history ids?\b key pub role session topic uri user
    exc filter \bif keep only pattern prefix retain where
    check dry noop preview simul test
"""
_NARROWING: Final = re.compile("|".join(_NARROWING_PARTS.split()), re.IGNORECASE)
# Whole names that describe the request, and select no event.
_HARMLESS: Final = re.compile(
    r"_?((x|client)[_-]?)?(request|trace|correlation)[_-]?(uu)?id|admin|purpose", re.IGNORECASE
)


def add_procedures(realm: Realm, erasures: Erasures, audit: Audit) -> None:
    for procedure in (CLEAR, DELETE):
        realm.procedures.add(procedure, partial(_clear, realm, erasures, audit), changes=True, audited=deletion)


def _clear(realm: Realm, erasures: Erasures, audit: Audit, call: MetaCall) -> None:
    """Delete the events that the call names. Answer once all serving nodes have applied that."""
    match = match_of(call)
    topic = call.text(0, "topic")
    realm.uris.check_pattern(match, topic)
    options = deletion_options(call, audit)
    target = Target(realm.name, match, topic, rewrites=options.get("erase") is not False)
    if call.procedure == DELETE:
        target = _part(options, target)
    if match == EXACT or call.procedure == DELETE:
        is_configured = realm.retention.has_history_of(match, topic)
    else:
        is_configured = realm.retention.is_configured(match, topic)
    exists = is_configured or erasures.covers_jobs(target) or erasures.amount(target).history_events
    if not exists:
        raise HistoryUnavailable(
            f"No history is configured or stored for {match} {topic!r}. Give a history's own pattern and match policy, "
            f"or one exact topic. Only {DELETE} takes a prefix within a history."
        )
    erasures.erase(target, lambda error: call.answer() if error is None else call.refuse(error))
    call.insist()


def deletion_options(call: MetaCall, audit: Audit) -> dict[str, Any]:
    """Return a deletion's options. Refuse an unknown one that may be meant to delete less, and log the others."""
    options = call.given(1, "options") or {}
    is_strict = call.procedure == DELETE
    known = ("match", "erase", "publication") if is_strict else ("match", "erase")
    unknown_options = options.keys() - known
    unknown_keywords = call.kwargs.keys() - {"topic", "topic_id", "options"}
    unknown = " ".join(sorted(str(name) for name in unknown_options | unknown_keywords))
    may_mean_less = any(_is_narrowing(name) for name in unknown.split())
    has_further_argument = any(each not in (None, {}) for each in call.args[2:])
    if (unknown and is_strict) or may_mean_less or has_further_argument:
        raise InvalidArgument(f"Nothing was deleted: {call.procedure} takes a topic, and only the options {known}.")
    if unknown:
        fields = {**audit_fields(call.caller), "procedure": call.procedure, "options": unknown}
        audit.record("options_ignored", fields)
    erase = options.get("erase", True)
    if type(erase) is not bool and call.procedure != CLEAR:  # CLEAR takes any value
        raise InvalidArgument(f"{call.procedure}: the option erase must be true or false.")
    return options


def _is_narrowing(name: str) -> bool:
    """Return True if an option's name suggests a smaller deletion."""
    return bool(_NARROWING.search(name)) and not _HARMLESS.fullmatch(name)


def _is_id(value: Any) -> bool:
    if type(value) not in (int, float):  # JavaScript clients encode large ids in CBOR as floats
        return False
    return bool(0 < value <= ID_MAX and value == int(value))


def _part(options: dict[str, Any], target: Target) -> Target:
    """Return the target of `wampha.history.delete`: one event, or all topics with a prefix."""
    publication = options.get("publication", 0)
    if target.match == EXACT and _is_id(publication):
        return target._replace(publication=int(publication))
    if target.match == PREFIX and target.topic and "publication" not in options:
        return target._replace(match=BELOW)
    raise InvalidArgument(f"{DELETE} needs a topic and an id as option `publication`, or a prefix and `match: prefix`.")
