"""Draw an application that users visit: its backends, its users, their payloads, a greedy client and one incident.

Each part has its own random numbers. So a new part, or a new draw at the end of a part, leaves the others as they are.
"""

from __future__ import annotations

import math
import random
from dataclasses import replace

from tests.simulation.applications.model.application import (
    CRASH,
    EXISTS,
    LOAD_S,
    NO_DATABASE,
    UNLIMITED,
    Application,
    Backend,
    Greed,
    Incident,
    Load,
    Payload,
    Refusals,
    Visit,
)

REQUESTS_MAX = 2000  # limits the CPU time of a run
BYTES_MAX = 100_000_000  # of the users' payloads, and of the greedy client's; it limits the CPU time too
GREEDY_REQUESTS_MAX = 400
LOGIN_COST = 3  # a connection with its login takes the CPU time of this many requests
ACCESS_S_MAX = 4  # a node waits 5 s for an authenticator or authorizer
DURATION_S_MAX = {"work": 20, "authenticator": ACCESS_S_MAX, "authorizer": ACCESS_S_MAX}


class Draw(random.Random):
    """The random numbers of one part of an application."""

    def pick[Value](self, *values: Value) -> Value:
        return self.choice(values)

    def one_in(self, cases: int) -> bool:
        return self.randrange(cases) == 0

    def scale(self, low: float, high: float) -> float:
        """Return a number for which each order of magnitude is equally likely."""
        return round(low * (high / low) ** self.random(), 3)


def draw_visits(seed: int) -> Application:
    application = _plain_application(seed)
    draw = Draw(f"{seed} payload")
    if draw.one_in(5):
        application = _with_payload(draw, application)
    draw = Draw(f"{seed} greed")
    if draw.one_in(4):
        application = _with_greed(draw, application)
    draw = Draw(f"{seed} refusals")
    if draw.one_in(4):
        application = replace(application, refusals=Refusals(draw.pick(EXISTS, CRASH), share=draw.scale(0.02, 0.6)))
    return application


def _plain_application(seed: int) -> Application:
    incident = draw_incident(Draw(f"{seed} incident"))
    backends = _backends(Draw(f"{seed} backends"), incident)
    visit = _visit(Draw(f"{seed} visit"), backends["work"], incident)
    draw = Draw(f"{seed} application")
    return Application(
        seed=seed,
        kind="visits",
        nodes=3 if draw.one_in(4) or incident.kind == "stop" else 1,
        queue=draw.pick(0, 100, 1000),
        procedures=draw.pick(1, round(draw.scale(1, 30))),
        stream=draw.one_in(3),
        nested=draw.one_in(3),
        cache=draw.one_in(2),
        incident=incident,
        visit=visit,
        load=_load(Draw(f"{seed} load"), backends, visit, incident),
        backends=backends,
    )


def draw_incident(draw: Draw) -> Incident:
    kind = draw.pick("none", "stop", "freeze", "crash", "slow", "outage")
    is_lasting = draw.one_in(2) and kind != "outage"
    hits_all = draw.one_in(4) and kind != "stop"
    lags = draw.random() < (0.75 if kind == "outage" else 0.25)  # a service often returns with cold caches
    return Incident(
        kind=kind,
        service=draw.pick("work", "work", "authenticator", "authorizer"),
        all_copies=hits_all or kind == "outage",
        at_s=draw.scale(5, 20),
        for_s=math.inf if is_lasting else round(draw.uniform(2, 30), 3),
        error=draw.pick(CRASH, NO_DATABASE),
        lag_s=round(draw.uniform(0, ACCESS_S_MAX), 3) if lags else 0,
    )


def _backends(draw: Draw, incident: Incident) -> dict[str, Backend]:
    """Draw the services. In half of the applications, only the one with the incident limits the load."""
    others_keep_up = draw.one_in(2)
    backends = {}
    for service, duration_s_max in DURATION_S_MAX.items():
        backend = draw_backend(draw, duration_s_max)
        if others_keep_up and service != incident.service:
            backend = replace(backend, style="parallel", slots=UNLIMITED, concurrency=0)
        if draw.one_in(3) or service in ("work", incident.service):
            backends[service] = backend
    return backends


def draw_backend(draw: Draw, duration_s_max: float) -> Backend:
    copies = draw.randint(1, 4)
    style, slots = draw.pick(("blocking", 1), ("pooled", round(draw.scale(1, 16))), ("parallel", UNLIMITED))
    return Backend(
        copies=copies,
        style=style,
        slots=slots,
        duration_s=draw.scale(0.005, duration_s_max),
        spread=draw.pick(0.05, 0.3, 1.0),
        invoke=draw.pick("roundrobin", "roundrobin", "random") if copies > 1 else "single",
        concurrency=min(slots, 32) if draw.one_in(6 if style == "parallel" else 2) else 0,
        one_node=draw.one_in(3),
        transport=draw.pick("websocket", "websocket", "rawsocket"),
    )


