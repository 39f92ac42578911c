"""`wampha pub|sub|call|register|bench` as processes, against real nodes."""

from __future__ import annotations

import base64
import hashlib
import hmac
import json
import os
import pty
import select
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.hashes import SHA256

from tests.chaos.proxy import running
from tests.support.commands import WAMPHA, Commands, commands, environment
from tests.support.nodes import ALL_RIGHTS, NodeProcess, free_ports
from tests.support.proxies import CompanyProxy
from tests.support.wampclient import INVOCATION, YIELD
from wampha.cli.configure.certs import CA, Authority, write
from wampha.cli.exit_status import Exit

KEY: Final = Ed25519PrivateKey.from_private_bytes(b"1" * 32)
SALT: Final = base64.b64encode(b"0123456789abcdef").decode()
NARROW: Final = {
    "name": "narrow",
    "permissions": [{"uri": "open.", "match": "prefix", "allow": {"subscribe": True, "call": True}}],
}


def scram() -> dict[str, Any]:
    salted = hashlib.pbkdf2_hmac("sha256", b"pencil", base64.b64decode(SALT), 16)
    client, server = hmac.digest(salted, b"Client Key", "sha256"), hmac.digest(salted, b"Server Key", "sha256")
    keys = {"stored-key": hashlib.sha256(client).hexdigest(), "server-key": server.hex()}
    return {"kdf": "pbkdf2", "salt": SALT, "iterations": 16, **keys, "role": "anonymous"}


AUTH: Final[dict[str, Any]] = {
    "ticket": {
        "principals": {
            "joe": {"ticket": "geheim", "role": "anonymous"},
            "narrow": {"ticket": "geheim", "role": "narrow"},
        }
    },
    "wampcra": {"users": {"joe": {"secret": "secret", "role": "anonymous"}}},
    "scram": {"principals": {"joe": scram()}},
    "cryptosign": {
        "principals": {"joe": {"authorized_keys": [KEY.public_key().public_bytes_raw().hex()], "role": "anonymous"}}
    },
}


class Door(NodeProcess):
    """A node with three listeners: anonymous, authenticated and TLS."""

    def __init__(self, folder: Path) -> None:
        port, self.guarded, self.encrypted = free_ports(3)
        self.folder: Final = folder
        self.ca: Final = folder / "ca.pem"
        authority = Authority.new(1)
        write(folder, CA, authority.key, authority.certificate)
        write(folder, "server", *authority.sign("server", ["127.0.0.1", "localhost"], 1))
        key, certificate = authority.sign("joe", [], 1)
        write(folder, "joe", key, certificate)
        anyone = {"anonymous": {"role": "anonymous"}}
        tls = {"certificate": str(folder / "server.pem"), "key": str(folder / "server.key")}
        asked = {"client_ca": str(self.ca), "client_certificate": "optional"}
        fingerprint = certificate.fingerprint(SHA256()).hex()
        joe = {"principals": {"joe": {"certificate-sha256": fingerprint, "role": "narrow"}}}
        self.socket: Final = folder / "door.sock"
        listeners = [
            {"endpoint": f"unix:{self.socket}", "auth": anyone},
            {"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": anyone},
            {"endpoint": f"tcp:{self.guarded}:interface=127.0.0.1", "auth": AUTH},
            {
                "endpoint": f"tcp:{self.encrypted}:interface=127.0.0.1",
                "auth": {**anyone, "tls": joe},
                "tls": {**tls, **asked},
            },
        ]
        realms = [{"name": "realm1", "roles": [ALL_RIGHTS, NARROW]}]
        limits = {"identity_failures_max": 0, "address_failures_max": 0}  # these tests fail logins on purpose
        super().__init__(folder, "door", port, {"realms": realms, "listeners": listeners, "limits": limits})


@pytest.fixture(scope="module")
def _door(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Door]:
    door = Door(tmp_path_factory.mktemp("door"))
    try:
        door.launch().wait_until_serving()
        yield door
    finally:
        door.end()


