"""Lets an operator give up a missing voter's stored data, and clear the report of that loss (protocol rules 553, 554).

POST /accept-loss?voters=NAME,NAME     ends this voter's wait for those voters' data
POST /accept-loss                      clears the problem `data_may_be_lost` on all nodes
POST /accept-loss/segments             drops the segments that no running voter can read (rule 666)

Only the admin socket has these routes. The dashboard's login may need a serving cluster, and the voters have none.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from http import HTTPStatus
from typing import Protocol

import attrs

from wampha.admin.http.actions import Action
from wampha.admin.http.server import HttpRequest, Respond, Routes, text
from wampha.routing.storage.segment_problems import SegmentProblems


class WaitingLedger(Protocol):
    def accept_loss(self, voters: Collection[str]) -> None:
        """Raise ValueError, with a message for the operator, if there is no such wait or report."""


@attrs.frozen(eq=False, repr=False)
class DataLoss:
    _ledger: Callable[[], WaitingLedger | None]  # returns None on a standalone node, which a reload can change
    _segments: SegmentProblems

    def routes(self) -> Routes:
        return {
            "/accept-loss": {"POST": Action(self._accept, options=("voters",))},
            "/accept-loss/segments": {"POST": Action(self._give_up_segments)},
        }

    def _give_up_segments(self, _: HttpRequest, respond: Respond) -> None:
        ranges = list(self._segments.lost_ranges())
        if not ranges:
            message = "Nothing was changed: this node reports no lost segments. Use a voter that reports them."
            respond(text(message, HTTPStatus.CONFLICT))
            return

        def done(is_complete: bool) -> None:
            if is_complete:
                count = sum(each.events for each in ranges)
                respond(text(f"Gave up {count} events. A reader that resumes before them gets `missed`."))
            else:
                message = "The cluster did not confirm the change. See `wampha status`, and repeat the command."
                respond(text(message, HTTPStatus.SERVICE_UNAVAILABLE))

        self._segments.give_up(ranges, done)

    def _accept(self, request: HttpRequest, respond: Respond) -> None:
        names = request.query.get("voters")
        voters = [] if names is None else names.split(",")
        ledger = self._ledger()
        if ledger is None:
            respond(text("Nothing was changed: this node is in no cluster.", HTTPStatus.CONFLICT))
            return
        try:
            ledger.accept_loss(voters)
        except ValueError as error:
            respond(text(f"Nothing was changed: {error}.", HTTPStatus.CONFLICT))
            return
        if voters:
            respond(text(f"The cluster now starts without the data of {', '.join(voters)}. See `wampha status`."))
        else:
            respond(text("The report of the loss is cleared."))
