"""Durable MQTT sessions and a shared subscription, on a listener of their own. Few faults excuse a loss."""

from __future__ import annotations

import math
from collections import Counter
from typing import Final

from tests.endurance.devices import PORT, TOKEN_S, Roamer, announce
from tests.endurance.feature import Config, Feature
from tests.endurance.features.mqtt import PAHO
from tests.endurance.load import Load
from tests.endurance.records import ALL, IN_FLIGHT_S, Fault, Message, Record, Run
from tests.endurance.streams import Stream
from tests.endurance.verdict import Excuse, Verdict

QOS1, QOS2, JOBS = "durable1.", "durable2.", "jobs."
AT_LEAST_ONCE: Final = Excuse("G14a")
CRASHED: Final = Excuse("G14b")
HANDED_ON: Final = Excuse("G15a")
_PORT: Final = PORT + 1
_PUBLISHED: Final = ((QOS1, 1), (QOS2, 2), (JOBS, 1))  # with their QoS
_KILL_S: Final = 0.5  # from the beginning of that fault until all processes are dead
_LOSABLE_S: Final = 2.0  # before a crash of all nodes


class Durable(Feature):
    effects = ("durable MQTT sessions", "shared subscriptions")

    def configure(self, config: Config) -> None:
        mqtt, auth = {"realm": config.realm_name, "durable_sessions": True}, {"ticket": {"tokens": ["users"]}}
        config.settings["listeners"].append(
            {"endpoint": f"tcp:{_PORT}", "protocols": ["mqtt"], "mqtt": mqtt, "auth": auth}
        )

    def start(self, load: Load) -> None:
        _Client(load, "meter-3", 3)
        _Client(load, "meter-5", 5, stays_s=4, sleeps_s=0)
        _Client(load, "panel-5", 5, (QOS2, QOS1))
        _Client(load, "dozer-3", 3, (QOS2, QOS1), stays_s=3, sleeps_s=2)
        _Client(load, "worker-3", 3, (JOBS,))
        _Client(load, "worker-5", 5, (JOBS,), stays_s=3, sleeps_s=2)

    def check(self, run: Run, verdict: Verdict) -> None:
        _Queued(run, verdict, QOS2).check()
        _Queued(run, verdict, QOS1).check()
        members = run.attached(JOBS)
        got = Counter((each.sender, each.number) for who in members for each in run.all("got", who))
        for message in (each for each in run.messages(JOBS) if each.done and members):
            verdict.checked[f"deliveries of {JOBS}"] += 1
            if not (count := got[message.sender, message.number]):
                verdict.broken(message.sent, f"{JOBS} lost", f"no member got {message}", _crashed(run, message))
            elif count > 1:
                excuse = HANDED_ON if _has_reconnect(run, message, (message.who, *members), math.inf) else None
                verdict.broken(message.sent, f"{JOBS} doubled", f"the members got {message} twice", excuse)
        for record in run.judged("forgotten"):
            if run.all("durable", record.who):
                verdict.broken(record.at, "durable session lost", record.who)


class MoreDurable(Feature):
    """Further clients for `Durable`: those of MQTT.js, and subscribers that are mostly offline."""

    def start(self, load: Load) -> None:
        _Client(load, "sleeper-5", 5, (QOS2, QOS1), stays_s=2, sleeps_s=13)
        _javascript(load, "meter-js-3", 3, ())
        _javascript(load, "meter-js-5", 5, ())
        _javascript(load, "dozer-js-5", 5, (QOS2, QOS1), stays_s=5, sleeps_s=5)
        _javascript(load, "sleeper-js-3", 3, (QOS2, QOS1), stays_s=2, sleeps_s=19)
        _javascript(load, "worker-js-5", 5, (JOBS,), stays_s=5, sleeps_s=5)


def _javascript(load: Load, name: str, version: int, prefixes: tuple[str, ...], **naps: float) -> None:
    announce(load, name, _Client.kind, prefixes, is_steady=not naps)
    plan = {"name": name, "version": version, "prefixes": prefixes, "group": "workers" * (JOBS in prefixes), **naps}
    nodes = [(node, load.addresses[node]) for node in load.route()]
    login = {"nodes": nodes, "port": _PORT, "token": load.token(name, TOKEN_S), "keepalive_s": round(load.patience_s)}
    load.javascript.append({**plan, **login, "publishes": _PUBLISHED})


class _Queued(Stream):
    def failed(self, message: Message) -> Excuse | None:
        return None

    def lost(self, message: Message, receiver: str) -> Excuse | None:
        return _crashed(self.run, message)

    def reordered(self, message: Message, arrival: Record) -> Excuse | None:
        return _crashed(self.run, message)

    def doubled(self, message: Message, arrival: Record) -> Excuse | None:
        run = self.run
        if self.prefix == QOS1:
            return AT_LEAST_ONCE if _has_reconnect(run, message, (message.who, arrival.who), arrival.at) else None
        if any(_is_crash(fault) for fault in run.during(message.sent, arrival.at)):
            return CRASHED
        return PAHO if any(run.message(each) is message for each in run.all("republished", message.who)) else None


def _is_crash(fault: Fault) -> bool:
    return fault.node == ALL and fault.dead


def _crashed(run: Run, message: Message) -> Excuse | None:
    """Excuse a message that was under way at a crash of all nodes, or was acknowledged just before it."""
    crashes = (fault.begin for fault in run.faults if _is_crash(fault))
    return CRASHED if any(message.sent - _KILL_S < at < message.answered + _LOSABLE_S for at in crashes) else None


def _has_reconnect(run: Run, message: Message, clients: tuple[str, ...], until: float) -> bool:
    """Return True if a connection of these clients ended between a message's publication and the time `until`."""
    ends = (each.end for who in clients for each in run.connections[who] if each.end < math.inf)
    return any(message.sent - IN_FLIGHT_S <= end <= until for end in ends)


class _Client(Roamer):
    """It subscribes only once."""

    kind, port, published, period_s = "durable", _PORT, _PUBLISHED, 0.6

    def _attach(self) -> None:
        device, prefixes, group = self._device, self._prefixes, "workers" if JOBS in self._prefixes else ""
        for prefix in prefixes if self._has_session else ():
            self._load.record(device.name, "attached", prefix)
        self._is_subscribed = self._is_subscribed or not prefixes or device.subscribe(*prefixes, group=group)
        self._has_session = self._is_subscribed
        self._load.saw("shared subscriptions", self._has_session and group)