@pytest.fixture
def door(_door: Door) -> Iterator[Door]:
    """Yield the node that this module's tests share."""
    yield _door
    _door.check_log()
    assert _door.running()


@pytest.fixture
def wampha(door: Door, tmp_path: Path) -> Iterator[Commands]:
    """Yield a runner for anonymous commands against that node."""
    with commands(tmp_path, WAMPHA_URL=door.url) as made:
        yield made


def test_what_is_published_is_printed_by_subscribers(wampha: Commands) -> None:
    exact = wampha.start("sub", "com.example.hello", "--count", "3")
    prefix = wampha.start("sub", "--match", "prefix", "com.example.", "--serializer", "cbor")
    exact.wait_for("subscribed to com.example.hello")
    prefix.wait_for("subscribed")
    told = wampha("pub", "com.example.hello", "hello world", "12", '{"a": null}', "-k", "unit=m", "--acknowledge")
    assert told.code == 0
    (published,) = told.lines
    assert wampha("pub", "--count", "2", "--interval", "0.01", "com.example.hello").out == ""
    done = exact.done()
    assert done.code == Exit.DONE
    first, *others = done.lines
    assert first == {**published, "args": ["hello world", 12, {"a": None}], "kwargs": {"unit": "m"}}
    assert [(line["args"], line["kwargs"]) for line in others] == [([], {})] * 2
    prefix.wait_for(r"(?s)(com\.example\.hello.*){3}")
    ended = prefix.end()
    assert ended.code == Exit.DONE
    assert ended.lines[0] == first


@pytest.mark.limit("_CHUNKS_AHEAD_MAX", "AT_ONCE_MAX", "UNSURE_MAX")
def test_lines_of_standard_input_are_published_one_by_one(wampha: Commands) -> None:
    heard = wampha.start("sub", "com.example.lines", "--count", "3")
    heard.wait_for("subscribed")
    assert wampha("pub", "--lines", "com.example.lines", "room1", given='\ufeff21.5\r\nhello world\n["a"]').code == 0
    assert [line["args"] for line in heard.done().lines] == [
        ["room1", 21.5],
        ["room1", "hello world"],
        ["room1", ["a"]],
    ]


def test_retained_events_are_shown_on_request(wampha: Commands) -> None:
    assert wampha("pub", "--retain", "--acknowledge", "com.example.state", "on").code == 0
    (line,) = wampha("sub", "--retained", "--count", "1", "com.example.state").lines
    assert line["args"] == ["on"] and line["retained"] is True


RUN: Final = "import json, os, sys\nos.execlp('sh', 'sh', '-c', json.load(sys.stdin)['args'][0])\n"


def test_calls_are_answered_by_an_echo_and_by_commands(wampha: Commands, tmp_path: Path) -> None:
    echo = wampha.start("register", "com.example.echo", "--echo")
    adder = wampha.start("register", "com.example.count", "--exec", "wc -w")
    (tmp_path / "run.py").write_text(RUN)
    script = f"exec {sys.executable} {tmp_path}/run.py"
    shell = wampha.start("register", "--match", "prefix", "com.example.sh.", "--timeout", "2", "--exec", script)
    for each in (echo, adder, shell):
        each.wait_for("registered")
    answered = wampha("call", "com.example.echo", "1", "two", "-k", "three=[3]")
    assert answered.code == 0
    assert answered.lines == [{"args": [1, "two"], "kwargs": {"three": [3]}}]
    raw = wampha("call", "--raw", "com.example.echo", "1", "two words", "[3]", "-k", "four=5")
    assert raw.out.splitlines() == ["1", "two words", "[3]", '{"four": 5}']
    assert wampha("call", "com.example.count", "a b c").lines == [{"args": [8], "kwargs": {}}]
    assert wampha("call", "com.example.sh.x", ":").lines == [{"args": [], "kwargs": {}}]
    assert wampha("call", "com.example.sh.x", "echo a b").lines == [{"args": ["a b"], "kwargs": {}}]
    failed, late = (wampha("call", "com.example.sh.x", command) for command in ("exit 3", "sleep 30"))
    assert failed.code == Exit.FAILED and "runtime_error" in failed.err and "exited with status 3" in failed.err
    assert late.code == Exit.TIMEOUT and "did not finish within 2 s" in late.err
    assert [each.end().code for each in (echo, adder, shell)] == [Exit.DONE] * 3


