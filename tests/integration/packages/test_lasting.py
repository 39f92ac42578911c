"""A package's jobs and commands outlast its session. The test plays the router, and so orders all messages."""

from __future__ import annotations

import itertools
import json
import os
import queue
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from websockets.frames import Frame, Opcode
from websockets.sync.server import ServerConnection, serve

from tests.support.nodes import START_S, eventually
from tests.support.releases import ROOT

HERE: Final = Path(__file__).parent
HELLO, WELCOME, ABORT, GOODBYE, ERROR, CALL, RESULT = 1, 2, 3, 6, 8, 48, 50
REGISTER, REGISTERED, INVOCATION, INTERRUPT, YIELD = 64, 65, 68, 69, 70
PUBLISH, PUBLISHED, SUBSCRIBE, SUBSCRIBED, EVENT = 16, 17, 32, 33, 36
WORK, RELEASE, REPLIES, UNLIMITED = 1, 2, 3, 4
CANCELED: Final = ["wamp.error.canceled"]


class Router:
    """The router's side of the worker's current session."""

    def __init__(self) -> None:
        self.connections: queue.Queue[ServerConnection] = queue.Queue()
        self.ended = threading.Event()
        self._ids = itertools.count(1)
        self._answers: list[list[Any]] = []

    def admit(self, *, answers: bool = True, **details: int) -> list[list[str]]:
        """Open the worker's next session, and return the jobs that it claims."""
        self.connection = self.connections.get(timeout=START_S)
        assert self._receive()[0] == HELLO
        self.send(WELCOME, 1, {"authid": "worker", "authrole": "worker", "roles": {}, **details})
        work = self._receive()
        self.register_bytes = self._last_bytes
        release, unlimited = self._receive(), self._receive()
        self.unlimited_claims = unlimited[2]["_job_runs"]
        if answers:
            self.send(REGISTERED, work[1], WORK)
            self.send(REGISTERED, release[1], RELEASE)
            self.send(REGISTERED, unlimited[1], UNLIMITED)
        return work[2]["_job_runs"]

    def reconnect(self, **details: int) -> list[list[str]]:
        self.connection.close()
        return self.admit(**details)

    def send(self, *message: Any) -> None:
        self.connection.send(json.dumps(message))

    def _read(self) -> list[Any]:
        data = self.connection.recv(START_S, decode=False)
        self._last_bytes = len(data)
        return json.loads(data)

    def _receive(self) -> list[Any]:
        """Return the next message that is no CALL or SUBSCRIBE, and answer those."""
        while (message := self._read())[0] in (CALL, SUBSCRIBE):
            answer = (RESULT, message[1], {}, [{}]) if message[0] == CALL else (SUBSCRIBED, message[1], REPLIES)
            self.send(*answer)
        return message

    def publication(self) -> list[Any]:
        while (message := self._receive())[0] != PUBLISH:
            self._answers.append(message)
        return message

    def call(self, name: str, kind: str = "", run: str | None = "first", to: int = WORK) -> int:
        """Send a job's call, or without `run` a plain one."""
        details = {"x_job": [name, run, "ticket"], "receive_progress": True} if run else {}
        job = {"details": {"_tenant": "acme", "_delay_s": 1, "publisher": 7}}
        self.send(INVOCATION, request := next(self._ids), to, details, [job, name, kind])
        return request

    def time_out(self, request: int) -> None:
        self.send(INTERRUPT, request, {"mode": "kill", "reason": "wamp.error.timeout"})

    def await_starts(self, name: str, count: int) -> None:
        eventually(lambda: self.starts().count(name) == count, START_S, f"{count} starts of {name}")

    def answer(self, request: int) -> list[Any]:
        """Return the next YIELD for a call from its options on, or its ERROR from the URI on."""
        while True:
            for each in self._answers:
                assert each[0] != PUBLISH, "an unexpected publication"
                if each[:2] == [YIELD, request] or each[:3] == [ERROR, INVOCATION, request]:
                    self._answers.remove(each)
                    return each[2:] if each[0] == YIELD else each[4:]
            self._answers.append(self._receive())

    def starts(self, *released: str) -> list[str]:
        """Let these handlers end, and return the names of all that have started."""
        self.send(INVOCATION, request := next(self._ids), RELEASE, {}, released)
        return self.answer(request)[1][0]


