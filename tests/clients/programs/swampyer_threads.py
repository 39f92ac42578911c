"""swampyer, a thread-based library. It reconnects automatically."""

from __future__ import annotations

import threading

from harness import DOUBLE, FILM, TICK, name, on_again, read_slowly, serializer, tell, ticket, url
from swampyer import WAMPClient, WAMPClientTicket

where = {"url": url.replace("rs://", "tcpip://"), "realm": "realm1", "serializers": [serializer]}


def tick(_event, number):
    tell("answered", client.call(DOUBLE, number) // 2)


def start():
    global client  # noqa: PLW0603 - a program of one page
    client = WAMPClientTicket(username=name, password=ticket[0], **where) if ticket else WAMPClient(**where)
    client.start()
    client.register(DOUBLE, lambda _invocation, number: 2 * number)
    client.subscribe(TICK, tick)
    client.subscribe(FILM, lambda _event, *args: read_slowly(*args))
    tell("joined")


def again():
    client.configure(auto_reconnect=False)
    client.disconnect()
    client.shutdown()  # the client cannot be reused afterwards
    start()


start()
on_again(again)
threading.Event().wait()
