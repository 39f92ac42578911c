"""A WAMP backend that watches and switches MQTT lamps.    python backend.py [ws://127.0.0.1:8080/ws]"""

import sys

from autobahn.twisted.component import Component, run
from autobahn.wamp.types import PublishOptions, SubscribeOptions

component = Component(transports=sys.argv[1] if sys.argv[1:] else "ws://127.0.0.1:8080/ws", realm="realm1")


@component.on_join
async def joined(session, details):
    def on_event(value, details):
        print(details.topic, value, flush=True)

    async def switch(name, position):
        # With `acknowledge`, the event has QoS 1. So it waits for a lamp that is offline.
        await session.publish(f"lamps.{name}.set", position, options=PublishOptions(acknowledge=True))
        return "sent"

    await session.register(switch, "com.example.switch")
    options = SubscribeOptions(match="wildcard", details=True, get_retained=True)
    for topic in ("lamps..state", "lamps..status"):  # in MQTT: lamps/+/state and lamps/+/status
        await session.subscribe(on_event, topic, options)


run([component])
