"""Draw an application from a seed. The seed's last digit chooses its kind, so ten seeds in a row have all kinds.

Two further kinds have their own range of seeds, so that each seed keeps its application.
"""

from __future__ import annotations

import math
from dataclasses import replace

from tests.simulation.applications.model.application import (
    CRASH,
    EXISTS,
    UNLIMITED,
    Application,
    Backend,
    Feed,
    Gateway,
    Greed,
    Jobs,
    Load,
    Payload,
    Refusals,
    Transfer,
    Visit,
)
from tests.simulation.applications.scenes import SCENES
from tests.simulation.applications.visits import Draw, draw_backend, draw_incident, draw_visits

MB = 1_000_000
STEADY_S = 20  # the length of a steady load
BUDGET_BYTES = 16 * 1024 * 1024
USER_CALLS_MAX = 20  # as in the production checklist
CHECKLIST_TENS = (4, 5, 6)  # a seed's last digit but one
PIECE_BYTES = 750_000  # an application with larger payloads cannot follow the checklist
FURTHER_KINDS_FROM = 1_000_000  # the first seed of `_FURTHER_KINDS`

Seed = int | str  # a string names a scene


def generate(seed: Seed) -> Application:
    if isinstance(seed, str):
        return SCENES[seed]
    kinds = _KINDS if seed < FURTHER_KINDS_FROM else _FURTHER_KINDS
    application = kinds[seed % len(kinds)](seed)
    tens = seed // 10 % 10
    return replace(application, checklist=tens in CHECKLIST_TENS and _largest_payload_bytes(application) <= PIECE_BYTES)


def _largest_payload_bytes(application: Application) -> int:
    callers = (application, application.greed, application.gateway)
    sizes = [max(each.payload.call_bytes, each.payload.result_bytes) for each in callers if each]
    if application.transfer:
        sizes.append(application.transfer.call_bytes)
    return max(sizes)


def _gateway(seed: int) -> Application:
    """Draw a gateway, perhaps with a second service, an authorizer, and batch clients as rivals."""
    draw = Draw(f"{seed} gateway")
    calls_per_s = draw.scale(2, 10)
    work = _limited_backend(draw, calls_per_s / draw.uniform(0.2, 0.8))
    backends = {"work": work}
    if draw.one_in(2):
        backends["lookup"] = _parallel_backend(draw, draw.scale(0.005, 0.5))
    if draw.one_in(3):
        backends["authorizer"] = _parallel_backend(draw, draw.scale(0.02, 0.5))
    gateway = Gateway("user" if "authorizer" in backends else "backend", round(calls_per_s * STEADY_S), STEADY_S)
    if draw.one_in(5):
        gateway = replace(gateway, payload=Payload(call_bytes=round(draw.scale(20, 80) * MB / gateway.calls)))
    application = replace(
        _deployment(draw, seed, "gateway", backends),
        gateway=gateway,
        procedures=draw.pick(1, 1, 20),
        cache=draw.one_in(3),
        visit=_brief_visit(draw, work),
    )
    if draw.one_in(2):
        return application
    sessions = draw.randint(2, 15)
    calls = math.ceil(min(work.calls_per_s * STEADY_S, 200) / sessions)
    rivals = Greed(draw.pick("backend", "user"), sessions, topics=0, calls=calls, window=draw.pick(1, 1, 4), from_s=1)
    user_calls_max = draw.pick(0, 0, USER_CALLS_MAX) if gateway.role == "backend" else 0
    return replace(application, greed=rivals, user_calls_max=user_calls_max)


def _devices(seed: int) -> Application:
    """Draw a transfer to devices, beside users. Its sender may also serve their calls or logins."""
    draw = Draw(f"{seed} devices")
    sender = draw.pick("work", "authenticator", "updater")
    devices = draw.pick(1, 1, 2)
    backends = {
        "work": _parallel_backend(draw, draw.scale(0.005, 0.5)),
        "authenticator": _parallel_backend(draw, draw.scale(0.005, 0.5)),
        "device": Backend(devices, "blocking", 1, draw.scale(0.002, 0.05), invoke="single"),
    }
    total_bytes = draw.scale(20, 90) * MB / devices
    calls = round(draw.scale(40, 250))
    transfer = Transfer(
        sender=sender,
        calls=calls,
        call_bytes=round(total_bytes / calls),
        window=draw.pick(calls, calls, round(draw.scale(1, calls))),
        timeout_s=draw.pick(0, 0, round(draw.scale(1, 20))),
        link_bytes_per_s=round(total_bytes / draw.scale(10, 200)),
    )
    return replace(
        _deployment(draw, seed, "devices", backends),
        transfer=transfer,
        budget_bytes=draw.pick(0, 0, 0, BUDGET_BYTES),
        visit=_brief_visit(draw, backends["work"]),
        load=Load(users=20, from_s=2, over_s=STEADY_S),
    )


