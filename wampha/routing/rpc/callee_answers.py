"""Handle a local callee's YIELD or ERROR, and pass it to the caller or to the caller's node.

An answer may cross the end of its call, so a late one is counted and dropped. It still frees its concurrency slot.
If an answer is too large for the link to the caller's node, the caller gets an ERROR, so that its wait ends.

`call_answers.py` does the rest on the caller's node.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from wampha.errors import (
    Canceled,
    InvalidUri,
    PayloadSizeExceeded,
    ProtocolViolation,
    Unavailable,
    WampError,
)
from wampha.messages.model import NO_OPTIONS, Error, Yield
from wampha.messages.payload import NOTHING
from wampha.messages.relayed import PROGRESS, RESULT, CallEnd, Reply
from wampha.routing import replies
from wampha.routing.ports import Ports
from wampha.routing.replies import error_payload
from wampha.routing.rpc.call_history import NotTaken
from wampha.routing.rpc.call_states import PIN, AnyCall, IncomingCall, PendingCall, Running
from wampha.routing.rpc.callee_queues import CalleeQueues
from wampha.routing.rpc.parts import CallParts
from wampha.routing.rpc.returned_calls import ReturnedCalls
from wampha.routing.sessions.realm_scope import RealmScope
from wampha.routing.sessions.session import Session
from wampha.state.commands import Incarnation


class CalleeAnswers:
    """The receiver of the answers from this node's callees in one realm."""

    def __init__(
        self, ports: Ports, scope: RealmScope, rpc: CallParts, *, queues: CalleeQueues, returns: ReturnedCalls
    ) -> None:
        self._uris: Final = scope.uris
        self._counters: Final = ports.counters
        self._counts: Final = ports.counters.values
        self._outbox: Final = ports.outbox
        self._calls: Final = rpc.calls
        self._answers: Final = rpc.answers
        self._pinned: Final = rpc.pinned
        self._streams: Final = rpc.flow.streams
        self._queues: Final = queues
        self._returns: Final = returns

    def yielded(self, callee: Session, result: Yield) -> None:
        """Pass the callee's YIELD to the caller, or to the caller's node. Drop it if the call has ended.

        After a reconnect, a client library may answer an INVOCATION of its previous session. That violates the
        protocol, but is tolerated: some clients never reconnect after an ABORT.
        """
        self._counts["yields"] += 1
        options = result.options
        if options:
            if options.get("ppt_scheme") and not callee.features.callee_passthru:
                raise ProtocolViolation("YIELD with ppt_scheme by a callee that announced no payload_passthru_mode.")
            if options.get("progress") is True:
                self._progressed(callee, result)
                return
        running: Running | None = callee.invocations.get(result.request)
        if running is None:
            self._counters.add("late_yields")
        else:
            work = running.stop()
            if type(work) is IncomingCall:  # faster than `isinstance`
                self._reply(work, Reply(work.number, RESULT, "", options, result.payload))
                if PIN in running.details:
                    self._pinned.note_result(work.source, running)
            elif options:
                self._answers.result(work, options, result.payload)
            else:
                self._calls.result(work, NO_OPTIONS, result.payload)
        if callee.slots:
            callee.release_slot(result.request)

    def caller_nodes(self, callee: Session, answer: Yield | Error) -> Iterable[Incarnation]:
        """Return the caller's node if this answer must be forwarded, so that its send queue can be checked first."""
        running: Running | None = callee.invocations.get(answer.request)
        work = None if running is None else running.work
        return (work.source,) if isinstance(work, IncomingCall) else ()

    def _progressed(self, callee: Session, result: Yield) -> None:
        running: Running | None = callee.invocations.get(result.request)
        if running is None:
            self._counters.add("late_yields")
            return
        work = running.work
        if "receive_progress" not in running.details:
            self._counters.add("progress_unwanted")
            return
        if isinstance(work, PendingCall):
            self._answers.progress(work, result.options, result.payload)
            self._streams.note_queued(work)
        elif not self._outbox.forward(work.source, Reply(work.number, PROGRESS, "", result.options, result.payload)):
            self._calls.abort(work, _too_large_between_nodes())
        self._streams.note_sent(running, result.payload, self._queues)

    def failed(self, callee: Session, error: Error) -> None:
        """Pass the callee's ERROR to the caller.

        If the error is `wamp.error.unavailable` and the callee announced `call_reroute`, try another callee instead.
        """
        if error.request_type != replies.INVOCATION:
            raise ProtocolViolation(f"ERROR answers message type {error.request_type}, but may only answer INVOCATION.")
        running: Running | None = callee.invocations.get(error.request)
        if running is None:
            self._counters.add("late_yields")
        else:
            self._pass_error(callee, running.stop(), error)
        if callee.slots:
            callee.release_slot(error.request)

    def _pass_error(self, callee: Session, work: AnyCall, error: Error) -> None:
        uri = error.error
        payload = error.payload
        if uri == Unavailable.uri and callee.features.callee_reroutes:
            if isinstance(work, IncomingCall):
                self._reply(work, Reply(work.number, CallEnd.UNAVAILABLE, uri, NO_OPTIONS, NOTHING))
            else:
                self._returns.reroute(work, NotTaken.UNAVAILABLE)
            return
        try:
            self._uris.check_reason(uri)
        except InvalidUri as refused:
            uri = refused.uri
            payload = error_payload(refused)
        if isinstance(work, IncomingCall):
            self._reply(work, Reply(work.number, CallEnd.ERROR, uri, error.details, payload))
        else:
            self._answers.error(work, error.details, uri, payload)

    def undelivered(self, callee: Session, error: Error) -> None:
        """End a call whose INVOCATION could not be sent, as if the callee had answered with `error`."""
        running: Running | None = callee.invocations.get(error.request)
        if running is not None and running.work.parts > 1:
            self._calls.interrupt(running, error.error)
        self.failed(callee, error)

    def cancel_progressive(self, callee: Session, running: Running) -> None:
        """Interrupt a progressive call invocation and send ERROR to its caller: the callee has lost its permission."""
        error = Canceled("The callee has lost its permission to serve this procedure.", {"outcome": "unknown"})
        self._calls.interrupt(running, error.uri)
        callee.slots.pop(running.request, None)
        self.failed(callee, replies.refusal(replies.INVOCATION, running.request, error))

    def _reply(self, served: IncomingCall, reply: Reply) -> None:
        """Send the final reply to the caller's node. If it is too large to forward, send an ERROR to end the call."""
        self._calls.end_incoming(served)
        if not self._outbox.forward(served.source, reply):
            self._calls.reply_error(served.source, served.number, _too_large_between_nodes())


def _too_large_between_nodes() -> WampError:
    return PayloadSizeExceeded("The callee's answer is too large to forward to the caller's node.")
