"""Token login: a session ends with its token, unless the client renews it. `sessions.py` notices a failed renewal."""

from __future__ import annotations

import contextlib
import time
from collections import deque
from typing import Final

import jwt

from tests.endurance import raw
from tests.endurance.connections import ENDED
from tests.endurance.feature import Config, Feature
from tests.endurance.load import Load
from tests.endurance.packages import Plan, Python
from tests.endurance.records import Run
from tests.endurance.verdict import Verdict

_NAME: Final = "expiring"
_LASTS_S: Final = 4
_SHORT_S: Final = 6
_LATE_S: Final = 5.0


class Tokens(Feature):
    effects = ("token renewal", "token expiry")

    def configure(self, config: Config) -> None:
        config.settings["tokens"]["users"] |= {"role_claim": "group", "roles": {"guest": "guest"}}

    def start(self, load: Load) -> None:
        load.record(_NAME, "ends-by-itself")
        load.thread(_NAME, lambda: _expire(load))
        load.task("renewing", _renew(load))

    def check(self, run: Run, verdict: Verdict) -> None:
        for record in run.judged("expired"):
            verdict.checked["expiries of tokens"] += 1
            late_s, faults = record.detail, run.during(record.at - _LASTS_S - _LATE_S, record.at)
            is_hit = [fault for fault in faults if fault.node == record.uri]
            if late_s < 0 and not any(fault.dead or fault.planned for fault in is_hit):
                verdict.broken(record.at, "ended early", f"{-late_s:.1f} s before its token's end, at {record.uri}")
            elif late_s > _LATE_S and not any(fault.kind.startswith(("pause", "clock")) for fault in is_hit):
                verdict.broken(record.at, "outlived its token", f"by {late_s:.1f} s, at {record.uri}")


def _expire(load: Load) -> None:
    for number in load.turns(0.5):
        node, token = load.nodes[number % len(load.nodes)], load.token(_NAME, _LASTS_S)
        expires = jwt.decode(token, options={"verify_signature": False})["exp"]
        with contextlib.suppress(*ENDED), raw.visit(load, _NAME, node, token) as link:
            with contextlib.suppress(*ENDED):
                raw.stay(link, _LASTS_S + _LATE_S + 1)
            late_s = round(time.time() - expires, 1)
            load.record(_NAME, "expired", node, detail=late_s)
            load.saw("token expiry", 0 <= late_s <= _LATE_S)


async def _renew(load: Load) -> None:
    """Outlive a short token, so that a short run has a renewal too. All other clients renew theirs after 90 s.

    On an overloaded machine, a login can outlast this token. The client then stays absent, and its records say why.
    """

    def record_error(error: BaseException) -> None:
        load.record("renewing", "login-error", detail=repr(error))

    load.record("renewing", "ends-by-itself")  # a pause of its node can outlast so short a token
    client = Python(load, Plan("renewing"), token_s=_SHORT_S, on_error=record_error).client
    sessions: deque[object] = deque(maxlen=_SHORT_S + 2)
    async for _ in load.ticks(1):
        assert client.state != "closed", f"the client has given up: {client.error!r}"
        sessions.append(client.state == "connected" and client.session)
        load.saw("token renewal", len(sessions) == sessions.maxlen and all(sessions) and len(set(sessions)) == 1)
