"""The users of an Autobahn|Python backend, while nodes restart in turn (G8)."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Final

from tests.chaos.nodes import CLIENT_PORT, HostNode
from tests.chaos.probes import Listener, Loop
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.support import wampclient as wamp
from tests.support.nodes import REALM, START_S, eventually

_BACKEND: Final = Path(__file__).parents[2] / "chaos" / "programs" / "app_backend.py"
_PAUSE_S: Final = 0.2  # between the requests of one kind on one node
_PROGRESSIVE: Final = {"receive_progress": True}
_THREADS: Final = 600  # enough for the requests of an outage of 20 s


class Application(Feature):
    """Each copy serves an endless stream when a node stops. No other request of the other nodes' users may fail."""

    def __init__(self, copies: int) -> None:
        self._copies: Final = copies

    def prepare(self, cluster: FeatureCluster) -> None:
        for node in cluster:
            node.settings["listeners"][0]["auth"]["ticket"] = {"type": "dynamic", "authenticator": "app.login"}

    def attend(self, stage: Stage) -> Iterator[None]:
        places = [f"{node.host.address}:{CLIENT_PORT}" for node in stage.cluster]
        policy = "single" if self._copies == 1 else "roundrobin"
        with ExitStack() as stack:
            for first in range(self._copies):
                command = [sys.executable, str(_BACKEND), policy, *places[first:], *places[:first]]
                with stage.cluster.clients.inside():
                    backend = stack.enter_context(subprocess.Popen(command, stderr=subprocess.DEVNULL))
                stack.callback(backend.kill)
            yield

    def watch(self, trial: Trial) -> Watching:
        requests: list[tuple[str, Future[float]]] = []  # the kind and the duration of each
        with ExitStack() as stack:
            users = [stack.enter_context(Listener(node)) for node in trial.survivors]
            eventually(lambda: _count_copies(users[0]) == self._copies, START_S, "all copies")
            streams = [users[0].ask(wamp.CALL, _PROGRESSIVE, "app.stream")[1] for _ in range(self._copies)]
            threads = stack.enter_context(ThreadPoolExecutor(_THREADS))

            def send() -> None:
                for node, user in zip(trial.survivors, users, strict=True):
                    requests.append(("login", threads.submit(_timed, partial(_log_in, node))))
                    for name in ("short", "nested"):
                        answer = partial(user.answer, user.send(wamp.CALL, {}, f"app.{name}"), START_S)
                        requests.append((f"{name} call", threads.submit(_timed, answer)))

            loop = stack.enter_context(Loop(send, _PAUSE_S))
            eventually(lambda: len(loop.spans) > 3, START_S, "the first requests")
            yield Phase.REMOVED
            trial.times("a node stops after", time.monotonic() - trial.began)
            yield Phase.HEALED
        trial.total("streams that a stop has cut", len(users[0].heard(lambda each: _is_error_of(each, streams))))
        for kind in dict(requests):
            _judge(trial, kind, [future for each, future in requests if each == kind])


def _is_error_of(message: list[object], requests: list[int]) -> bool:
    return message[0] == wamp.ERROR and message[2] in requests


def _count_copies(user: Listener) -> int:
    (registration,) = user.ask(wamp.CALL, {}, "wamp.registration.lookup", ["app.stream"])[3]
    if registration is None:
        return 0
    return int(user.ask(wamp.CALL, {}, "wamp.registration.count_callees", [registration])[3][0])


def _log_in(node: HostNode) -> None:
    with node.host.inside(), closing(wamp.connect(node.port, "rawsocket", "json")) as connection:
        connection.send([wamp.HELLO, REALM, {"roles": wamp.ROLES, "authmethods": ["ticket"], "authid": "user"}])
        answer = connection.receive(START_S)
        if answer[0] == wamp.CHALLENGE:
            connection.send([wamp.AUTHENTICATE, "secret", {}])
            answer = connection.receive(START_S)
        assert answer[0] == wamp.WELCOME, answer


def _timed(request: Callable[[], object]) -> float:
    began = time.monotonic()
    request()
    return time.monotonic() - began


def _judge(trial: Trial, kind: str, requests: list[Future[float]]) -> None:
    errors = [each.exception() for each in requests if each.exception()]
    trial.total(f"{kind}s", len(requests))
    trial.none(f"failed {kind}s", len(errors))
    trial.most(f"longest {kind}", max((each.result() for each in requests if not each.exception()), default=0), "s")
    trial.broken(*(f"a {kind} failed while {trial.node.name} restarted: {error!r}" for error in errors))
