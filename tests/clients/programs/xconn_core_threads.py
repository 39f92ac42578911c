"""xconn-core, a thread-based library. It does not reconnect. This program does, one second after the loss."""

from __future__ import annotations

import time

from harness import DOUBLE, FILM, TICK, name, on_again, read_slowly, serializer, tell, ticket, url
from xconn_core import Client
from xconn_core.auth import TicketAuthenticator
from xconn_core.serializers import CBORSerializer, JSONSerializer, MsgPackSerializer
from xconn_core.types import Result

client = Client(
    TicketAuthenticator(name, ticket[0]) if ticket else None,
    {"json": JSONSerializer, "msgpack": MsgPackSerializer, "cbor": CBORSerializer}[serializer](),
)
sessions = []


def joined(session):
    def tick(event):
        result = session.call(DOUBLE).arg(event.args[0]).execute()
        tell("answered", result.args[0] // 2)

    session.register(DOUBLE, lambda call: Result([2 * call.args[0]])).execute()
    session.subscribe(TICK, tick).execute()
    session.subscribe(FILM, lambda event: read_slowly(*event.args)).execute()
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
