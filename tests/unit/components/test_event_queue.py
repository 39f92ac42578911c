"""A forwarder's queue repeats failed requests, limits its memory, and reports each drop with its cause."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

import pytest
from twisted.internet import defer
from twisted.internet.task import Clock

from wampha.components import QUEUE_BYTES
from wampha.components.event_queue import EventQueue, QueuedEvent
from wampha.components.reports import Dropped, Progress, Report, line_of, report_in
from wampha.system.clock import ReactorClock

URL = "http://127.0.0.1/hook"
OTHER = "http://127.0.0.1/other"
LARGE = bytes(100_000)


class Web:
    """The web servers and the node around a queue. Each request takes 10 ms, or times out after a minute."""

    def __init__(self) -> None:
        self.clock = Clock()
        self.queue = EventQueue(self, ReactorClock(self.clock))
        self.status: Callable[[str, int], int | None] = lambda url, number: 200  # None: no response
        self.requests: list[int] = []
        self.accepted: list[int] = []
        self.dropped = Counter[str]()  # by cause
        self.progress = Progress()

    def send(self, url: str, event: QueuedEvent) -> defer.Deferred[int]:
        self.requests.append(event.publication)
        response: defer.Deferred[int] = defer.Deferred()
        status = self.status(url, event.publication)
        if status is None:
            self.clock.callLater(60, response.errback, TimeoutError("no complete response within 60 s"))
        else:
            self.clock.callLater(0.01, response.callback, status)
        if status == 200:
            self.accepted.append(event.publication)
        return response

    def is_accepted(self, status: int) -> bool:
        return status == 200

    def report(self, report: Report) -> None:
        received = report_in(line_of(report).rstrip())
        if isinstance(received, Dropped):
            self.dropped[received.cause] += received.count
        else:
            assert received is not None
            self.progress = received

    def publish(self, *numbers: int, url: str = URL, body: bytes = b"{}") -> None:
        for number in numbers:
            self.queue.add(url, QueuedEvent(body, number, {}))

    def wait(self, seconds: float) -> None:
        end = self.clock.seconds() + seconds
        while (calls := self.clock.getDelayedCalls()) and calls[0].getTime() <= end:
            self.clock.advance(calls[0].getTime() - self.clock.seconds())
        self.clock.advance(end - self.clock.seconds())


@pytest.fixture
def web() -> Web:
    return Web()


def test_a_burst_is_sent_in_order_with_ten_requests_at_once(web: Web) -> None:
    web.publish(*range(3000))
    assert web.requests == list(range(10))
    web.wait(10)
    assert (web.accepted, web.dropped, web.progress.queued) == (list(range(3000)), {}, 0)


@pytest.mark.limit("_QUEUED_BYTES_MAX")  # the oldest events are dropped and reported
def test_a_server_stalls_for_an_hour(web: Web) -> None:
    web.status = lambda url, number: None
    for second in range(0, 3600, 4):
        web.publish(second, body=LARGE)
        assert web.queue.bytes <= QUEUE_BYTES
        web.wait(4)
    assert web.progress.failure == f"{URL}: no complete response within 60 s"
    ((cause, dropped),) = web.dropped.items()
    assert cause.endswith("64 MiB was full, because requests fail: no complete response within 60 s")
    web.status = lambda url, number: 200
    web.wait(100)
    assert len(set(web.accepted)) == len(web.accepted) == 900 - dropped > 650
    assert set(range(1800, 3600, 4)) <= set(web.accepted), "the newer events survive"
    assert (web.progress, web.queue.bytes, web.clock.getDelayedCalls()) == (Progress(), 0, [])


@pytest.mark.parametrize(
    ("status", "cause"),
    [(None, "the server does not respond"), (200, "events arrive faster than the server takes them")],
)
def test_a_full_queue_names_its_cause_before_any_request_has_failed(web: Web, status: int | None, cause: str) -> None:
    web.status = lambda url, number: status
    web.publish(-1)
    web.wait(10)
    web.publish(*range(700), body=LARGE)
    web.wait(1)
    assert list(web.dropped) == [f"its queue of 64 MiB was full, because {cause}"]


def test_a_stalled_server_neither_delays_nor_displaces_the_events_of_another(web: Web) -> None:
    web.status = lambda url, number: None if url == URL else 200
    web.publish(*range(-700, 0), body=LARGE)
    web.publish(*range(50), url=OTHER, body=LARGE)
    web.wait(1)
    assert web.accepted == list(range(50))


@pytest.mark.parametrize("status", [408, 429, 502, 503, 504])
def test_an_unavailable_server_gets_few_requests_and_later_every_event(web: Web, status: int) -> None:
    web.status = lambda url, number: status
    web.publish(*range(20))
    web.wait(600)
    assert len(web.requests) < 300
    web.status = lambda url, number: 200
    web.wait(31)
    assert (sorted(web.accepted), web.dropped, web.progress.failure) == (list(range(20)), {}, "")


@pytest.mark.parametrize(("status", "requests"), [(302, 1), (400, 1), (500, 10)])
def test_an_event_that_its_server_cannot_handle_is_dropped_and_delays_no_other(
    web: Web, status: int, requests: int
) -> None:
    web.status = lambda url, number: status if number == 0 else 200
    web.publish(0)
    web.wait(20)
    web.publish(1)
    assert web.accepted == [1]
    web.wait(600)
    ((cause, count),) = web.dropped.items()
    assert (web.requests.count(0), count, f"status {status}" in cause) == (requests, 1, True)
    assert web.progress == Progress()


def test_an_accepted_repeat_ends_the_failure_while_a_backlog_remains(web: Web) -> None:
    web.status = lambda url, number: 503
    web.publish(-1)
    web.wait(20)
    assert web.progress.failure
    web.status = lambda url, number: 200 if number < 0 else None
    web.publish(1)
    web.wait(31)
    assert (web.accepted, web.progress) == ([-1], Progress(queued=1))


def test_events_that_always_time_out_leave_requests_for_the_new_ones(web: Web) -> None:
    web.status = lambda url, number: None if number < 0 else 200
    web.publish(*range(-10, 0))
    web.wait(61)
    for second in range(300):
        web.publish(second)
        assert web.accepted[-1:] == [second]
        web.wait(1)
    assert (web.progress.queued, web.dropped) == (10, {})


def test_a_stopping_forwarder_repeats_each_second_until_its_queue_is_empty(web: Web) -> None:
    web.status = lambda url, number: 503
    web.publish(1)
    web.wait(100)
    ended: list[Progress] = []
    web.queue.finish(lambda: ended.append(web.progress))
    web.wait(5)
    assert not ended
    web.status = lambda url, number: 200
    web.wait(1.5)
    assert (web.accepted, ended) == ([1], [Progress()])


def test_requests_that_fail_at_once_keep_their_events_and_show_no_secret(
    web: Web, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = "http://joe:s3cret@127.0.0.1/hook?token=s3cret"
    monkeypatch.setattr(web, "send", lambda *_: defer.fail(ValueError(f"invalid URL {url}")))
    web.publish(*range(2000), url=url)
    web.wait(20)
    assert web.progress.queued == 2000
    assert "invalid URL" in web.progress.failure
    assert "s3cret" not in web.progress.failure
