"""The time until restarted and new nodes serve."""

from __future__ import annotations

import contextlib
import itertools
import time

from tests.chaos.nodes import HostNode
from tests.chaos.probes import Listener
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Trial, Watching
from tests.support import wampclient as wamp
from tests.support.nodes import START_S, eventually


class Whole(Feature):
    def watch(self, trial: Trial) -> Watching:
        yield Phase.HEALED
        trial.times("the cluster is whole after a round of faults", trial.healed - trial.lifted)


class FreshStart(Feature):
    """After the death of all nodes, no subscription or registration may return."""

    def watch(self, trial: Trial) -> Watching:
        with contextlib.ExitStack() as stack:
            for session in [stack.enter_context(node.session()) for node in trial.cluster]:
                session.subscribe("test.before")
                session.register(f"test.before{session.id}")
            yield Phase.REMOVED
        nodes = itertools.cycle(trial.cluster)
        with eventually(lambda: _session(next(nodes)), START_S, "a session") as session:
            session.subscribe("test.after")
            trial.times("kill of all nodes, restarted after 0.5 s, up to SUBSCRIBED", time.monotonic() - trial.began)
            yield Phase.HEALED
            rows = {
                each["name"]: (each["routes"], each["registrations"]) for each in map(HostNode.status, trial.cluster)
            }
        stale = [f"P11: {name} has {found} routes and registrations" for name, found in rows.items() if found != (1, 0)]
        trial.none("rows of before that came back", len(stale))
        trial.broken(*stale)


def _session(node: HostNode) -> wamp.Session | None:
    with contextlib.suppress(OSError, wamp.ConnectionEndedError):
        return node.session()
    return None


class Newcomer(Feature):
    """Events must soon flow in both directions between a new member and another node."""

    def watch(self, trial: Trial) -> Watching:
        yield Phase.REMOVED
        nodes, topic = (trial.node, trial.survivors[0]), f"test.reached{trial.fault.number}"
        eventually(lambda: _exchange(nodes, topic), START_S, f"events from and to {trial.node.name}")
        trial.times(f"{trial.fault.text}: its clients reach others after", time.monotonic() - trial.began)


def _exchange(nodes: tuple[HostNode, HostNode], topic: str) -> bool:
    with contextlib.suppress(OSError, wamp.ConnectionEndedError, wamp.AnsweredError), contextlib.ExitStack() as stack:
        sessions = [stack.enter_context(Listener(node)) for node in nodes]
        for session in sessions:
            session.ask(wamp.SUBSCRIBE, {}, topic)
        for sender, receiver in itertools.permutations(sessions):
            sender.ask(wamp.PUBLISH, {"acknowledge": True}, topic, [sender.id])
            receiver.wait_for(lambda message, sender=sender: message[0] == wamp.EVENT and message[4] == [sender.id])
        return True
    return False