@pytest.fixture(scope="module", params=["javascript", "asyncio", "twisted"])
def router(request: pytest.FixtureRequest) -> Iterator[Router]:
    router = Router()

    def keep(connection: ServerConnection) -> None:
        router.connections.put(connection)
        router.ended.wait()

    with serve(keep, "127.0.0.1", 0, subprotocols=["wamp.2.json"], close_timeout=1, ping_interval=None) as server:
        command = [sys.executable, HERE / "worker.py", request.param]
        if request.param == "javascript":
            command = ["node", HERE / "worker.mjs"]
        url = f"ws://127.0.0.1:{server.socket.getsockname()[1]}/ws"
        environment = os.environ | {"PYTHONPATH": str(ROOT / "clients/python/src")}
        threading.Thread(target=server.serve_forever, daemon=True).start()
        with subprocess.Popen([*command, url], env=environment) as worker:
            try:
                assert router.admit() == []
                yield router
            finally:
                worker.kill()
                router.ended.set()


def test_a_second_call_joins_the_first_run(router: Router) -> None:
    router.call("long")
    assert "long" in router.starts()
    assert router.reconnect()[0] == ["long", "first", "ticket"]
    joined = router.call("long")
    assert router.starts("long").count("long") == 1
    assert router.answer(joined) == [{}], "a result that JSON cannot carry is a success"
    assert router.answer(router.call("long", run="second")) == [{}]
    assert router.starts().count("long") == 1


def test_a_goodbye_right_after_a_call_costs_the_job_no_attempt(router: Router) -> None:
    call = [INVOCATION, 0, WORK, {"x_job": ["last", "first", "ticket"]}, [{"details": {}}, "last", ""]]
    messages = (call, [GOODBYE, {}, "wamp.close.system_shutdown"])
    frames = (Frame(Opcode.TEXT, json.dumps(each).encode()).serialize(mask=False) for each in messages)
    router.connection.socket.sendall(b"".join(frames))  # so that the worker reads both at once
    router.admit()
    joined = router.call("last")
    assert router.starts("last").count("last") == 1
    assert router.answer(joined) == [{}]


def test_after_a_minute_only_a_job_without_a_call_is_canceled(router: Router) -> None:
    router.call("joined")
    router.call("forgotten")
    router.starts()
    router.reconnect()
    joined = router.call("joined")
    router.starts("a minute")
    again = router.call("forgotten", run="second")
    eventually(lambda: router.starts().count("forgotten") == 2, START_S, "a second start")
    router.starts("joined", "forgotten")
    assert [router.answer(joined), router.answer(again)] == [[{}], [{}]]
    assert router.starts().count("joined") == 1


def test_an_error_answers_only_its_own_attempt(router: Router) -> None:
    router.call("postponed", "later")
    router.starts()
    router.reconnect()
    router.starts("postponed")
    assert router.answer(router.call("postponed", "later")) == ["wampha.job.later", [30]]
    assert router.reconnect()[0] == ["postponed", "first", "ticket"]
    assert router.answer(router.call("postponed", "later")) == ["wampha.job.later", [30]]
    assert router.starts().count("postponed") == 1
    assert router.answer(router.call("postponed", run="second")) == [{}]
    assert router.starts().count("postponed") == 2


def test_handlers_of_an_earlier_session_keep_their_slots(router: Router) -> None:
    router.call("a")
    router.call("b")
    router.starts()
    router.reconnect()
    waiting, expired = router.call("c"), router.call("d")
    router.send(INTERRUPT, expired, {"mode": "kill"})
    assert router.answer(expired) == CANCELED
    assert router.starts("c", "d")[-2:] == ["a", "b"]
    router.starts("a", "b")
    assert router.answer(waiting) == [{}]
    assert router.starts()[-3:] == ["a", "b", "c"]


def test_a_handler_whose_call_is_canceled_ends_before_its_job_starts_again(router: Router) -> None:
    first = router.call("stuck", "slow to stop")
    router.starts()
    router.send(INTERRUPT, first, {"mode": "kill"})
    router.starts()
    second = router.call("stuck", run="second")
    assert router.starts().count("stuck") == 1
    router.starts("stuck")
    assert (router.answer(first), router.answer(second)) == (CANCELED, [{}])
    assert router.starts().count("stuck") == 2


