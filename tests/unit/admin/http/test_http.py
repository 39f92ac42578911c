"""The HTTP server behind the monitoring port: its responses and limits."""

from __future__ import annotations

import pytest

from tests.unit.admin.http_port import Served, Transport, parsed
from wampha.admin import monitor
from wampha.admin.http.server import BODY_BYTES_MAX, CONNECTIONS_MAX, IDLE_S, HttpResponse, json, text

GET = "GET {} HTTP/1.1\nHost: node\n\n"


def test_a_handler_learns_that_its_client_has_disconnected() -> None:
    served = Served()
    served.server.routes = {"/later": {"GET": lambda asked, respond: served.asked.append(asked)}}
    transport = served.connect()
    transport.protocol.dataReceived(b"GET /later HTTP/1.1\r\nHost: node\r\n\r\n")
    lifetime = served.asked[0].lifetime
    assert lifetime is not None and not lifetime.ended
    transport.loseConnection()
    assert lifetime.ended


def test_a_response_has_the_security_headers() -> None:
    served = Served()
    status, headers, body = served.ask(GET.format("/hello?verbose&a=1&a=2"))
    assert (status, body) == (200, b"hello\n")
    (request,) = served.asked
    assert (request.query, str(request.peer), request.body) == ({"verbose": "", "a": "1"}, "tcp4:192.0.2.1:50000", b"")
    assert headers["Content-Length"] == "6" and headers["Content-Type"].startswith("text/plain")
    policy = headers["Content-Security-Policy"]
    assert "default-src 'none'" in policy and "unsafe" not in policy and "*" not in policy
    assert headers["X-Content-Type-Options"] == "nosniff" and headers["Cache-Control"] == "no-store"
    assert "Twisted" not in headers["Server"]
    assert served.counters["monitoring_requests"] == 1


def test_head_has_no_body() -> None:
    status, headers, body = Served().ask("HEAD /hello HTTP/1.1\nHost: node\n\n")
    assert (status, headers["Content-Length"], body) == (200, "6", b"")


def test_options_works_for_haproxy_health_checks() -> None:
    status, _, body = Served().ask("OPTIONS /hello HTTP/1.0\n\n")
    assert (status, body) == (200, b"hello\n")


@pytest.mark.parametrize(
    ("request_line", "status"),
    [
        ("GET /elsewhere", 404),
        ("GET /../etc/passwd", 404),
        ("GET /page/../index.html", 404),
        ("GET /%2e%2e/x", 404),
        ("GET /\xff", 400),
        ("POST /hello", 405),
        ("DELETE /hello", 405),
        ("GET /do", 405),
        ("POST /do", 202),
    ],
)
def test_other_paths_and_methods_are_refused(request_line: str, status: int) -> None:
    found, headers, _ = Served().ask(f"{request_line} HTTP/1.1\nHost: node\nContent-Length: 0\n\n")
    assert found == status
    assert (headers.get("Allow") is not None) == (status == 405)


def test_a_header_with_invalid_utf8_is_accepted() -> None:
    served = Served()
    transport = served.connect()
    transport.protocol.dataReceived(b"GET /hello HTTP/1.1\r\nHost: node\r\nAccept: text/\xe9\r\n\r\n")
    assert parsed(transport.value())[0] == 200


def test_a_connection_is_reusable_and_a_handler_can_respond_later() -> None:
    served = Served()
    transport = served.connect()
    transport.protocol.dataReceived(GET.format("/later").replace("\n", "\r\n").encode())
    assert transport.value() == b""
    served.later[0](text("now"))
    served.later[0](text("twice"))
    assert transport.value().endswith(b"now\n")
    assert served.ask(GET.format("/hello"), transport)[2] == b"hello\n"


def test_a_response_after_a_disconnect_is_dropped() -> None:
    served = Served()
    transport = served.connect()
    transport.protocol.dataReceived(GET.format("/later").replace("\n", "\r\n").encode())
    transport.loseConnection()
    served.later[0](text("now"))
    assert transport.value() == b""


@pytest.mark.logs_errors
def test_an_exception_in_a_handler_gives_500() -> None:
    served = Served()
    status, _, body = served.ask(GET.format("/wrong"))
    assert status == 500 and b"mistake" not in body
    assert served.ask(GET.format("/hello"))[0] == 200


@pytest.mark.limit("CONNECTIONS_MAX")  # the oldest monitoring connection closes
def test_a_connection_beyond_the_limit_replaces_the_oldest() -> None:
    served = Served()
    transports = [served.connect() for _ in range(CONNECTIONS_MAX)]
    assert not any(transport.aborted for transport in transports)
    newest = served.connect()
    assert [transport.aborted for transport in transports] == [True] + [False] * (CONNECTIONS_MAX - 1)
    assert served.counters["monitoring_connections_displaced"] == 1
    assert served.ask(GET.format("/hello"), newest)[0] == 200
    transports[5].loseConnection()
    served.connect()
    assert served.counters["monitoring_connections_displaced"] == 1


