"""Autobahn|Python on Twisted, with the older API: an ApplicationSession that its runner reconnects.

It rejoins on the same connection.
"""

from __future__ import annotations

from autobahn.twisted.wamp import ApplicationRunner, ApplicationSession
from autobahn.wamp.serializer import CBORSerializer, JsonSerializer, MsgPackSerializer
from harness import name, on_again, serializer, ticket, url, use_autobahn
from twisted.internet import reactor

sessions = []


class Program(ApplicationSession):
    again = False

    def onConnect(self):  # noqa: N802 - Autobahn's name
        sessions[:] = [self]
        self.enter()

    def enter(self):
        if ticket:
            self.join(self.config.realm, ["ticket"], name)
        else:
            self.join(self.config.realm)

    def onChallenge(self, challenge):  # noqa: N802 - Autobahn's name
        return ticket[0]

    async def onJoin(self, details):  # noqa: N802 - Autobahn's name
        await use_autobahn(self)

    def onLeave(self, details):  # noqa: N802 - Autobahn's name
        if self.again:
            self.again = False
            self.enter()
        else:
            super().onLeave(details)


def leave():
    sessions[0].again = True
    sessions[0].leave()


on_again(lambda: reactor.callFromThread(leave))
serializers = [{"json": JsonSerializer, "msgpack": MsgPackSerializer, "cbor": CBORSerializer}[serializer]()]
ApplicationRunner(url, "realm1", serializers=serializers).run(Program, auto_reconnect=True)