def _batch(seed: int) -> Application:
    """Draw a batch that waits in the router's queue. It has large calls, or rightful errors beside a long call."""
    draw = Draw(f"{seed} batch")
    work = _limited_backend(draw, draw.scale(0.5, 10))
    calls = math.ceil(work.calls_per_s * draw.scale(2, 25))
    batch = Greed("backend", 1, topics=0, calls=calls, window=calls, from_s=round(1 + 2 * work.duration_s, 1))
    application = replace(
        _deployment(draw, seed, "batch", {"work": work}),
        queue=draw.pick(100, 1000, 1000),
        visit=_brief_visit(draw, work),
        load=Load(users=draw.pick(0, 12), from_s=batch.from_s, over_s=STEADY_S),
    )
    if draw.one_in(6):
        calls = max(calls, 60)
        payload = Payload(call_bytes=round(draw.scale(110, 280) * MB / calls))
        batch = replace(batch, calls=calls, window=calls, payload=payload, cancels_after_s=draw.pick(0, 5))
        return replace(application, greed=batch, budget_bytes=draw.pick(0, 0, 0, BUDGET_BYTES))
    refusals = Refusals(draw.pick(EXISTS, CRASH), share=draw.pick(0, 0.1, 0.5), first=round(draw.scale(8, 100)))
    batch = replace(batch, calls=calls + refusals.first, window=calls + refusals.first)
    return replace(application, greed=batch, refusals=refusals, long_call_s=draw.pick(0, 15, 40))


