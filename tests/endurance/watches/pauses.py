"""The clients of a paused node, and those that want to reach them."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from typing import Final

from tests.chaos.probes import Acknowledgements, Listener, Stream
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching, sleep_until
from tests.endurance.watches.survivors import BEFORE_S, judge_stream
from tests.support import wampclient as wamp

_SURVIVED_S: Final = 5.0  # a shorter pause must end no session
_LATE_S: Final = 3.0  # for an event
_RETRY_S: Final = 0.2
_ACKNOWLEDGED: Final = {"acknowledge": True}


class StaleRequests(Feature):
    """During the pause, a client elsewhere subscribes, and tries to take over the paused callee's procedure.

    When the node resumes, a publication for that subscriber and a call of that procedure wait in its sockets.
    """

    def watch(self, trial: Trial) -> Watching:
        old, new, procedure = (f"test.pause{trial.fault.number}.{name}" for name in ("old", "new", "procedure"))
        one, two = trial.survivors[:2]
        with contextlib.ExitStack() as stack:
            subscriber, callee, client, newcomer = map(stack.enter_context, map(Listener, [trial.node] * 3 + [one]))
            subscriber.ask(wamp.SUBSCRIBE, {}, old)
            callee.ask(wamp.REGISTER, {}, procedure)
            stream, waiting = stack.enter_context(Stream(one, two)), stack.enter_context(Acknowledgements(two))
            time.sleep(BEFORE_S)
            yield Phase.BROKEN
            subscribing = newcomer.send(wamp.SUBSCRIBE, {}, new)
            owners = {newcomer.id} if _takes_over(newcomer, procedure, trial.due) else {newcomer.id, callee.id}
            sleep_until(trial.due)
            publishing = client.send(wamp.PUBLISH, _ACKNOWLEDGED, new, [new])
            calling = client.send(wamp.CALL, {}, procedure)
            was_subscribed = newcomer.heard(lambda message: message[:2] == [wamp.SUBSCRIBED, subscribing])
            yield Phase.REMOVED
            newcomer.answer(subscribing)
            with _counted(trial):
                client.answer(publishing)
                if was_subscribed and not _gets(newcomer, new):
                    trial.broken("P2: a resumed node published by its old table")
            with contextlib.suppress(wamp.AnsweredError), _counted(trial):
                if client.answer(calling)[3][0] not in owners:
                    trial.broken("P1: a resumed node called a procedure's old owner")
            newcomer.ask(wamp.PUBLISH, _ACKNOWLEDGED, old, [old])
            if not _gets(subscriber, old) and subscriber.ended is None:
                trial.broken("P2, P5: a subscription was lost in a pause")
            yield Phase.HEALED
            ended = sum(each.ended is not None for each in (subscriber, callee, client))
        trial.total("pauses", 1)
        trial.none(
            f"its sessions that ended after less than {_SURVIVED_S:g} s", ended * (trial.step.seconds < _SURVIVED_S)
        )
        trial.total("its sessions that ended", ended)
        trial.times("SUBSCRIBED elsewhere", waiting.stall_s(trial.began))
        judge_stream(trial, stream)


@contextlib.contextmanager
def _counted(trial: Trial) -> Iterator[None]:
    with contextlib.suppress(wamp.ConnectionEndedError):
        yield
        trial.total("requests in the sockets of the stopped node that it answered", 1)


def _takes_over(session: Listener, procedure: str, until: float) -> bool:
    while (left_s := until - time.monotonic()) > 0:
        with contextlib.suppress(wamp.AnsweredError, TimeoutError):
            return bool(session.answer(session.send(wamp.REGISTER, {}, procedure), left_s))
        sleep_until(min(until, time.monotonic() + _RETRY_S))
    return False


def _gets(session: Listener, text: str) -> bool:
    with contextlib.suppress(TimeoutError, wamp.ConnectionEndedError):
        return bool(session.wait_for(lambda message: message[0] == wamp.EVENT and message[4] == [text], _LATE_S))
    return False


class FullSockets(Feature):
    """A client of another node publishes to the paused one at full speed, until its own socket blocks."""

    def watch(self, trial: Trial) -> Watching:
        one, two = trial.survivors[:2]
        with (
            Listener(trial.node) as subscriber,
            one.session("rawsocket", "msgpack") as session,
            Stream(two, one) as stream,
        ):
            subscriber.ask(wamp.SUBSCRIBE, {}, "test.flood")
            connection = session.connection
            connection.socket.settimeout(_RETRY_S)
            frame = connection.frame(connection.encode([wamp.PUBLISH, 1, {}, "test.flood", [b"x" * 32 * 1024]]))
            time.sleep(BEFORE_S)
            sizes = [one.resident_bytes()]
            yield Phase.BROKEN
            with contextlib.suppress(TimeoutError):
                while time.monotonic() < trial.due:
                    connection.socket.sendall(frame)
                    sizes.append(one.resident_bytes())
            trial.most("sent to a stopped follower", (len(sizes) - 1) * len(frame) / 2**20, "MiB")
            sleep_until(trial.due)
            trial.most(
                "memory of the node that sends", (max(*sizes, one.resident_bytes()) - sizes[0]) / 2**20, "MiB more"
            )
            yield Phase.HEALED
        judge_stream(trial, stream)
