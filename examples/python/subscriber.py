"""Print every event of a topic.    python subscriber.py [ws://127.0.0.1:8081/ws]"""

import sys

from autobahn.twisted.component import Component, run
from autobahn.twisted.util import sleep
from autobahn.wamp.exception import ApplicationError

component = Component(transports=sys.argv[1] if sys.argv[1:] else "ws://127.0.0.1:8081/ws", realm="realm1")

TEMPORARY = ("wamp.error.authorization_failed", "wamp.error.unavailable", "wamp.error.procedure_already_exists")


async def with_retries(request, *args):
    """Repeat a SUBSCRIBE or REGISTER while its failure is temporary."""
    while True:
        try:
            return await request(*args)
        except ApplicationError as error:
            if error.error not in TEMPORARY or error.kwargs.get("lasting"):
                raise
            print("trying again after", error.error, *error.args, flush=True)
            await sleep(1)


@component.on_join
async def joined(session, details):
    def on_event(*args, **kwargs):
        print("event:", args, kwargs, flush=True)

    await with_retries(session.subscribe, on_event, "com.example.hello")
    print("subscribed", flush=True)


run([component])
