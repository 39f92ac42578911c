"""MQTT 3.1.1 and 5.0 with QoS 1 and 2 and kept sessions, from and to WAMP clients."""

from __future__ import annotations

from typing import Final

from tests.endurance.devices import PORT, Roamer
from tests.endurance.feature import Config, Feature
from tests.endurance.features.ordered import PREFIX as ORDERED
from tests.endurance.features.resumable import fatal_death, lost_with_session
from tests.endurance.load import Load
from tests.endurance.packages import Plan, Python
from tests.endurance.records import IN_FLIGHT_S, Message, Record, Run
from tests.endurance.streams import Stream
from tests.endurance.verdict import Excuse, Verdict

QOS1, QOS2 = "qos1.", "qos2."
DELAYED_WILLS: Final = "delayed."  # `wills.py` checks that only a death publishes them
SESSION_DIED: Final = Excuse("G13b")
LAST_MOMENTS: Final = Excuse("G13c")
REPEATED: Final = Excuse("G13d")
AT_LEAST_ONCE: Final = Excuse("G13a")
PAHO: Final = Excuse("G13e")
_FILTERS: Final = (QOS1, QOS2, ORDERED)


class Mqtt(Feature):
    effects = ("kept MQTT sessions",)

    def configure(self, config: Config) -> None:
        auth = {"ticket": {"tokens": ["users"]}}
        in_memory = {"realm": config.realm_name, "durable_sessions": False}  # `durable.py` checks the other kind
        listener = {"endpoint": f"tcp:{PORT}", "protocols": ["mqtt"], "mqtt": in_memory}
        config.settings["listeners"].append({**listener, "auth": auth})

    def start(self, load: Load) -> None:
        Python(load, Plan("gateway-in", subscribes=[QOS1, QOS2]))
        Python(load, Plan("gateway-out", publishes=[f"{QOS1}wamp"], period_s=0.5))
        _Kept(load, "sensor-3", 3)
        _Kept(load, "sensor-5", 5, stays_s=4)
        _Kept(load, "display-3", 3, _FILTERS)
        _Kept(load, "display-5", 5, _FILTERS)
        _Kept(load, "sleeper-3", 3, _FILTERS, stays_s=3, sleeps_s=2)
        _Kept(load, "hopper-5", 5, _FILTERS, stays_s=2)

    def check(self, run: Run, verdict: Verdict) -> None:
        _Qos(run, verdict, QOS1).check()
        _Qos(run, verdict, QOS2).check()
        _Qos(run, verdict, ORDERED).check_arrivals([who for who in run.attached(ORDERED) if run.all("kept", who)])
        for record in run.judged("forgotten"):
            if run.all("kept", record.who):
                excuse = SESSION_DIED if fatal_death(run, record) else None
                verdict.broken(record.at, "kept session lost", record.who, excuse)


class _Qos(Stream):
    """The promises of QoS 1 and 2."""

    def receiver_lost(self, message: Message, receiver: str) -> Excuse | None:
        if not self.run.all("kept", receiver):
            return super().receiver_lost(message, receiver)
        return SESSION_DIED if lost_with_session(self.run, message, receiver, self.prefix) else None

    def sender_lost(self, message: Message) -> Excuse | None:
        return LAST_MOMENTS if self.prefix != ORDERED and self._sender_died(message) else None

    def doubled(self, message: Message, arrival: Record) -> Excuse | None:
        run = self.run
        if self.prefix != QOS2:
            ends = (
                each.end for who in (message.who, arrival.who) for each in run.connections[who] if run.all("kept", who)
            )
            return AT_LEAST_ONCE if any(message.sent <= end <= arrival.at for end in ends) else None
        if any(run.message(each) is message for each in run.all("republished", message.who)):
            return PAHO
        return REPEATED if self._sender_died(message) else None

    def _sender_died(self, message: Message) -> bool:
        """Return True if a node died that had this message, even if the sender has left that node by itself."""
        run, who = self.run, message.who
        nodes = {
            each.node for each in run.connections[who] if each.begin <= message.answered and each.end >= message.sent
        }
        faults = run.during(message.sent, message.answered + IN_FLIGHT_S)
        losses = (each for each in run.all("forgotten", who) if message.sent < each.at <= message.answered)
        return any(fault.dead and fault.node in nodes for fault in faults) or any(
            fatal_death(run, each) for each in losses
        )


class _Kept(Roamer):
    """It subscribes again if its session is lost. With MQTT 5.0, it has a delayed will."""

    kind, port, published, period_s = "kept", PORT, ((QOS1, 1), (QOS2, 2)), 0.4

    def _run(self, nodes: list[str]) -> None:
        if self._device.version == 5:
            self._device.leave_will(f"{DELAYED_WILLS}will", 1, delay_s=120)
        super()._run(nodes)

    def _attach(self) -> None:
        self._has_session, is_kept = True, self._is_subscribed and self._device.session_present
        self._is_subscribed = is_kept or not self._prefixes or self._device.subscribe(*self._prefixes)
