"""The traits of an application. `../kinds.py` draws them from a seed."""

from __future__ import annotations

from dataclasses import dataclass

REGISTERING_S = 3  # backends have this long before the site opens
LOAD_S = 50  # steady users arrive for this long
UNLIMITED = 10_000  # more handlers than a run can start
CRASH = "wamp.error.runtime_error"  # a library's answer to an uncaught exception
NO_DATABASE = "app.error.no_database"
EXISTS = "app.error.exists"
FEED_URI = "app.feed"


@dataclass(frozen=True)
class Backend:
    """The copies that provide one service."""

    copies: int
    style: str  # of the handlers: blocking, pooled or parallel
    slots: int  # the handlers that a copy can run at once
    duration_s: float  # a handler's average
    spread: float = 0.05  # the standard deviation of the duration's logarithm
    invoke: str = "roundrobin"
    concurrency: int = 0  # 0 sets no limit
    one_node: bool = False  # all copies try the same node first
    transport: str = "websocket"
    unlimited_copies: int = 0  # this many copies lack the `concurrency`, as in a deployment that adds it

    @property
    def handlers(self) -> int:
        """The calls that all copies can run at once."""
        return self.copies * (self.concurrency or self.slots)

    @property
    def calls_per_s(self) -> float:
        return self.handlers / self.duration_s


@dataclass(frozen=True)
class Incident:
    """The trouble that hits one service. `incidents.py` has the kinds."""

    kind: str = "none"
    service: str = "work"
    all_copies: bool = False  # otherwise it hits the first copy
    at_s: float = 0
    for_s: float = 0
    error: str = CRASH  # of a crashing handler
    lag_s: float = 0  # from `at_s` to the end of the run, all handlers of the service take this much longer


@dataclass(frozen=True)
class Visit:
    """The requests of each user."""

    login_attempts: int = 1
    topics: int = 0
    calls: int = 1
    together: bool = False  # the user sends all calls at once
    think_s: float = 0.1  # the average pause before a call
    timeout_s: int = 0  # of a call; 0 sets none
    cancels: bool = False  # the user sends CANCEL after that time, instead of the option `timeout`


@dataclass(frozen=True)
class Load:
    """The arrival of the users."""

    kind: str = "steady"  # or crowd
    users: int = 0
    from_s: float = 0
    over_s: float = 0


@dataclass(frozen=True)
class Payload:
    """The sizes of a call and of its result, beyond a few bytes."""

    call_bytes: int = 0
    result_bytes: int = 0

    @property
    def total_bytes(self) -> int:
        return self.call_bytes + self.result_bytes


@dataclass(frozen=True)
class Greed:
    """A client that asks for more than the backends can do at once."""

    kind: str  # a `user` is careless; a `backend` has a batch to do, and few users or none beside it
    sessions: int  # all have the same name, if users have names
    topics: int  # each session subscribes to all at once
    calls: int  # of each session
    window: int  # the calls that a session keeps pending
    from_s: float
    payload: Payload = Payload()
    cancels_after_s: float = 0  # the client no longer needs a call after this time; 0 means never


@dataclass(frozen=True)
class Refusals:
    """The calls that a healthy handler of "work" rightly answers with an error, at once."""

    error: str
    share: float  # of all calls
    first: int = 0  # the greedy client's sessions also begin with this many


@dataclass(frozen=True)
class Gateway:
    """One session that speaks for many people. It calls at a steady rate, however late the answers come."""

    role: str
    calls: int  # of "work", and as many of the service "lookup" if that exists
    over_s: float
    payload: Payload = Payload()


@dataclass(frozen=True)
class Transfer:
    """The large calls that a backend sends to each device. The first device has a slow link."""

    sender: str  # the service whose first copy sends them, or `updater` for a client that serves nobody
    calls: int
    call_bytes: int
    window: int  # the calls that stay pending
    timeout_s: int  # 0 sets none
    link_bytes_per_s: int


@dataclass(frozen=True)
class Feed:
    """A live feed of the service "camera". Its source cannot wait, and its file says so."""

    viewers: int  # with a good link; one more has a slow link
    frames_per_s: int
    frame_bytes: int
    queue_frames: int  # the camera keeps this many for each viewer
    link_bytes_per_s: int  # of the slow viewer


@dataclass(frozen=True)
class Jobs:
    """A job queue with its load. The service "worker" runs the jobs."""

    count: int
    early: int  # this many of them come one by one before `from_s`
    from_s: float
    over_s: float
    timeout_s: float
    retry_s: float
    attempts: int
    library: str  # of the workers: `package`, `cancelable` for the package with that option, or `plain`
    trouble: str  # of a handler: none, hangs, hangs_once, fails, fails_once, or overruns its timeout
    troubled: int  # the number of jobs that have it


@dataclass(frozen=True)
class Application:
    """Everything that is the same in all runs of a seed."""

    seed: int
    kind: str
    backends: dict[str, Backend]  # service -> its backend
    nodes: int = 1
    queue: int = 0  # the realm's `call_queue_max`; 0 leaves it to the default
    checklist: bool = False  # the nodes have the limits of the production checklist
    budget_bytes: int = 0  # `limits.calls_bytes_max`; 0 sets none
    user_calls_max: int = 0  # the `session_calls_max` of the users' role; 0 sets none
    procedures: int = 1  # of the service "work"
    stream: bool = False  # one more client follows an endless call
    long_call_s: float = 0  # one more client occupies a handler of "work" for this long, just before the greedy one
    nested: bool = False  # each handler of "work" calls its own backend
    cache: bool = False  # nodes may cache the authorizer's answers
    incident: Incident = Incident()
    visit: Visit = Visit()
    load: Load = Load()
    payload: Payload = Payload()  # of the users' calls
    greed: Greed | None = None
    refusals: Refusals | None = None
    gateway: Gateway | None = None
    transfer: Transfer | None = None
    jobs: Jobs | None = None
    feed: Feed | None = None