def test_after_a_timeout_the_retry_runs_beside_the_hung_handler_which_takes_no_slot(router: Router) -> None:
    requests = []
    for attempt in range(1, 5):
        requests.append(router.call("hung", "slow to stop", run=str(attempt)))
        router.await_starts("hung", attempt)
        router.time_out(requests[-1])
    router.starts("hung")
    assert [router.answer(each) for each in requests] == [CANCELED] * 4


def test_a_hung_handler_without_a_call_frees_its_slot_after_a_minute(router: Router) -> None:
    router.call("orphan 1", "slow to stop")
    router.call("orphan 2", "slow to stop")
    router.await_starts("orphan 2", 1)
    router.reconnect()
    waiting = router.call("next")
    assert "next" not in router.starts("next")
    router.starts("a minute")
    assert router.answer(waiting) == [{}]
    router.starts("orphan 1", "orphan 2")


def test_a_handler_that_a_call_joins_after_a_minute_takes_a_slot_again(router: Router) -> None:
    names = ("late 1", "late 2")
    for name in names:
        router.call(name, "slow to stop")
    router.await_starts("late 2", 1)
    router.reconnect()
    router.starts("a minute", "between")
    assert router.answer(router.call("between")) == [{}]
    joined = [router.call(name, "slow to stop") for name in names]
    waiting = router.call("third")
    assert "third" not in router.starts("third")
    router.starts(*names)
    for request in (*joined, waiting):
        router.answer(request)


def test_without_concurrency_a_late_result_answers_the_retry(router: Router) -> None:
    first = router.call("slow", "first run", to=UNLIMITED)
    router.await_starts("first run", 1)
    router.time_out(first)
    retry = router.call("slow", "second run", run="second", to=UNLIMITED)
    router.await_starts("second run", 1)
    router.starts("first run")
    assert router.answer(retry) == [{}]
    router.starts("second run")


def test_only_a_replaced_run_is_canceled(router: Router) -> None:
    router.call("replaced", run="r1")
    router.call("rejoined", run="r2")
    router.await_starts("rejoined", 1)
    router.reconnect()
    joined = router.call("rejoined", run="r2")
    for run in ("r1", "r2", "unknown"):
        router.send(INTERRUPT, 2**53, {"mode": "killnowait", "x_job_run": run})
    router.starts("in its slot")
    assert router.answer(router.call("in its slot")) == [{}]
    assert router.starts("rejoined").count("rejoined") == 1
    assert router.answer(joined) == [{}]


@pytest.mark.parametrize("cause", ["a replacement", "a minute"])
def test_a_handler_that_returns_because_it_is_canceled_has_not_done_its_job(router: Router, cause: str) -> None:
    name = f"canceled after {cause}"
    router.call(name, "returns if canceled", run=name)
    router.await_starts(name, 1)
    router.reconnect()
    if cause == "a replacement":
        router.send(INTERRUPT, 2**53, {"mode": "killnowait", "x_job_run": name})
    router.starts(cause)
    again = router.call(name, run="second")
    router.starts(name)
    assert router.answer(again) == [{}]
    assert router.starts().count(name) == 2


@pytest.mark.parametrize("name", ["unaware", "yields once"])
def test_a_handler_that_cannot_notice_its_cancellation_finishes_its_job(router: Router, name: str) -> None:
    router.call(name, name, run=name, to=UNLIMITED)
    router.await_starts(name, 1)
    router.reconnect()
    router.send(INTERRUPT, 2**53, {"mode": "killnowait", "x_job_run": name})
    router.starts(name)
    assert router.answer(router.call(name, name, run="second", to=UNLIMITED)) == [{}]
    assert router.starts().count(name) == 1


def test_a_handler_that_returns_at_its_timeout_has_not_done_its_job(router: Router) -> None:
    request = router.call("overdue", "returns if canceled")
    router.await_starts("overdue", 1)
    router.time_out(request)
    assert router.answer(request) == CANCELED
    again = router.call("overdue", run="second")
    router.await_starts("overdue", 2)
    router.starts("overdue")
    assert router.answer(again) == [{}]


@pytest.mark.parametrize("kind", ["generator", "forgotten", "list", "yielded"])
def test_work_that_never_ran_is_an_error(router: Router, kind: str) -> None:
    uri, (text,) = router.answer(router.call(f"unstarted {kind}", kind))
    assert (uri, "that never ran" in text) == ("wamp.error.runtime_error", True)


def test_a_request_has_started_even_without_await(router: Router) -> None:
    assert router.answer(router.call("audited", "unawaited request")) == [{}]
    router.starts()  # the worker now has the answer to its request