def _jobs(seed: int) -> Application:
    """Draw a job queue with a batch or a steady flow. Some jobs may have trouble, whichever worker runs them."""
    draw = Draw(f"{seed} jobs")
    worker = _limited_backend(draw, draw.scale(1.5, 10))
    is_batch = draw.one_in(2)
    count = max(15, round(worker.calls_per_s * STEADY_S * draw.uniform(0.2, 0.7)))
    worker = replace(worker, style="parallel", slots=UNLIMITED)
    application = _deployment(draw, seed, "jobs", {"worker": worker})
    trouble = draw.pick("none", "none", "hangs", "hangs_once", "hangs_once", "fails", "fails_once", "overruns")
    few = draw.pick(1, 1, 2, 5)
    troubled = {"none": 0, "fails_once": count, "fails": draw.pick(few, count // 3)}.get(trouble, few)
    jobs = Jobs(
        count=count,
        from_s=application.incident.at_s - draw.pick(0, 1) if is_batch else 1,
        over_s=0 if is_batch else STEADY_S,
        timeout_s=round(1 + worker.duration_s * draw.scale(2, 10), 1),
        retry_s=draw.pick(0.2, 1, 5, 10),
        attempts=draw.pick(3, 10, 10),
        library=draw.pick("package", "package", "cancelable", "plain"),
        trouble=trouble,
        troubled=troubled,
        early=draw.randint(0, 12) if is_batch else 0,
    )
    application = replace(application, jobs=jobs)
    if draw.one_in(6):
        return _with_provider_down(draw, application)
    if trouble in ("none", "overruns") and draw.one_in(2):
        return _with_slow_pool(draw, application)
    return application


def _with_slow_pool(draw: Draw, application: Application) -> Application:
    """Let many or all jobs outlast their timeout in a thread pool, where a needless run delays other jobs."""
    threads = draw.pick(1, 1, 2, 4)
    worker = replace(
        application.backends["worker"], style="pooled", slots=threads, concurrency=threads, duration_s=draw.scale(1, 3)
    )
    jobs = replace(
        application.jobs,
        count=max(15, round(worker.calls_per_s * STEADY_S * draw.uniform(0.4, 1))),
        timeout_s=round(worker.duration_s / draw.scale(0.9, 3), 1),
        library=draw.pick("package", "plain"),
        trouble="none",
        troubled=0,
    )
    return replace(application, backends={"worker": worker}, jobs=jobs)


def _with_provider_down(draw: Draw, application: Application) -> Application:
    """Let all handlers fail for a few seconds, during which single short jobs and then a batch arrive."""
    down_s = draw.scale(3, 10)
    worker = replace(
        _parallel_backend(draw, draw.scale(0.1, 0.6)), copies=draw.randint(2, 4), concurrency=draw.pick(1, 1, 2)
    )
    jobs = replace(
        application.jobs,
        count=draw.randint(50, 120),
        early=draw.randint(4, 12),
        from_s=round(down_s - 1, 3),
        over_s=draw.scale(0.05, 1),
        retry_s=draw.pick(1, 5, 5),
        trouble="none",
        troubled=0,
    )
    incident = replace(application.incident, kind="crash", all_copies=True, at_s=0, for_s=down_s)
    return replace(application, backends={"worker": worker}, jobs=jobs, incident=incident)


def _feed(seed: int) -> Application:
    """Draw a live feed with one slow viewer, beside users who call another service."""
    draw = Draw(f"{seed} feed")
    work = _parallel_backend(draw, draw.scale(0.005, 0.5))
    frames_per_s = draw.pick(5, 10, 20)
    feed = Feed(
        viewers=draw.randint(1, 2),
        frames_per_s=frames_per_s,
        frame_bytes=round(draw.scale(1, 2) * MB / frames_per_s),
        queue_frames=round(draw.scale(2, 50)),
        link_bytes_per_s=round(draw.scale(0.1, 0.5) * MB),
    )
    return replace(
        _deployment(draw, seed, "feed", {"work": work}),
        backends={"work": work, "camera": Backend(1, "parallel", UNLIMITED, duration_s=1 / frames_per_s)},
        feed=feed,
        visit=_brief_visit(draw, work),
        load=Load(users=20, from_s=2, over_s=STEADY_S),
    )


def _mixed(seed: int) -> Application:
    """Draw copies with and without `concurrency` on three nodes, and users who send small batches."""
    draw = Draw(f"{seed} mixed")
    copies = draw.randint(2, 4)
    work = replace(
        _parallel_backend(draw, draw.scale(0.05, 0.5)),
        copies=copies,
        invoke=draw.pick("roundrobin", "roundrobin", "random", "first"),
        concurrency=draw.pick(1, 2, 4),
        unlimited_copies=draw.randint(1, copies - 1),
    )
    visit = replace(_brief_visit(draw, work), calls=draw.randint(3, 8), together=True)
    users = 60
    calls_per_s = work.calls_per_s * draw.uniform(0.4, 1)
    return replace(
        _deployment(draw, seed, "mixed", {"work": work}),
        nodes=3,
        visit=visit,
        load=Load(users=users, from_s=1, over_s=round(min(users * visit.calls / calls_per_s, 2 * STEADY_S), 1)),
    )


def _deployment(draw: Draw, seed: int, kind: str, backends: dict[str, Backend]) -> Application:
    """Draw the nodes, and an incident that leaves no lasting lag."""
    incident = replace(draw_incident(draw), service=draw.pick(*backends), at_s=draw.scale(3, 12), lag_s=0)
    if incident.all_copies:
        incident = replace(incident, for_s=min(incident.for_s, STEADY_S))
    if draw.one_in(3):
        incident = replace(incident, kind="none")
    nodes = 3 if draw.one_in(6) or incident.kind == "stop" else 1
    return Application(seed, kind, backends, nodes=nodes, queue=draw.pick(0, 100, 1000, 1000), incident=incident)


def _limited_backend(draw: Draw, calls_per_s: float) -> Backend:
    """Draw a backend with few handlers, which serve this rate together."""
    style, slots = draw.pick(("blocking", 1), ("pooled", 1), ("pooled", 2), ("pooled", 4))
    backend = replace(draw_backend(draw, 1), style=style, slots=slots, concurrency=0 if draw.one_in(5) else slots)
    return replace(backend, duration_s=round(min(backend.handlers / calls_per_s, 5), 3))


def _parallel_backend(draw: Draw, duration_s: float) -> Backend:
    return Backend(draw.randint(1, 2), "parallel", UNLIMITED, duration_s, spread=draw.pick(0.05, 0.3))


def _brief_visit(draw: Draw, work: Backend) -> Visit:
    timeout_s = round(draw.scale(2, 10) + 3 * work.duration_s)
    return Visit(timeout_s=draw.pick(0, timeout_s, timeout_s), cancels=draw.one_in(3))


_KINDS = (_gateway, _jobs, _devices, draw_visits, _gateway, _batch, _jobs, draw_visits, draw_visits, _batch)
_FURTHER_KINDS = (_feed, _mixed)
