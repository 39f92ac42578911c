"""An authenticator and an authorizer in Crossbar.io's style. Prints a line when each is registered.

python autobahn_python_authority.py PORT
"""

from __future__ import annotations

import sys
from http.cookies import SimpleCookie
from typing import Any

from autobahn.twisted.component import Component, run
from autobahn.wamp.exception import ApplicationError

URL = f"ws://127.0.0.1:{sys.argv[1]}/ws"
USERS = {"s1": {"role": "asked", "authid": "joe", "realm": "realm1"}}
authenticator, authorizer = Component(transports=URL, realm="auth"), Component(transports=URL, realm="realm1")


def authenticate(realm: str | None, authid: str | None, details: dict[str, Any]) -> dict[str, Any]:
    """Admit a client with a web application session as that session's user."""
    web_session = SimpleCookie(details["transport"]["http_headers_received"]["cookie"])["sid"].value
    if web_session == "expired":
        raise ApplicationError("com.example.expired", "Please log in again.", since=details["session"])
    return {**USERS[web_session], "extra": {"language": "de", "browser": details["transport"]["http_cbtid"]}}


def authorize(session: dict[str, Any], uri: str, action: str, options: dict[str, Any]) -> dict[str, Any]:
    """Allow only acknowledged publications to topics in the user's language, and only with the expected cookie."""
    own = uri.endswith("." + session["authextra"]["language"])
    cookie = session["transport"]["http_headers_received"]["cookie"]
    return {"allow": own and options.get("acknowledge", False) and "sid=s1" in cookie, "disclose": False}


@authenticator.on_join
async def authenticator_joined(session: Any, _: Any) -> None:
    await session.register(authenticate, "com.example.authenticate")
    tell("authenticator")


@authorizer.on_join
async def authorizer_joined(session: Any, _: Any) -> None:
    await session.register(authorize, "com.example.authorize")
    tell("authorizer")


def tell(registered: str) -> None:
    print(registered, file=sys.__stdout__, flush=True)  # the log has captured sys.stdout


if __name__ == "__main__":
    run([authenticator, authorizer], log_level="critical")
