"""Serves `POST /stored/delete?realm=NAME[&history=URI|&retained=URI][&match=POLICY][&publication=ID][&erase=false]`.

The response has the number `erased`. A voter's files are free of the data once its `storage.erased` in the status has
reached that number. The status 202 means that the deletion continues; the same request then waits for it again.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from functools import partial
from http import HTTPStatus
from typing import Any, Final

import attrs

from wampha.errors import Unavailable
from wampha.names.uri import EXACT, MATCHES, PREFIX
from wampha.observe.http.actions import Action
from wampha.observe.http.server import HttpRequest, HttpResponse, Respond, Routes, json, text
from wampha.routing.ports import Cancellable, Clock, Ledger
from wampha.routing.pubsub.erasures import Amount, Target
from wampha.routing.router import Router
from wampha.state.commands import BELOW, Owner
from wampha.state.event_table import Archive
from wampha.system.logger import Logger

_WAIT_S: Final = 6.0  # for the cluster, per request; the command line waits for 10 s
_USAGE: Final = "Give `history` with either `match` (exact, prefix, wildcard or below) or `publication` (an id)."
_RETAINED_USAGE: Final = "Give `retained` a topic, or a prefix with `match=prefix`, and no `history` or `publication`."
_RETAINED_MATCHES: Final = {EXACT: EXACT, PREFIX: PREFIX, BELOW: PREFIX}
_CONTINUES: Final = json({"erased": None}, HTTPStatus.ACCEPTED)
_NO_CONTACT: Final = text(
    "Nothing was deleted, because this node has no contact with the cluster. See `wampha status`.",
    HTTPStatus.SERVICE_UNAVAILABLE,
)


@attrs.define(eq=False, repr=False)
class StoredDeletion:
    """Serves `/stored/delete`. It needs no open realm, so it also deletes the data of a removed one."""

    _ledger: Ledger
    _router: Router
    _clock: Clock
    # (this node's incarnation, target) of a running deletion -> the requests that wait for it, with their timers
    _waiting: dict[tuple[Owner, Target], dict[Respond, Cancellable]] = attrs.field(factory=dict, init=False)
    _log = Logger(namespace="wampha.admin")

    def routes(self) -> Routes:
        # Ignoring a misspelled `history` would delete the whole realm.
        options = ("history", "retained", "match", "publication", "erase")
        action = Action(self._delete, ("realm",), options, is_strict=True)
        return {"/stored/delete": {"POST": action}}

    def _delete(self, request: HttpRequest, respond: Respond) -> None:
        found = self._target(request) if self._ledger.serving() else _NO_CONTACT
        if isinstance(found, HttpResponse):
            respond(found)
            return
        key = (self._ledger.owner, found)
        self._waiting = {other: each for other, each in self._waiting.items() if other[0] == key[0]}
        is_new = key not in self._waiting
        waiting = self._waiting.setdefault(key, {})
        waiting[respond] = self._clock.call_later(_WAIT_S, partial(_stop_waiting, waiting, respond))
        if is_new:
            erasures = self._router.erasures
            is_one_event = found.publication and not erasures.covers_jobs(found)  # `_target` has found it
            done = partial(self._finish, key, Amount(0, 1, 0) if is_one_event else erasures.amount(found))
            try:
                erasures.erase(found, done)
            except Unavailable as error:
                done(error)

    def _finish(self, key: tuple[Owner, Target], amount: Amount, error: Unavailable | None) -> None:
        target = key[1]
        if error is None:
            store = "the retained events" if target.is_retained else "the histories"
            what = f"{target.match} {target.topic!r} in {store}" if target.match else "all stored data"
            what = f"event {target.publication} of {what}" if target.publication else what
            self._log.info("the operator deleted {what} of realm {realm}", what=what, realm=target.realm)
            spared = {"spares_queues": True} if self._router.erasures.spares_queues(target) else {}
            jobs = {"covers_jobs": True} if self._router.erasures.covers_jobs(target) else {}
            response = json(
                {"erased": self._ledger.tables.kept.erased, **target._asdict(), **amount._asdict(), **spared, **jobs}
            )
        else:
            response = text(str(error), HTTPStatus.SERVICE_UNAVAILABLE)
        for respond, timer in self._waiting.pop(key, {}).items():
            timer.cancel()
            respond(response)

    def _target(self, request: HttpRequest) -> Target | HttpResponse:
        """Return the data that the request names, or else a refusal. A misspelled name must not look like success."""
        return self._retained_target(request.query) if "retained" in request.query else self._other_target(request)

    def _other_target(self, request: HttpRequest) -> Target | HttpResponse:
        realm = request.query["realm"]
        uri = request.query.get("history")
        publication = request.query.get("publication")
        match = request.query.get("match", None if publication is None else EXACT)
        is_bad_id = publication is not None and not (match == EXACT and re.fullmatch(r"[1-9][0-9]{0,15}", publication))
        if is_bad_id or (
            match is not None and (uri is None or (match, uri) == (BELOW, "") or match not in (*MATCHES, BELOW))
        ):
            return text(_USAGE, HTTPStatus.BAD_REQUEST)
        kept = self._ledger.tables.kept
        rules = self._router.rules_of(realm)
        archive = kept.of(realm)
        has_data = any(self._router.erasures.amount(Target(realm)))
        is_repeated = kept.was_erased_last(realm)
        if rules is None and archive is None and not has_data and not is_repeated:
            return _not_found(f"Realm {realm!r} is not configured and has no stored data.")
        if uri is None:
            return Target(realm)
        configured = [(ring.match, ring.topic) for ring in rules.histories] if rules else []
        patterns = {*configured, *(archive or Archive()).event_histories()}
        matches = sorted(each for each, pattern in patterns if pattern == uri and match in (None, each))
        if len(matches) > 1:
            return text(f"Several histories have this URI. Choose a match policy: {', '.join(matches)}.", 400)
        rewrites = request.query.get("erase") != "false"
        target = Target(realm, matches[0] if matches else match or EXACT, uri, int(publication or 0), rewrites)
        is_running = (self._ledger.owner, target) in self._waiting
        is_configured = (matches and not publication) or self._router.erasures.covers_jobs(target)
        if is_configured or self._router.erasures.amount(target).history_events or is_running:
            return target
        lacking = "such event" if publication else f"history with the URI {uri!r}, and no history has this topic"
        return _not_found(f"Realm {realm!r} has no {lacking}.")

    def _retained_target(self, query: Mapping[str, str]) -> Target | HttpResponse:
        match = _RETAINED_MATCHES.get(query.get("match", EXACT))
        if match is None or not query["retained"] or "history" in query or "publication" in query:
            return text(_RETAINED_USAGE, HTTPStatus.BAD_REQUEST)
        rewrites = query.get("erase") != "false"
        target = Target(query["realm"], match, query["retained"], rewrites=rewrites, is_retained=True)
        is_running = (self._ledger.owner, target) in self._waiting
        if is_running or self._router.erasures.amount(target).retained_topics:
            return target
        return _not_found(f"Realm {target.realm!r} has no retained event for {match} {target.topic!r}.")


def _stop_waiting(waiting: dict[Respond, Any], respond: Callable[[HttpResponse], None]) -> None:
    del waiting[respond]
    respond(_CONTINUES)


def _not_found(cause: str) -> HttpResponse:
    return text(f"{cause} Nothing was deleted. `wampha stored` lists the stored events.", HTTPStatus.NOT_FOUND)