@pytest.mark.parametrize("bytes_max", [16384, 1024])
def test_claims_fit_the_limit_and_running_jobs_come_first(router: Router, bytes_max: int) -> None:
    names = [f"{bytes_max} 郵便 {number:090}" for number in range(200)]
    router.call(names[0])
    router.starts(*names[1:])
    for name in names[1:]:
        router.answer(router.call(name))
    assert [name for name, _, _ in router.reconnect(x_register_bytes_max=bytes_max)[:2]] == [names[0], names[-1]]
    router.starts(names[0])
    assert bytes_max - 200 < router.register_bytes <= bytes_max


def test_progress_goes_to_the_newest_call(router: Router) -> None:
    assert router.answer(router.call("video", "progress")) == [{"progress": True}]
    router.reconnect()
    joined = router.call("video", "progress")
    assert router.starts("video").count("video") == 1
    assert [router.answer(joined), router.answer(joined)] == [[{"progress": True}], [{}]]


@pytest.mark.parametrize(
    ("kind", "answer"),
    [
        ("crash", ["wamp.error.runtime_error", ["The procedure failed with TypeError."]]),
        ("large", ["app.error", ["The values of this error are too large."]]),
        ("meta", ["app.meta", [{"_tenant": "acme"}, True]]),
    ],
)
def test_the_error_of_a_job(router: Router, kind: str, answer: list[Any]) -> None:
    router.starts(kind)
    assert router.answer(router.call(kind, kind)) == answer


def test_a_call_without_a_name_is_an_ordinary_one(router: Router) -> None:
    router.call("old", run=None)
    second = router.call("old", run=None)
    eventually(lambda: router.starts().count("old") == 2, START_S, "two starts")
    router.starts("old")
    assert router.answer(second) == [{}, ["old"]]


def test_a_list_that_is_too_long_for_the_node_ends_only_one_session(router: Router) -> None:
    router.starts("listed")
    router.answer(router.call("listed"))
    router.connection.close()
    assert router.admit(answers=False)
    router.connection.close()
    assert router.admit(answers=False), "a crash says nothing about the list"
    router.send(ABORT, {}, "wamp.error.protocol_violation")
    assert router.admit()[0][0] == "listed"
    assert router.register_bytes <= 512
    assert router.starts()
    assert router.reconnect()


def test_a_command_is_sent_once_and_takes_its_reply_in_the_next_session(router: Router) -> None:
    router.call("3000", "request")
    command = router.publication()[2]["_mqtt"]
    assert (command["response_topic"], command["message_expiry"] in range(2900, 3000)) == ("pump/reply", True)
    router.reconnect()
    joined = router.call("3000", "request")
    router.starts()  # the client has subscribed again
    router.send(EVENT, REPLIES, 1, {"_mqtt": {"correlation_data": command["correlation_data"]}}, ["open"])
    assert router.answer(joined) == [{}]


def test_only_an_expired_command_times_out(router: Router) -> None:
    unconfirmed, confirmed = (router.call("2.9", "request", run=None) for _ in range(2))
    _, (_, request, options, *_) = router.publication(), router.publication()
    time.sleep(1.2)
    expires_at = time.monotonic() + options["_mqtt"]["message_expiry"]
    router.send(PUBLISHED, request, 1)
    assert router.answer(confirmed)[0] == "wamp.error.timeout"
    assert time.monotonic() > expires_at - 0.01  # timers round
    assert router.answer(unconfirmed)[::2] == [*CANCELED, {"outcome": "unknown"}]


def test_a_worker_limits_its_claims_and_its_hung_handlers(router: Router) -> None:
    for number in range(2001):
        router.call(f"running {number}", "running", to=UNLIMITED)
    router.await_starts("running", 2001)
    router.reconnect()
    assert len(router.unlimited_claims) == 2000
    router.starts("a minute")
    requests = [router.call(f"hanging {number}", "hanging", to=UNLIMITED) for number in range(7999)]
    router.await_starts("hanging", 7999)
    for request in requests:
        router.time_out(request)
    uri, (text,) = router.answer(router.call("refused", "running", to=UNLIMITED))
    assert (uri, "10000 of its handlers hang" in text) == ("wampha.job.later", True)
    router.starts("running")
    eventually(lambda: router.answer(router.call("refused", "running", to=UNLIMITED)) == [{}], START_S, "a start")
