"""Events over each listener, transport, serializer and login, also from throttled publishers and into a history."""

from __future__ import annotations

import time
from typing import Any, Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from tests.endurance import raw
from tests.endurance.connections import AUTHORIZED, BROWSER, DEVICE, LONGPOLL, PORTS, Way
from tests.endurance.feature import Config, Feature
from tests.endurance.features.resumable import ResumedStream
from tests.endurance.load import Load
from tests.endurance.records import IN_FLIGHT_S, OWN, Message, Run
from tests.endurance.streams import UNACKNOWLEDGED
from tests.endurance.verdict import Excuse, Verdict
from tests.support import wampclient as wamp
from wampha.cli.configure import certs

PREFIX: Final = "mixed."
_EVENT, _KEPT, _SEALED = f"{PREFIX}event", f"{PREFIX}kept", "sealed"
_RATE_PER_S: Final = 10
_THROTTLED: Final = Way(transport="compressed", login="ticket", role="throttled")


class Transports(Feature):
    effects = (
        *("workers", "cookies", "client certificates", "long-poll", "compression", "serializers", "PROXY protocol"),
        *("x-forwarded-for", "sessions_throttled", "history", "payload transparency"),
    )

    def configure(self, config: Config) -> None:
        role, listener = config.realm["roles"][0], config.listener
        permissions = [{"uri": "*", "allow": {"call": True, "publish": True, "subscribe": True}}]
        limits = {"session_messages_per_s": _RATE_PER_S, "session_messages_burst": 3}
        config.realm["roles"].append({"name": "throttled", "permissions": permissions, "limits": limits})
        config.realm.setdefault("history", []).append({"uri": _KEPT, "limit": 100})
        listener["compression"] = True
        listener["auth"]["cookie"] = {}
        listener["paths"].append({"path": "/lp", "type": "longpoll"})
        device = {"device": {"certificate-sha256": _write_certificates(config), "role": role["name"]}}
        own: dict[str, dict[str, Any]] = {
            "forwarded": {
                "trusted_proxies": {"addresses": [config.clients_address], "header": "x-forwarded-for"},
                "protocols": ["websocket"],
            },
            "proxied": {
                "trusted_proxies": {"addresses": [config.clients_address], "header": "proxy-protocol"},
                "tls": {"certificate": "listener.pem", "key": "listener.key", "client_ca": "ca.pem"},
                "auth": {**listener["auth"], "tls": {"principals": device}},
            },
        }
        config.settings["listeners"] += [{**listener, "endpoint": f"tcp:{PORTS[name]}", **own[name]} for name in own]

    def start(self, load: Load) -> None:
        raw.Publisher(load, "publisher-msgpack", Way(serializer="msgpack"), resumable=True).publish(_KEPT)
        raw.Publisher(load, "publisher-longpoll", LONGPOLL, resumable=True).publish(_EVENT)
        raw.Publisher(load, "publisher-browser", BROWSER).publish(_EVENT)
        _Throttled(load, "throttled", _THROTTLED._replace(listener="proxied")).publish(_EVENT)
        _Flaky(load, "flaky", _THROTTLED._replace(transport="rawsocket"), resumable=True).publish(_EVENT)
        raw.Subscriber(load, "subscriber-device", DEVICE, resumable=True).subscribe(PREFIX)
        raw.Subscriber(load, "subscriber-browser", BROWSER, resumable=True).subscribe(PREFIX)
        raw.Subscriber(load, "subscriber-authorized", AUTHORIZED).subscribe(PREFIX)
        _Reloading(load, "page", BROWSER).start()
        _Historian(load, "historian", Way(serializer="msgpack")).start()

    def check(self, run: Run, verdict: Verdict) -> None:
        _Unacknowledged(run, verdict, PREFIX).check()


class _Unacknowledged(ResumedStream):
    def sender_lost(self, message: Message) -> Excuse | None:
        """Excuse the last events of a connection. A resumable publisher keeps them, unless its node dies."""
        run, who = self.run, message.who
        outage = run.outage(who, message.sent, message.answered)
        if outage and (outage.fault.dead or not run.all("resumable", who)):
            return UNACKNOWLEDGED
        for each in run.connections[who]:
            if each.reason == OWN and each.begin <= message.sent <= each.end:
                faults = run.during(message.sent, each.end + IN_FLIGHT_S)
                return UNACKNOWLEDGED if any(fault.dead and fault.node == each.node for fault in faults) else None
        return None


class _Throttled(raw.Publisher):
    """A publisher whose bursts wait at its node."""

    burst, period_s = _RATE_PER_S, 3.0


class _Flaky(_Throttled):
    """A publisher that loses its connection right after each burst, and resumes at the next node."""

    steady = False

    def act(self) -> None:
        super().act()
        time.sleep(0.1)
        raise raw.Leave


class _Reloading(raw.Client):
    """A page that is reloaded every few seconds, and then logs in with its cookie."""

    steady = False

    def act(self) -> None:
        if time.monotonic() > self.connected_at + 3:
            raise raw.Leave


class _Historian(raw.Client):
    """A client that reads the event history, and sends itself a payload that the router cannot read."""

    period_s = 2.0

    def joined(self) -> None:
        self.attach(wamp.SUBSCRIBE, {}, _SEALED)

    def act(self) -> None:
        self.request(wamp.SUBSCRIBE, {}, _KEPT, then=self._subscribed)
        options = {"enc_algo": "cryptobox", "enc_serializer": "json", "exclude_me": False}
        self.request(wamp.PUBLISH, options, _SEALED, b"sealed")

    def handle(self, message: list[Any]) -> None:
        self.load.saw("payload transparency", message[3].get("enc_algo") and message[4] == b"sealed")

    def _subscribed(self, reply: list[Any] | None) -> None:
        if reply and reply[0] == wamp.SUBSCRIBED:
            self.request(wamp.CALL, {}, "wamp.subscription.get_events", [reply[2], 20], then=self._read)

    def _read(self, reply: list[Any] | None) -> None:
        self.load.saw("history", reply and reply[0] == wamp.RESULT and reply[3:] and reply[3])


def _write_certificates(config: Config) -> str:
    """Write the certificates of the listeners and of a client, once. Return the fingerprint of the client's."""
    file = config.directory / "device.pem"
    if not file.exists():
        authority = certs.Authority.of(config.directory, nodes=False)
        certs.write(config.directory, "listener", *authority.sign("localhost", ["localhost"], 2))
        certs.write(config.directory, "device", *authority.sign("device", [], 2))
    return x509.load_pem_x509_certificate(file.read_bytes()).fingerprint(hashes.SHA256()).hex(":").upper()
