"""Autobahn|Python on Twisted, with the older API: an ApplicationSession that its runner reconnects.

    python autobahn_runner.py websocket SERIALIZER URL NAME [TICKET]

It rejoins on the same connection.
"""

from __future__ import annotations

import sys
import time

from autobahn.twisted.wamp import ApplicationRunner, ApplicationSession
from autobahn.wamp.serializer import CBORSerializer, JsonSerializer, MsgPackSerializer
from harness import on_again, tell
from twisted.internet import reactor

_, serializer, url, name, *ticket = sys.argv[1:]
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
        async def tick(number):
            tell("answered", await self.call(f"com.example.double.{name}", number) // 2)

        def film(number, _picture):
            time.sleep(0.2)
            tell("read", number)

        await self.register(lambda number: 2 * number, f"com.example.double.{name}")
        await self.subscribe(tick, "com.example.tick")
        await self.subscribe(film, "com.example.film")
        tell("joined")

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
