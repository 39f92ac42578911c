"""The application beside a sidecar. It publishes numbers as plain events, and prints those of all publishers."""

import itertools
import socket

from autobahn.twisted.util import sleep
from autobahn.twisted.wamp import ApplicationRunner, ApplicationSession
from autobahn.wamp.types import PublishOptions, SessionDetails


class Application(ApplicationSession):
    async def onJoin(self, details: SessionDetails) -> None:  # noqa: N802 - Autobahn's name
        await self.subscribe(lambda sender, number: print("event", sender, number), "numbers")
        name = f"{socket.gethostname()}/{details.session}"  # the pod's predecessor has sent the same numbers
        print("joined as", name)
        for number in itertools.count():
            options = PublishOptions(acknowledge=True, exclude_me=False)
            await self.publish("numbers", name, number, options=options)
            await sleep(0.1)


if __name__ == "__main__":
    ApplicationRunner("ws://127.0.0.1:8080/ws", "realm1").run(Application)
