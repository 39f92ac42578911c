"""Flow control of HTTP connections: pipelined requests, and responses that the client does not read."""

from __future__ import annotations

from typing import Any

import pytest

from tests.support.transports import Bench
from tests.support.website import Connection, Website
from wampha.limits import KIB, MIB

GET = b"GET /value HTTP/1.1\r\nHost: a\r\n\r\n"


class SlowConnection(Connection):
    """A connection whose write buffer is full above 64 KiB, as Twisted's is."""

    def write(self, data: bytes) -> None:
        super().write(data)
        if sum(map(len, self.writes)) > 64 * KIB:
            self.full()

    def read(self) -> bytes:
        data = self.taken()
        if self.producer is not None:
            self.drained()
        return data


def serve(size: int) -> tuple[Website, SlowConnection]:
    site = Website({"path": "/value", "type": "json", "value": "x" * size})
    return site, SlowConnection(site)


def started(site: Website) -> int:
    return site.bench.counters.values["web_requests"]


def test_a_connection_starts_one_request_per_iteration() -> None:
    site, client = serve(1)
    client.send(GET * 2)
    client.send(GET)  # one read can hold many TLS records
    for count in (1, 2, 3):
        assert started(site) == count
        assert client.reading == (count == 3)
        site.bench.turn()
    assert client.taken().count(b"200 OK") == 3


def test_no_request_starts_while_the_write_buffer_is_full() -> None:
    site, client = serve(70_000)
    client.send(GET)
    client.send(GET)
    site.bench.pass_time(site.bench.limits.opening_timeout_s + 5)
    assert (started(site), client.reading, client.aborted) == (1, False, False)
    client.read()
    site.bench.turn()
    assert started(site) == 2


@pytest.mark.limit("_PIPELINED_BYTES_MAX")  # reading pauses
def test_input_behind_a_stalled_response_is_limited(tmp_path: Any) -> None:
    (tmp_path / "value").write_bytes(bytes(500 * KIB))
    client = SlowConnection(Website({"path": "/", "type": "static", "directory": str(tmp_path)}))
    client.send(GET)
    client.send(bytes(16 * KIB))
    assert client.reading
    client.send(b"x")
    assert not client.reading
    client.lose()


def test_a_large_body_is_written_as_the_client_reads_and_before_the_close() -> None:
    _, client = serve(1000 * KIB)
    client.send(GET.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n"))
    parts = []
    while not client.disconnecting:
        parts.append(client.read())
    parts.append(client.taken())
    assert max(map(len, parts)) <= 128 * KIB
    assert b"".join(parts).endswith(b'\r\n\r\n"' + b"x" * 1000 * KIB + b'"\n')


def test_pipelined_requests_end_with_their_connection() -> None:
    site, client = serve(1)
    client.send(GET * 2)
    client.lose()
    site.bench.turn()
    assert started(site) == 1


def test_unsent_bodies_have_a_total_limit_in_which_a_shared_body_counts_once() -> None:
    paths = [{"path": f"/{name}", "type": "json", "value": name * 400 * KIB} for name in "abc"]
    site = Website(*paths, bench=Bench(clients_queue_bytes_max=MIB, client_queue_bytes_max=MIB))
    clients = [SlowConnection(site) for _ in range(5)]
    for client, name in zip(clients, "abbbc", strict=True):
        assert not any(each.aborted for each in clients)
        client.send(GET.replace(b"value", name.encode()))
    assert [client.aborted for client in clients] == [True, False, False, False, False]
    while clients[-1].read():
        pass
    SlowConnection(site).send(GET.replace(b"value", b"a"))
    assert site.bench.counters.values["clients_cut_crowded"] == 1
