"""One program of each kind that a node runs. The tests mount this file into the image."""

import os
import ssl
import sys

from autobahn.twisted.component import Component, run
from autobahn.twisted.wamp import ApplicationSession
from twisted.web.resource import Resource


def application(environment, respond):
    """Answer a WSGI request with the size of its body."""
    body = environment["wsgi.input"].read(int(environment.get("CONTENT_LENGTH") or 0))
    respond("200 OK", [])
    return [b"%d" % len(body)]


class Page(Resource):
    isLeaf = True  # noqa: N815 - Twisted's name

    def __init__(self, extra):
        super().__init__()

    def render(self, request):
        return b"resource"


class Backend(ApplicationSession):
    def onJoin(self, details):  # noqa: N802 - Autobahn's name
        kind = self.config.extra["kind"]
        return self.register(lambda: kind, f"test.{kind}")


def joined(session, details):
    return session.register(lambda: "callbacks", "test.callbacks")


def create(config, _):
    return lambda realm, authid, details: "anonymous" if details["ticket"] == "secret" else None


def count_authorities():
    return ssl.create_default_context().cert_store_stats()["x509_ca"]


def command_joined(session, details):
    session.register(count_authorities, "test.authorities")
    return session.register(lambda: "command", "test.command")


if __name__ == "__main__":
    transport = {"type": "rawsocket", "url": os.environ["WAMPHA_URL"]}
    component = Component(transports=transport, realm=os.environ["WAMPHA_REALM"])
    component.on_join(command_joined)
    sys.exit(run(component))
