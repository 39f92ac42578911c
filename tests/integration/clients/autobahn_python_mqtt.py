"""A WAMP backend for MQTT devices. It answers each event below `ask.` with an acknowledged event below `answer.`."""

import sys

from autobahn.twisted.component import Component, run
from autobahn.wamp.types import PublishOptions, SubscribeOptions

component = Component(transports=sys.argv[1], realm="realm1")


@component.on_join
async def joined(session, _):
    def answer(question, details):
        topic = details.topic.replace("ask.", "answer.", 1)
        return session.publish(topic, f"{question['a'] + question['b']}", options=PublishOptions(acknowledge=True))

    await session.subscribe(answer, "ask.", SubscribeOptions(match="prefix", details=True))
    print("ready", flush=True)


run([component], log_level=None)
