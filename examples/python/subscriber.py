"""Print every event of a topic.    python subscriber.py [ws://127.0.0.1:8081/ws ...]"""

import sys
from pathlib import Path

from autobahn.twisted.util import sleep
from autobahn.wamp.exception import ApplicationError

sys.path.insert(0, str(Path(__file__).parents[2] / "clients/python/src"))  # an application installs the package instead
from wampha_client.autobahn.twisted import Component, run  # Autobahn's, with a session that moves if its node stops

urls = sys.argv[1:] or ["ws://127.0.0.1:8081/ws", "ws://127.0.0.1:8082/ws", "ws://127.0.0.1:8083/ws"]
component = Component(transports=urls, realm="realm1")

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
