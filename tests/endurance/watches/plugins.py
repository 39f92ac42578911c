"""A plug-in fails in payload checks, authorizations and logins, while the modules are reloaded."""

from __future__ import annotations

import contextlib
import itertools
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from tests.chaos.mass import dial
from tests.chaos.nodes import HostNode
from tests.chaos.probes import Listener, Loop, together
from tests.endurance.cluster import FeatureCluster
from tests.endurance.feature import Feature
from tests.endurance.trial import Phase, Stage, Trial, Watching
from tests.support import wampclient as wamp
from tests.support.nodes import eventually
from tests.support.plugins import reload, rules

MARKS: Final = {"no fault": "", "loop": "L", "trap": "T", "log flood": "F", "memory growth": "GMKB"}  # by case
_MODULES: Final = ("healthy", "faulty")
_BYSTANDERS: Final = ("plain", *_MODULES)  # the first components of their topics
_LATE_S: Final = 0.1  # for an offender's event that must not arrive
_BURST: Final = 20  # messages that an offender sends without waiting


class FaultyPlugin(Feature):
    """On each node, offenders trigger the case's fault as fast as they can, and none of their messages may pass.

    Bystanders publish through each plug-in and through none. They may get no error and lose no event.
    """

    def __init__(self, offenders: int) -> None:
        self._offenders: Final = offenders

    def prepare(self, cluster: FeatureCluster) -> None:
        allow = {"publish": True, "subscribe": True}
        checked = [{"uri": f"{name}.*", "allow": allow, "payload": f"wampha.plugin.{name}.check"} for name in _MODULES]
        ticket = {"type": "dynamic", "authenticator": "wampha.plugin.faulty.login"}
        for node in cluster:
            node.settings["plugins"] = [{"name": name, "module": _file(node, name).name} for name in _MODULES]
            node.settings["realms"] = [
                {
                    "name": "realm1",
                    "roles": [{"name": "user", "permissions": [{"uri": "*", "allow": allow}, *checked]}],
                },
                {"name": "asked", "roles": [{"name": "user", "authorizer": "wampha.plugin.faulty.authorize"}]},
            ]
            node.settings["listeners"][0]["auth"] = {"anonymous": {"role": "user"}, "ticket": ticket}
            node.expect_log("wampha.config#error")
            for name in _MODULES:
                _file(node, name).write_bytes(rules())

    def attend(self, stage: Stage) -> Iterator[None]:
        versions = ((rules(strict=True), False), (rules()[:-9], True), (rules(), False))
        self._turns = itertools.cycle(itertools.product(stage.cluster, _MODULES, versions))
        before = _counters(stage)
        yield
        counts = _counters(stage) - before
        for name in ("plugin_calls", "plugin_failures", "plugin_calls_dropped", "leases_lost"):
            stage.total(name, counts[name])
        assert counts["plugin_failures"], "the run has tested nothing"
        assert not counts["leases_lost"], "a node has lost its lease"

    def watch(self, trial: Trial) -> Watching:
        nodes, marks = list(trial.cluster), MARKS[trial.case]
        with contextlib.ExitStack() as ears:
            listeners = {node: ears.enter_context(Listener(nodes[at - 1])) for at, node in enumerate(nodes)}
            for node, listener in listeners.items():
                listener.ask(wamp.SUBSCRIBE, {"match": "wildcard"}, f".{node.name}")
            loops = {each: _bystander(*each) for each in itertools.product(nodes, _BYSTANDERS)}
            offenders = [_offender(node, marks) for node in nodes * self._offenders if marks]
            reloads = Loop(lambda: _exchange(*next(self._turns)), 0.3)
            with together(*loops.values(), *offenders, reloads):
                yield Phase.REMOVED
                time.sleep(trial.step.watched_s)
            trial.total("reloads", len(reloads.spans))
            time.sleep(_LATE_S)
            for (node, kind), loop in loops.items():
                trial.times(f"PUBLISHED, {kind}", *(end - began for began, end in loop.spans))
                _check_events(listeners[node], f"{kind}.{node.name}", len(loop.spans))


def _file(node: HostNode, module: str) -> Path:
    return node.log_path.with_name(f"{node.name}-{module}.wasm")


def _counters(stage: Stage) -> Counter[str]:
    return sum((Counter(node.status()["counters"]) for node in stage.cluster), Counter())


def _exchange(node: HostNode, module: str, version: tuple[bytes, bool]) -> None:
    (content, is_broken), file = version, _file(node, module)
    result = reload(node, file, content)
    assert ("reload failed" if is_broken else f"plugins[{module}].sha256") in result, result


def _bystander(node: HostNode, kind: str) -> Loop:
    session, numbers = node.session("websocket"), itertools.count()
    return Loop(lambda: session.publish(f"{kind}.{node.name}", [next(numbers)]), 0.005, session)


def _offender(node: HostNode, marks: str) -> Loop:
    checked, asked = node.session("websocket"), node.session("websocket", realm="asked")
    texts = [f"!{mark}" for mark in itertools.islice(itertools.cycle(f"{marks}N"), _BURST)]

    def offend() -> None:
        checked.pipeline(*([wamp.PUBLISH, {}, f"faulty.{node.name}", [text]] for text in texts))
        with contextlib.suppress(wamp.AnsweredError):
            asked.publish(f"topic.{texts[0]}")
            raise AssertionError("a failed authorizer has allowed a publication")
        with wamp.connect(0, connected=dial(node.host, node)) as client, contextlib.suppress(wamp.ConnectionEndedError):
            client.send([wamp.HELLO, "realm1", {"roles": wamp.ROLES, "authmethods": ["ticket"], "authid": "eve"}])
            client.receive()
            client.send([wamp.AUTHENTICATE, texts[0], {}])
            raise AssertionError(f"a failed authenticator gave the client {client.receive()}")
        checked.synchronize()

    return Loop(offend, 0, checked, asked)


def _check_events(listener: Listener, topic: str, count: int) -> None:
    """Expect each number once and in order, and no other event."""

    def heard() -> list[object]:
        return [event[4][0] for _, event in listener.received(wamp.EVENT) if event[3]["topic"] == topic]

    eventually(lambda: len(heard()) >= count, 30, f"all events of {topic}")
    assert heard() == list(range(count)), f"{topic} had the events {heard()}"