def test_a_cancelled_call_kills_its_command_and_all_child_processes(wampha: Commands, tmp_path: Path) -> None:
    slow = wampha.start("register", "com.example.slow", "--exec", f"sleep 77 & echo $! > {tmp_path}/pid; wait")
    slow.wait_for("registered")
    done = wampha("call", "--timeout", "1", "com.example.slow")
    assert done.code == Exit.TIMEOUT
    assert done.err == "wampha: com.example.slow did not answer within 1 s\n"
    pid = int((tmp_path / "pid").read_text())
    deadline = time.monotonic() + 20
    while Path(f"/proc/{pid}").exists() and "zombie" not in Path(f"/proc/{pid}/status").read_text():
        assert time.monotonic() < deadline, "the command outlived its call"
        time.sleep(0.05)
    slow.end()


def test_concurrent_commands_stay_within_the_limit(wampha: Commands, tmp_path: Path) -> None:
    (tmp_path / "runs").mkdir()
    script = f"cd {tmp_path}/runs; mkdir $$; ls | wc -l; sleep 0.3; rmdir $$"
    busy = wampha.start("register", "com.example.busy", "--concurrency", "2", "--exec", script)
    busy.wait_for("registered")
    calls = [wampha.start("call", "com.example.busy") for _ in range(5)]
    seen = [call.done().lines[0]["args"][0] for call in calls]
    assert len(seen) == 5 and max(seen) <= 2
    busy.end()


def test_progressive_results_are_printed_as_they_arrive(door: Door, wampha: Commands) -> None:
    with door.session() as callee:
        callee.register("com.example.parts")
        call = wampha.start("call", "com.example.parts")
        request = callee.next(INVOCATION)[1]
        callee.connection.send([YIELD, request, {"progress": True}, ["half"]])
        call.wait_for("half")
        callee.connection.send([YIELD, request, {}, ["whole"], {"took": 2}])
    done = call.done()
    assert done.code == 0
    assert done.lines == [
        {"args": ["half"], "kwargs": {}, "progress": True},
        {"args": ["whole"], "kwargs": {"took": 2}},
    ]


PROOFS: Final = {
    "ticket": ["--authid", "joe", "--ticket", "geheim"],
    "wampcra": ["--authid", "joe", "--secret", "secret"],
    "wamp-scram": ["--authid", "joe", "--secret", "pencil", "--authmethod", "wamp-scram"],
    "cryptosign": ["--authid", "joe", "--private-key", KEY.private_bytes_raw().hex()],
}


def test_each_method_accepts_only_valid_credentials(door: Door, wampha: Commands) -> None:
    url = ("--url", f"rs://127.0.0.1:{door.guarded}")
    right = {method: wampha.start("call", "wamp.session.count", *url, *proof) for method, proof in PROOFS.items()}
    for method, command in right.items():
        done = command.done()
        # The role may not call meta procedures, so "not_authorized" also proves that the login succeeded.
        assert (done.code == 0) or (done.code == Exit.REFUSED and "not_authorized" in done.err), (method, done.err)
    wrong = [wampha.start("call", "x.y", *url, *proof[:3], "0" * 64, *proof[4:]) for proof in PROOFS.values()]
    for command in wrong:
        done = command.done()
        assert done.code == Exit.REFUSED and "wamp.error.authentication_failed" in done.err
        assert "geheim" not in done.err


