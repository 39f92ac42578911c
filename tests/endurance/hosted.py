"""The components. The nodes import a copy of this file from their own directory, so it imports no test code."""

from __future__ import annotations

import contextlib
import json
import time
from typing import Any

from autobahn.twisted.util import sleep
from autobahn.twisted.wamp import ApplicationSession
from autobahn.wamp.types import RegisterOptions
from twisted.internet.defer import CancelledError


class Hosted(ApplicationSession):
    """Serves `extra["procedure"]`, and with `extra["logins"]` also an authenticator and an authorizer."""

    async def onJoin(self, details: Any) -> None:  # noqa: N802 - Autobahn's name
        session: Any = self
        extra, shared = session.config.extra, RegisterOptions(invoke="roundrobin")  # type: ignore[no-untyped-call]

        def record(what: str, *fields: Any) -> None:
            with open(extra["records"], "a") as file:
                file.write(
                    json.dumps([round(time.monotonic(), 4), extra["name"], what, extra["procedure"], *fields]) + "\n"
                )

        async def serve(caller: str, number: int) -> int:
            record("got", caller, number)
            with contextlib.suppress(CancelledError):  # the caller has left; Autobahn would log a traceback
                await sleep(0.3)  # type: ignore[no-untyped-call]
            return number

        if extra["logins"]:  # a client's authid names its role
            await session.register(lambda _, authid, __: authid, "login.authenticate", shared)
            await session.register(lambda *_: {"allow": True, "cache": True}, "login.authorize", shared)
        record("wants")
        await session.register(serve, extra["procedure"], shared)
        record("attached")
