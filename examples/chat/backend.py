"""The chat's backend. It starts empty after a failover, so it leaves the messages in the router's event history."""

import time

from autobahn.twisted.wamp import ApplicationSession
from autobahn.wamp import ApplicationError, PublishOptions, RegisterOptions


class Backend(ApplicationSession):
    async def onJoin(self, details):  # noqa: N802 - Autobahn's name
        # The router returns a topic's history by subscription id.
        self.subscription = await self.subscribe(lambda message: None, "chat.on.message")
        await self.register(self.history, "chat.history")
        await self.register(self.say, "chat.say", RegisterOptions(details_arg="details"))

    async def history(self):
        """Return the stored messages, oldest first."""
        events = await self.call("wamp.subscription.get_events", self.subscription.id, 200)
        return [event["args"][0] for event in reversed(events)]

    async def say(self, key, text, details):
        """Store and publish a message. A retried call has the same `key`, so pages show the message once."""
        if not all(isinstance(value, str) and 0 < len(value) <= 500 for value in (key, text)):
            raise ApplicationError("chat.error.invalid", "The key and the text must have 1 to 500 characters.")
        author = details.caller_authid  # verified by the router; needs `disclose` in config.yaml
        message = {"id": f"{author}/{key}", "author": author, "text": text, "time": time.time()}
        await self.publish("chat.on.message", message, options=PublishOptions(acknowledge=True))
