"""xconn-core, a thread-based library.

    python xconn_core_threads.py TRANSPORT SERIALIZER URL NAME [TICKET]

The library does not reconnect. This program does, one second after the loss.
"""

from __future__ import annotations

import sys
import time

from harness import on_again, tell
from xconn_core import Client
from xconn_core.auth import TicketAuthenticator
from xconn_core.serializers import CBORSerializer, JSONSerializer, MsgPackSerializer
from xconn_core.types import Result

_, serializer, url, name, *ticket = sys.argv[1:]  # the URL says which transport
client = Client(
    TicketAuthenticator(name, ticket[0]) if ticket else None,
    {"json": JSONSerializer, "msgpack": MsgPackSerializer, "cbor": CBORSerializer}[serializer](),
)
sessions = []


def joined(session):
    def tick(event):
        result = session.call(f"com.example.double.{name}").arg(event.args[0]).execute()
        tell("answered", result.args[0] // 2)

    def film(event):
        time.sleep(0.2)
        tell("read", event.args[0])

    session.register(f"com.example.double.{name}", lambda call: Result([2 * call.args[0]])).execute()
    session.subscribe("com.example.tick", tick).execute()
    session.subscribe("com.example.film", film).execute()
    tell("joined")


on_again(lambda: sessions[0].leave())  # noqa: PLW0108 - of the session that there is then
while True:
    try:
        session = client.connect(url, "realm1")
    except Exception as error:
        print("not joined:", error)
    else:
        with session:
            sessions[:] = [session]
            joined(session)
            session.run_forever()  # until the connection is lost
    time.sleep(1)
