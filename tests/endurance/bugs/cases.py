"""The requests that meet a bug of their application, and the harm that each may do."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from tests.endurance.bugs import devices
from tests.endurance.bugs.application import until
from tests.endurance.bugs.incident import Incident
from tests.endurance.bugs.program import LIBRARIES
from tests.endurance.sharing.careless import PASSED

LOST_BACKENDS: Final = "lost sessions and processes of backends"
FAILED_CALLS: Final = "failed ordinary calls"
RUNS: Final = "runs of the careless requests"
_LOST_USER: Final = "the user's lost sessions"
_MISSED: Final = "missed messages"
_RECONNECTS: Final = "the device's reconnects"
_CRASHES: Final = "the consumers' crashes"
HARMS: Final = (LOST_BACKENDS, FAILED_CALLS, _LOST_USER, _MISSED, _RECONNECTS, _CRASHES)

_CANCELED: Final = "wamp.error.canceled"
_TOO_LARGE: Final = "wamp.error.payload_size_exceeded"
_OVERSIZED: Final = 1_200_000  # bytes
_JOB_ATTEMPTS: Final = 10

Act = Callable[[Incident], Awaitable[None]]


@dataclass(frozen=True)
class Case:
    """A careless request. Each of the `HARMS` must be zero, unless the documentation admits it."""

    act: Act
    sees: str | None = None  # the outcome of all its requests
    allowed: Mapping[str, float] = field(default_factory=dict)  # figure -> its limit


def _request(how: str, *args: Any, **plan: Any) -> Act:
    async def act(incident: Incident) -> None:
        user = await incident.start_user(how, *args, **plan)
        await until("the user's answers", lambda: user.lines["ready"])

    return act


def _call(action: str, size: int = 0, count: int = 1, **options: Any) -> Act:
    return _request("call", action, size, count=count, options={"repeatable": True, **options})


def _job(action: str, size: int = 0) -> Act:
    async def act(incident: Incident) -> None:
        await incident.application.guard.publish("jobs.report", action, size)
        await until("the job's first attempt", lambda: incident.backend_lines["ran"])

    return act


async def _oversized_reload(incident: Incident) -> None:
    user = await incident.start_user("reload", "result", _OVERSIZED)
    await until("the user's subscription", lambda: user.lines["ready"])
    await asyncio.to_thread(incident.line.hang_up)
    await until("a repeated reload", lambda: user.outcomes.total() > 1)
    user.lines["lost"] -= 1  # this case has caused that loss


async def _bad_topics(incident: Incident, prefix: str, count: int) -> None:
    """Subscribe to topics for which the authorizer fails, and make a call."""
    application = incident.application
    earlier = application.authorization_requests
    user = await incident.start_user("call", "result", 1, topics=[f"{prefix}.{number}" for number in range(count)])
    await until("an authorization request", lambda: application.authorization_requests > earlier)
    began = time.monotonic()
    await until("the user's answer", lambda: user.lines["ready"])
    incident.figures["seconds for the user's call"] = round(time.monotonic() - began)
    await asyncio.sleep(began + incident.seconds - time.monotonic())
    incident.figures["authorization requests"] = application.authorization_requests - earlier


def _unlimited(*harms: str) -> dict[str, float]:
    return dict.fromkeys(harms, math.inf)


def cases_of(library: str) -> dict[str, Case]:
    """Return the cases for a backend's library. Those that need no backend run only beside Python's."""
    is_package = LIBRARIES[library].is_package
    once = {RUNS: 1}
    three_losses = {LOST_BACKENDS: 3, FAILED_CALLS: math.inf}  # a backend's other calls end with it

    def if_awaited(error: str) -> str:
        return f"app.{error}" if is_package else PASSED

    cases = {
        "oversized-result": Case(_call("result", _OVERSIZED), _TOO_LARGE, once),
        "oversized-error": Case(_call("error", _OVERSIZED), "app.error", once),
        "oversized-part": Case(_request("stream", 1, _OVERSIZED), _TOO_LARGE, once),
        "oversized-reload": Case(_oversized_reload, _TOO_LARGE),
        "oversized-event": Case(_call("event", _OVERSIZED), if_awaited(_TOO_LARGE), once),
        "oversized-job-result": Case(_job("result", _OVERSIZED)),
        "oversized-job-event": Case(_job("event", _OVERSIZED)),
        "500-names": Case(_call("names", 500), PASSED, once),
        "2000-names": Case(_call("names", 2000), if_awaited("wamp.error.invalid_argument"), once),
        "job-with-500-names": Case(_job("names", 500), allowed=once),
        "job-with-2000-names": Case(_job("names", 2000)),
        "long-meta": Case(_call("meta", 16_330), PASSED, once),
        "keyword-self": Case(_call("result", 1, kwargs={"self": "/items/1"}), PASSED, once),
        "crashing-call": Case(_call("crash", repeatable=False), _CANCELED, three_losses),
        "crashing-repeatable-call": Case(_call("crash"), _CANCELED, three_losses),
        "crashing-job": Case(_job("crash"), allowed={LOST_BACKENDS: _JOB_ATTEMPTS, FAILED_CALLS: math.inf}),
        "authorizer-hangs-for-backend": Case(_call("slow", 2), allowed=_unlimited(FAILED_CALLS)),
        "download": Case(_request("stream", 40, 1_000_000), PASSED if is_package else None, once),
        "large-reads": Case(_call("result", 1_000_000, count=40), PASSED, {RUNS: 40}),
        "device-upload": Case(devices.upload, allowed=_unlimited(FAILED_CALLS)),
    }
    if library == "autobahn-python":  # it closes its own connection when it gets this keyword
        cases["keyword-self"] = Case(cases["keyword-self"].act, _CANCELED, three_losses)
    if is_package:
        cases["authorizer-raises"] = Case(partial(_bad_topics, prefix="gone", count=15), PASSED)
        cases["authorizer-hangs"] = Case(partial(_bad_topics, prefix="slow", count=3), PASSED)
    if library == "python":
        crashes = _unlimited(_CRASHES, _MISSED)
        cases["mqtt-oversized"] = Case(devices.oversized_over_websocket, allowed=_unlimited(_RECONNECTS, _MISSED))
        cases["mqtt-full-queue"] = Case(devices.full_queue, allowed=_unlimited(_RECONNECTS, _MISSED))
        cases["mqtt-crashing-group"] = Case(partial(devices.crashing_message, members=3), allowed=crashes)
        cases["mqtt-crashing-session"] = Case(partial(devices.crashing_message, members=1), allowed=crashes)
    return cases