def test_denied_access_and_a_missing_realm_or_method_exit_with_status_4(door: Door, wampha: Commands) -> None:
    guarded = f"ws://127.0.0.1:{door.guarded}/ws"
    narrow = {"WAMPHA_URL": guarded, "WAMPHA_AUTHID": "narrow", "WAMPHA_TICKET": "geheim"}
    started = [
        (wampha.start("call", "closed.procedure", **narrow), "not_authorized"),
        (wampha.start("sub", "closed.topic", **narrow), "not_authorized"),
        (wampha.start("register", "open.procedure", "--echo", **narrow), "not_authorized"),
        (wampha.start("pub", "open.topic", **narrow), "not_authorized"),
        (wampha.start("call", "open.procedure", WAMPHA_URL=guarded), "no_matching_auth_method"),
        (wampha.start("call", "open.procedure", "--realm", "nowhere"), "no_such_realm"),
    ]
    for command, words in started:
        done = command.done()
        assert done.code == Exit.REFUSED and words in done.err, done.err
        assert done.err.startswith("wampha: ") and done.err.count("\n") == 1


def test_errors_have_their_exit_status_and_a_one_line_message(door: Door, wampha: Commands) -> None:
    (nobody,) = free_ports(1)
    started = [
        (wampha.start("call", "no.such.procedure"), Exit.FAILED, "no_such_procedure"),
        (wampha.start("call", "a b"), Exit.FAILED, "invalid_uri"),
        (wampha.start("call", "x", "--url", f"ws://127.0.0.1:{nobody}/"), Exit.UNREACHABLE, "connection refused"),
        (wampha.start("call", "x", "--url", f"rs://127.0.0.1:{nobody}"), Exit.UNREACHABLE, "connection refused"),
        (wampha.start("call", "x", "--url", "ws://no-such-host.invalid/"), Exit.UNREACHABLE, "no such host"),
        (wampha.start("call", "x", "--url", f"{door.url}/elsewhere"), Exit.UNREACHABLE, "HTTP 404: no WebSocket"),
        (wampha.start("call", "x", "--url", "rs://unix:/no/socket"), Exit.UNREACHABLE, "no such file or directory"),
        (wampha.start("call", "x", "--url", "gopher://x"), Exit.USAGE, "should begin with ws://"),
        (wampha.start("register", "x"), Exit.USAGE, "either --echo or --exec"),
    ]
    for command, code, words in started:
        done = command.done()
        assert done.code == code and words in done.err, done.err


@pytest.mark.parametrize(
    ("kind", "told"),
    [
        ("text/plain; charset=utf-8", "HTTP 503: This node has no room\\u001b[2J.\n"),
        ("text/html", "its log may say why\n"),
    ],
)
def test_the_reason_for_a_refused_connection_is_printed(wampha: Commands, kind: str, told: str) -> None:
    body = "This node has no room\x1b[2J.\nMore."
    answer = f"HTTP/1.1 503 Service Unavailable\r\nContent-Type: {kind}\r\nContent-Length: {len(body)}\r\n\r\n{body}"
    with socket.create_server(("127.0.0.1", 0)) as server:
        command = wampha.start("call", "x", "--url", f"ws://127.0.0.1:{server.getsockname()[1]}")
        server.settimeout(30)
        client, _ = server.accept()
        with client:
            client.recv(4096)
            client.sendall(answer.encode())
            done = command.done()
    assert done.code == Exit.UNREACHABLE and done.err.endswith(told), done.err


def test_a_silent_router_causes_a_timeout(wampha: Commands) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        port = silent.getsockname()[1]
        for scheme in ("ws", "rs"):
            done = wampha("call", "x", "--url", f"{scheme}://127.0.0.1:{port}", "--connect-timeout", "0.5")
            assert done.code == Exit.UNREACHABLE, done.err


