"""The components of the pair test. The nodes import this file from their own directory."""

from __future__ import annotations

from typing import Any

from autobahn.twisted.util import sleep
from autobahn.twisted.wamp import ApplicationSession
from autobahn.wamp.types import RegisterOptions


class Hosted(ApplicationSession):
    """Serves `extra["procedure"]`, and with `extra["logins"]` also an authenticator and an authorizer."""

    async def onJoin(self, details: Any) -> None:  # noqa: N802 - Autobahn's name
        session: Any = self
        extra, shared = session.config.extra, RegisterOptions(invoke="roundrobin")  # type: ignore[no-untyped-call]

        async def serve(caller: str, number: int) -> int:
            with open("served.txt", "a") as served:
                served.write(f"{caller} {number}\n")
            await sleep(0.3)  # type: ignore[no-untyped-call]
            return number

        if extra["logins"]:  # a client's authid names its role
            await session.register(lambda _, authid, __: authid, "login.authenticate", shared)
            await session.register(lambda *_: {"allow": True, "cache": True}, "login.authorize", shared)
        await session.register(serve, extra["procedure"], shared)