def _visit(draw: Draw, work: Backend, incident: Incident) -> Visit:
    """Draw a visit that tends to load the service with the incident. Brief visits allow many more logins."""
    is_brief = draw.random() < (0.75 if incident.service == "authenticator" else 0.1)
    return Visit(
        login_attempts=draw.pick(1, 5),
        topics=0 if is_brief else draw.randint(0, 10),
        calls=1 if is_brief else round(draw.scale(1, 16)),
        together=draw.one_in(2),
        think_s=draw.scale(0.05, 3),
        timeout_s=draw.pick(0, round(draw.scale(1, 15) + 3 * work.duration_s)),
        cancels=draw.one_in(3),
    )


def _load(draw: Draw, backends: dict[str, Backend], visit: Visit, incident: Incident) -> Load:
    """Draw a load that follows from the capacity, so that most applications are healthy before their incident."""
    demands_s = {service: _demand_s(service, backend, visit, incident) for service, backend in backends.items()}
    users_per_s = min(backends[service].handlers / demand_s for service, demand_s in demands_s.items())
    if draw.one_in(2):
        users = users_per_s * draw.uniform(0.1, 0.95) * LOAD_S
        load = Load("steady", math.ceil(users), from_s=0, over_s=LOAD_S)
    else:
        users = users_per_s * draw.scale(1, 40)
        from_s = round(incident.at_s + draw.uniform(-3, 5), 1)
        load = Load("crowd", math.ceil(users), from_s, over_s=draw.scale(0.1, 5))
    users_max = draw.scale(0.15, 1) * REQUESTS_MAX / _cost(backends, visit)
    busy_handlers = users_max * demands_s[incident.service] / load.over_s
    if busy_handlers < 1:  # calls hardly overlap, so fewer users show the same in less CPU time
        users_max /= 3
    return replace(load, users=min(load.users, math.ceil(users_max)))


def _with_payload(draw: Draw, application: Application) -> Application:
    """Give the users' calls a payload. Fewer users then arrive at the same rate, around the incident."""
    payload = _payload(draw)
    load = application.load
    users = math.ceil(_affordable_calls(draw, payload) / application.visit.calls)
    if users < load.users:
        over_s = round(load.over_s * users / load.users, 3)
        from_s = round(max(load.from_s, application.incident.at_s - over_s / 2), 1)
        load = replace(load, users=users, from_s=from_s, over_s=over_s)
    return replace(application, payload=payload, load=load)


def _with_greed(draw: Draw, application: Application) -> Application:
    """Add a client with work for up to 40 s. It takes the place of some users, or of all."""
    kind = draw.pick("user", "backend")
    work = application.backends["work"]
    calls = min(work.calls_per_s * draw.scale(5, 40), GREEDY_REQUESTS_MAX)
    payload = Payload()
    if not draw.one_in(3):
        payload = _payload(draw)
        calls = min(calls, _affordable_calls(draw, payload))
    sessions = draw.pick(1, 1, round(draw.scale(2, 30)))
    session_calls = math.ceil(calls / sessions)
    has_rooms = kind == "user" and draw.one_in(2)
    greed = Greed(
        kind=kind,
        sessions=sessions,
        topics=GREEDY_REQUESTS_MAX // 2 // sessions if has_rooms else 0,
        calls=session_calls,
        window=draw.pick(session_calls, round(draw.scale(1, session_calls))),
        from_s=round(application.load.from_s + draw.uniform(-1, application.load.over_s / 2), 1),
        payload=payload,
    )
    share_of_users = 0.5 if kind == "user" else draw.pick(0, 0.1)
    load = replace(application.load, users=math.ceil(share_of_users * application.load.users))
    return replace(application, greed=greed, load=load)


def _payload(draw: Draw) -> Payload:
    size = round(draw.scale(30_000, 4_000_000))
    upload = Payload(call_bytes=size)
    return draw.pick(upload, upload, Payload(result_bytes=size), Payload(size, size))


def _affordable_calls(draw: Draw, payload: Payload) -> float:
    return draw.scale(0.15, 1) * BYTES_MAX / payload.total_bytes


def _demand_s(service: str, backend: Backend, visit: Visit, incident: Incident) -> float:
    """Return the time that a service's handlers spend on one user, including their lag."""
    calls = {"work": visit.calls, "authenticator": 1, "authorizer": visit.topics + visit.calls}[service]
    lag_s = incident.lag_s if service == incident.service else 0
    return calls * (backend.duration_s + lag_s)


def _cost(backends: dict[str, Backend], visit: Visit) -> int:
    """Return the part of `REQUESTS_MAX` that one user takes."""
    requests = visit.topics + visit.calls
    questions = requests if "authorizer" in backends else 0
    return LOGIN_COST + requests + questions