def test_the_next_url_is_tried_when_one_fails(door: Door, wampha: Commands) -> None:
    (nobody,) = free_ports(1)
    assert wampha("pub", "a.b", "--url", f"ws://127.0.0.1:{nobody}/,{door.url}").code == 0


def test_commands_connect_over_a_unix_socket(door: Door, wampha: Commands) -> None:
    for scheme in ("ws", "rs"):
        done = wampha("pub", "--acknowledge", "a.b", "--url", f"{scheme}://unix:{door.socket}")
        assert done.code == Exit.DONE and done.lines[0]["topic"] == "a.b", done.err


def test_tls_is_accepted_only_with_a_trusted_ca(door: Door, wampha: Commands) -> None:
    place = f"127.0.0.1:{door.encrypted}"
    wss, rss = f"wss://localhost:{door.encrypted}/ws", f"rss://{place}"
    joe = ["--cert", str(door.folder / "joe.pem"), "--cert-key", str(door.folder / "joe.key"), "--authmethod", "tls"]
    started = [
        (wampha.start("pub", "a.b", "-a", "--url", wss, *joe, "--ca", str(door.ca)), Exit.REFUSED, "not_authorized"),
        (wampha.start("call", "open.x", "--url", rss, *joe, "--insecure"), Exit.FAILED, "no_such_procedure"),
        (wampha.start("pub", "a.b", "-a", "--url", wss, "--ca", str(door.ca)), Exit.DONE, ""),
        (wampha.start("pub", "a.b", "-a", "--url", rss, "--ca", str(door.ca)), Exit.DONE, ""),
        (wampha.start("pub", "a.b", "-a", "--url", wss, "--insecure"), Exit.DONE, ""),
        (wampha.start("pub", "a.b", "-a", "--url", wss), Exit.UNREACHABLE, "server's CA with --ca"),
        (wampha.start("pub", "a.b", "-a", "--url", f"ws://{place}/"), Exit.UNREACHABLE, "rss:// for TLS"),
        (wampha.start("pub", "a.b", "-a", "--url", door.url.replace("ws", "wss")), Exit.UNREACHABLE, "not use TLS"),
        (wampha.start("call", "x", "--url", f"rss://127.0.0.1:{door.port}"), Exit.UNREACHABLE, "not use TLS"),
        (wampha.start("pub", "a.b", "-a", "--url", rss, "--ca", __file__), Exit.USAGE, "no certificate"),
    ]
    for command, code, words in started:
        done = command.done()
        assert done.code == code and words in done.err, done.err


@pytest.mark.parametrize(("file", "code"), [("server", Exit.DONE), ("joe", Exit.UNREACHABLE), ("ca", Exit.UNREACHABLE)])
def test_server_cert_accepts_only_that_certificate(door: Door, wampha: Commands, file: str, code: Exit) -> None:
    url = f"wss://127.0.0.1:{door.encrypted}/ws"
    done = wampha("pub", "a.b", "-a", "--url", url, WAMPHA_SERVER_CERT=str(door.folder / f"{file}.pem"))
    assert done.code == code and ("verify failed" in done.err) == (code != Exit.DONE), done.err


def test_subscribers_and_callees_reconnect_after_their_node_restarts(
    fresh_node: Callable[..., NodeProcess], tmp_path: Path
) -> None:
    node = fresh_node()
    node.launch().wait_until_serving()
    with commands(tmp_path, WAMPHA_URL=f"rs://127.0.0.1:{node.port}") as wampha:
        subscriber = wampha.start("sub", "com.example.topic")
        callee = wampha.start("register", "com.example.echo", "--echo")
        staunch = wampha.start("sub", "com.example.topic", "--no-reconnect")
        for each in (subscriber, callee, staunch):
            each.wait_for("subscribed|registered")
        node.kill()
        subscriber.wait_for("connection lost")
        node.launch().wait_until_serving()
        for each in (subscriber, callee):
            each.wait_for("connected again")
        assert wampha("pub", "com.example.topic", "after").code == 0
        assert wampha("call", "com.example.echo", "1").lines[0]["args"] == [1]
        subscriber.wait_for("after")
        assert staunch.done().code == Exit.UNREACHABLE
        assert subscriber.end(signal.SIGTERM).code == Exit.DONE
        assert callee.end().code == Exit.DONE


