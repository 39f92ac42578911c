"""swampyer, a thread-based library.

    python swampyer_threads.py TRANSPORT SERIALIZER URL NAME [TICKET]

It reconnects automatically.
"""

from __future__ import annotations

import sys
import threading
import time

from harness import on_again, tell
from swampyer import WAMPClient, WAMPClientTicket

_, serializer, url, name, *ticket = sys.argv[1:]  # the URL says which transport
where = {"url": url.replace("rs://", "tcpip://"), "realm": "realm1", "serializers": [serializer]}


def double(_invocation, number):
    return 2 * number


def tick(_event, number):
    tell("answered", client.call(f"com.example.double.{name}", number) // 2)


def film(_event, number, _picture):
    time.sleep(0.2)
    tell("read", number)


def start():
    global client  # noqa: PLW0603 - a program of one page
    client = WAMPClientTicket(username=name, password=ticket[0], **where) if ticket else WAMPClient(**where)
    client.start()
    client.register(f"com.example.double.{name}", double)
    client.subscribe("com.example.tick", tick)
    client.subscribe("com.example.film", film)
    tell("joined")


def again():
    client.configure(auto_reconnect=False)
    client.disconnect()
    client.shutdown()  # the client cannot be reused afterwards
    start()


start()
on_again(again)
threading.Event().wait()
