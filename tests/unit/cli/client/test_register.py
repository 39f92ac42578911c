"""`wampha register --exec`: running, queueing and killing shell commands."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from twisted.internet import threads
from twisted.internet.defer import Deferred, execute
from twisted.internet.task import Clock

from wampha.cli.client import register
from wampha.cli.client.register import CALLS_WAITING_MAX, OUTPUT_BYTES_MAX, Job, JobFailed, _Callee
from wampha.cli.client.session import wamp
from wampha.cli.exit_status import CommandFailed, Exit


@pytest.fixture(autouse=True)
def _without_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(threads, "deferToThread", execute)


def run(command: str, given: Any = None) -> str:
    """Run a shell command and return its output."""
    output: list[Any] = []
    Job(Clock(), command, given, 60.0).done.addBoth(output.append)
    if not isinstance(output[0], str):
        output[0].raiseException()
    return str(output[0])


def test_a_command_reads_json_and_its_output_is_the_result() -> None:
    assert run("cat", {"args": [1, "é\x1b", b"\0"]}) == '{"args": [1, "é\\u001b", "\\u0000AA=="]}'
    assert run("printf 'a\\n\\n'") == "a\n"


@pytest.mark.parametrize(
    ("command", "words"),
    [("exit 3", "exited with status 3"), ("kill -9 $$", "was killed by signal 9"), (r"printf '\344'", "not UTF-8")],
)
def test_a_command_that_fails_gives_an_error(command: str, words: str) -> None:
    with pytest.raises(JobFailed, match=words) as failed:
        run(command)
    assert failed.value.uri == "wamp.error.runtime_error"


@pytest.mark.limit("OUTPUT_BYTES_MAX")  # the command is killed, and the caller gets ERROR runtime_error
def test_command_output_is_limited() -> None:
    with pytest.raises(JobFailed, match=f"more than {OUTPUT_BYTES_MAX} bytes"):
        run("yes")


def test_a_command_that_cannot_be_run_gives_an_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "gone"))
    with pytest.raises(JobFailed, match="cannot run the command: No such file or directory"):
        run("true")


def test_a_timeout_before_the_start_still_kills_the_command(monkeypatch: pytest.MonkeyPatch) -> None:
    later: list[Callable[[], str]] = []

    def in_thread(work: Callable[..., str], *arguments: Any) -> Deferred[str]:
        later.append(lambda: work(*arguments))
        return Deferred()

    clock = Clock()
    monkeypatch.setattr(threads, "deferToThread", in_thread)
    Job(clock, "sleep 60", None, 5.0)
    clock.advance(5.0)
    with pytest.raises(JobFailed, match="did not finish within 5 s") as failed:
        later[0]()
    assert failed.value.uri == "wamp.error.timeout"


class FakeJob:
    """A command that runs until the test says that it ended."""

    made: list[FakeJob]

    def __init__(self, *arguments: Any) -> None:
        self.given = arguments[2]
        self.done: Deferred[str] = Deferred()
        self.made.append(self)

    def kill(self, message: str, uri: str = "wamp.error.runtime_error") -> None:
        self.done.errback(JobFailed(message, uri))


@pytest.fixture
def jobs(monkeypatch: pytest.MonkeyPatch) -> Iterator[list[FakeJob]]:
    FakeJob.made = []
    monkeypatch.setattr(register, "Job", FakeJob)
    yield FakeJob.made
    for job in FakeJob.made:  # finishing a job may start and append another one
        if not job.done.called:
            job.done.callback("")


class Caller:
    """A fake session that invokes the callee and records its replies."""

    id = 1

    def __init__(self, callee: _Callee) -> None:
        self.sent: list[Any] = []
        self._callee = callee

    def send(self, message: Any) -> None:
        self.sent.append(message)

    def refuse(self, message: Any) -> None:
        """Fail for a YIELD, as a session does if it cannot serialize the message."""
        if isinstance(message, wamp.Yield):
            raise CommandFailed(Exit.FAILED, "the message cannot be sent")
        self.sent.append(message)

    def invoke(self, number: int) -> None:
        session: Any = self
        self._callee._invoked(session, wamp.Invocation(number, 1, args=[number]))

    def interrupt(self, number: int) -> None:
        session: Any = self
        self._callee._interrupted(session, SimpleNamespace(request=number))


def callee(concurrency: int = 2, command: str | None = "command") -> _Callee:
    return _Callee("com.example.x", command, concurrency, 60.0)


def test_a_procedure_name_from_a_caller_is_escaped(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    echo = callee(command=None)
    session: Any = Caller(echo)
    echo._invoked(session, wamp.Invocation(1, 1, args=[2], procedure="a\x1b[8m\nb"))
    assert capsys.readouterr().out == "a\\u001b[8m\\nb  2\n"


def test_an_echo_answers_at_once() -> None:
    caller = Caller(callee(command=None))
    caller.invoke(7)
    assert [(message.request, message.args) for message in caller.sent] == [(7, [7])]


def test_a_result_that_cannot_be_written_is_an_error(jobs: list[FakeJob]) -> None:
    caller = Caller(callee())
    caller.send = caller.refuse  # type: ignore[method-assign]
    caller.invoke(7)
    jobs[0].done.callback('"\\ud800"')
    assert [(message.request, message.error) for message in caller.sent] == [(7, "wamp.error.runtime_error")]


def test_commands_start_in_call_order_within_the_concurrency_limit(jobs: list[FakeJob]) -> None:
    caller = Caller(callee())
    for number in range(1, 5):
        caller.invoke(number)
    assert [job.given["args"] for job in jobs] == [[1], [2]]
    jobs[1].done.callback("[2]")
    jobs[0].done.callback("text")
    assert [(message.request, message.args) for message in caller.sent] == [(2, [[2]]), (1, ["text"])]
    assert [job.given["args"] for job in jobs] == [[1], [2], [3], [4]]
    jobs[2].done.callback("")
    assert caller.sent[-1].args is None


@pytest.mark.limit("CALLS_WAITING_MAX")
def test_the_queue_of_calls_is_limited(jobs: list[FakeJob]) -> None:
    caller = Caller(callee(1))
    for number in range(1, CALLS_WAITING_MAX + 3):
        caller.invoke(number)
    (refused,) = caller.sent
    assert (refused.request, refused.error) == (CALLS_WAITING_MAX + 2, "wamp.error.unavailable")


def test_queued_and_running_calls_can_be_cancelled(jobs: list[FakeJob]) -> None:
    caller = Caller(callee(1))
    for number in (1, 2, 3):
        caller.invoke(number)
    caller.interrupt(2)
    caller.interrupt(1)
    caller.interrupt(9)
    assert [(message.request, message.error) for message in caller.sent] == [
        (2, "wamp.error.canceled"),
        (1, "wamp.error.canceled"),
    ]
    assert [job.given["args"] for job in jobs] == [[1], [3]]


def test_the_queued_calls_of_a_lost_session_never_run(jobs: list[FakeJob]) -> None:
    one, ended = callee(concurrency=1), Deferred[str]()
    session: Any = Caller(one)
    session.request, session.until_ended = lambda *_: execute(dict), lambda: ended
    Deferred.fromCoroutine(one.set_up(session, {}))
    session.invoke(1)
    session.invoke(2)
    ended.callback("the connection was lost")
    jobs[0].done.callback("")
    assert [job.given["args"] for job in jobs] == [[1]]