def test_an_interrupted_call_is_cancelled(door: Door, wampha: Commands) -> None:
    with door.session() as callee:
        callee.register("com.example.never")
        call = wampha.start("call", "com.example.never")
        callee.next(INVOCATION)
        done = call.end()
    assert done.code == Exit.INTERRUPTED and done.out == done.err == ""


@pytest.mark.parametrize("kind", ["pub", "call"])
def test_bench_measures(wampha: Commands, kind: str) -> None:
    done = wampha("bench", kind, "--count", "200", "--window", "8")
    assert done.code == 0, done.err
    (figures,) = done.lines
    assert figures["bench"] == kind and figures["count"] == 200 and figures["per_second"] > 0
    latency = figures["latency_ms"]
    assert 0 < latency["p50"] <= latency["p90"] <= latency["p99"] <= latency["max"]
    assert done.err == ""  # the progress bar is for terminals


def test_bench_shows_progress_on_a_terminal(door: Door) -> None:
    ours, theirs = pty.openpty()
    process = subprocess.Popen(
        [*WAMPHA, "bench", "pub", "--count", "200", "--url", f"{door.url},rs://127.0.0.1:{door.port}"],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=theirs,
        env=environment(),
    )
    os.close(theirs)
    assert process.stdout is not None
    (figures,) = map(json.loads, process.stdout.read().splitlines())
    process.stdout.close()
    assert process.wait(30) == 0 and figures["count"] == 200
    assert b"100%" in os.read(ours, 65536)
    os.close(ours)


def test_a_closed_output_pipe_ends_the_command_silently(door: Door) -> None:
    reader, writer = os.pipe()
    process = subprocess.Popen(
        [*WAMPHA, "sub", "com.example.pipe", "--url", door.url],
        stdout=writer,
        stderr=subprocess.PIPE,
        env=environment(),
    )
    os.close(writer)
    assert process.stderr is not None
    assert b"subscribed" in process.stderr.readline()
    os.close(reader)
    with door.session() as publisher:
        publisher.publish("com.example.pipe", ["unread"])
    _, said = process.communicate(timeout=30)
    assert (process.returncode, said) == (0, b"")


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="there is no disk that is always full")
def test_a_full_disk_ends_the_command_with_a_message(door: Door) -> None:
    with open("/dev/full", "w") as full:
        process = subprocess.Popen(
            [*WAMPHA, "sub", "com.example.full", "--url", door.url],
            stdout=full,
            stderr=subprocess.PIPE,
            env=environment(),
        )
    assert process.stderr is not None
    assert b"subscribed" in process.stderr.readline()
    with door.session() as publisher:
        publisher.publish("com.example.full", ["unwritten"])
    _, said = process.communicate(timeout=30)
    assert process.returncode == Exit.FAILED
    assert said == b"wampha: cannot write to standard output: No space left on device\n"


def test_events_are_printed_as_readable_text_on_a_terminal(door: Door) -> None:
    ours, theirs = pty.openpty()
    process = subprocess.Popen(
        [*WAMPHA, "sub", "--count", "1", "com.example.tty", "--url", door.url],
        stdin=subprocess.DEVNULL,
        stdout=theirs,
        stderr=subprocess.PIPE,
        env=environment(),
    )
    os.close(theirs)
    assert process.stderr is not None
    assert b"subscribed" in process.stderr.readline()
    with door.session() as publisher:
        publisher.publish("com.example.tty", ["\x1b[2Jclear"], {"n": 1})
    shown = b""
    while select.select([ours], [], [], 30)[0]:
        try:
            shown += os.read(ours, 4096)
        except OSError:  # the other side is closed
            break
    assert process.wait(30) == 0
    process.stderr.close()
    os.close(ours)
    assert b'  com.example.tty  "\\u001b[2Jclear"  n=1' in shown
    with pytest.raises(ValueError):
        json.loads(shown)