def test_a_burst_of_connections_replaces_as_many_old_ones(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Transport, "loseConnection", lambda transport: None)  # a real connection closes later
    served = Served()
    transports = [served.connect() for _ in range(CONNECTIONS_MAX + 5)]
    assert [transport.aborted for transport in transports] == [True] * 5 + [False] * CONNECTIONS_MAX


@pytest.mark.limit("BODY_BYTES_MAX")  # HTTP 413
@pytest.mark.parametrize(
    "body",
    [
        f"Content-Length: {BODY_BYTES_MAX + 1}\n\n",
        f"Content-Length: {1 << 40}\n\n",
        f"Transfer-Encoding: chunked\n\n{BODY_BYTES_MAX + 1:x}\n" + "x" * (BODY_BYTES_MAX + 1),
    ],
)
def test_an_oversized_body_closes_the_connection(body: str) -> None:
    served = Served()
    transport = served.connect()
    request = f"POST /do HTTP/1.1\nHost: node\n{body}".replace("\n", "\r\n").encode()
    transport.protocol.dataReceived(request)
    assert transport.value().startswith(b"HTTP/1.1 413 ")
    assert not transport.connected
    assert served.counters["monitoring_requests_refused"] == 1


def test_a_length_of_thousands_of_digits_is_refused() -> None:
    served = Served()
    transport = served.connect()
    transport.protocol.dataReceived(b"POST /do HTTP/1.1\r\nContent-Length: %b\r\nHost: a\r\n\r\n" % (b"9" * 5000))
    assert transport.value().startswith(b"HTTP/1.1 400 ") and transport.disconnecting


def test_oversized_headers_close_the_connection() -> None:
    transport = Served().connect()
    for _ in range(20):
        if transport.connected:
            transport.protocol.dataReceived(b"GET /hello HTTP/1.1\r\n" if not transport.value() else b"")
            transport.protocol.dataReceived(b"X-Filler: " + b"x" * 4000 + b"\r\n")
    assert not transport.connected


def test_an_idle_connection_times_out() -> None:
    served = Served()
    transport = served.connect()
    transport.protocol.dataReceived(b"GET /hel")
    served.clock.advance(IDLE_S + 1)
    assert transport.aborted
    assert not served.clock.getDelayedCalls()


def test_the_dashboard_is_served_and_loads_nothing_external() -> None:
    served = Served()
    for path in monitor.routes():
        status, headers, body = served.ask(GET.format(path))
        assert status == 200 and body, path
        assert headers["Content-Type"].partition(";")[0] in (
            "text/html",
            "text/css",
            "text/javascript",
            "image/svg+xml",
            "text/plain",
        )
    _, _, index = served.ask(GET.format("/"))
    assert b"://" not in index and b"<style" not in index and b"style=" not in index and b" onclick" not in index
    for name in (path[1:] for path in monitor.routes() if path.endswith((".js", ".css")) and "uPlot" not in path):
        _, _, body = served.ask(GET.format(f"/{name}"))
        assert b"://" not in body and b"innerHTML" not in body and b"eval(" not in body, name


def test_text_and_json_build_responses() -> None:
    assert text("a") == HttpResponse(b"a\n", "text/plain; charset=utf-8", 200)
    assert json({"a": 1}).body == b'{"a":1}\n'


def test_an_absolute_url_is_accepted() -> None:
    assert Served().ask("GET http://example.com:9180/hello HTTP/1.1\nHost: example.com\n\n")[0] == 200


@pytest.mark.parametrize(
    ("hosts", "status"),
    [
        ("127.0.0.1:9180 [::1]:9180 [::ffff:10.0.0.1] localhost. node-0:9180 a.infra.svc a.svc.cluster.local", 200),
        ("status.example.com STATUS.example.com.:443 a.nodes.example.com", 200),
        ("other.example other.example.:9180 com. 127.0.0.1.other.example localhost.other.example", 403),
        ("a.svc.other.example status.example.com.other.example xstatus.example.com", 403),
    ],
)
def test_only_known_hosts_get_more_than_health_and_metrics(hosts: str, status: int) -> None:
    served = Served(("Status.example.com", "*.nodes.example.com"))
    for host in hosts.split():
        assert served.ask(f"GET /hello HTTP/1.1\nHost: {host}\n\n")[0] == status, host
        assert served.ask(f"GET /metrics HTTP/1.1\nHost: {host}\n\n")[0] == 200
        assert served.ask(f"GET /hello HTTP/1.1\nHost: {host}\nSec-Wampha-Client: 1\n\n")[0] == 200