UNKNOWN: Final = f"{'r' * 64}.example"  # too long for DNS, so no query is sent


def test_commands_use_the_proxy_from_the_environment(door: Door, wampha: Commands) -> None:
    ports = {"ws": ("http_proxy", door.port), "wss": ("HTTPS_PROXY", door.encrypted), "rs": ("ALL_PROXY", door.port)}
    for scheme, (variable, port) in ports.items():
        place = "router.example.com:443"
        call = ("call", "--url", f"{scheme}://{place}/ws", "--insecure", "wamp.session.count")
        with running(CompanyProxy(port)) as proxy:
            assert wampha(*call, **{variable: f"http://joe:p%40ss@{proxy.address}"}).code == 0
        assert proxy.asked == [
            f"CONNECT {place} HTTP/1.1\r\nHost: {place}\r\nProxy-Authorization: Basic am9lOnBAc3M=\r\n\r\n"
        ]


def test_a_login_without_tls_takes_only_the_proxy_for_websocket(door: Door, wampha: Commands) -> None:
    call = ("call", "--url", f"ws://{UNKNOWN}/ws", "--authid", "joe", "--ticket", "a ticket", "wamp.session.count")
    with running(CompanyProxy(door.port)) as proxy:
        told = wampha(*call, HTTP_PROXY=proxy.address)
        assert (told.code, proxy.asked) == (Exit.UNREACHABLE, [])
        assert "could read the login; use TLS, or a ws:// URL and the variable WS_PROXY" in told.err
        wampha(*call, WS_PROXY=proxy.address)
    assert len(proxy.asked) == 1


@pytest.mark.parametrize("scheme", ["http", "socks5"])
def test_commands_connect_directly_if_the_proxy_fails(door: Door, wampha: Commands, scheme: str) -> None:
    with running(CompanyProxy(door.port, b"HTTP/1.1 403 Forbidden\r\n\r\n")) as proxy:
        near = f"ws://127.1:{door.port}/ws"  # stands in for a neighbouring host
        told = wampha("call", "--url", near, "wamp.session.count", ALL_PROXY=f"{scheme}://{proxy.address}")
    assert (told.code, told.err) == (0, "")
    assert len(proxy.asked) == (scheme == "http")


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        ("407 x\r\nProxy-Authenticate: Basic realm=x", "requires a user and password: http://USER:PASSWORD@127.0.0.1:"),
        ("407 x\r\nProxy-Authenticate: Negotiate\r\nProxy-Authenticate: NTLM", "requires Negotiate authentication"),
        ("403 Forbidden\r\nContent-Type: text/html", f"refuses connections to {UNKNOWN}:80 (403)"),
        ("302 Found\r\nLocation: http://log.in/", "redirects to http://log.in/;"),
        ("503 x", f"cannot connect to {UNKNOWN}:80 (HTTP 503)"),
        ("200 OK\r\nContent-Type: text/html\r\n\r\n<html>Welcome!</html>", "(through the proxy 127.0.0.1:"),
        ("", "did not respond with HTTP"),
    ],
)
def test_an_error_from_the_proxy_is_reported(door: Door, wampha: Commands, answer: str, words: str) -> None:
    said = f"HTTP/1.1 {answer}\r\n\r\n" if answer else "SSH-2.0-OpenSSH_9.2\r\n"
    with running(CompanyProxy(door.port, said.encode())) as proxy:
        told = wampha("call", "--url", f"ws://{UNKNOWN}/ws", "wamp.session.count", HTTP_PROXY=proxy.address)
    assert told.code == Exit.UNREACHABLE
    assert words in told.err
    assert "; without the proxy: " in told.err
