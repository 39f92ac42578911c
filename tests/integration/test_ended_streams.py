"""A client that ends its stream still gets the output that waits for a busy node's shared write."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, NamedTuple

import pytest

from tests.support.nodes import NodeProcess, client_settings
from tests.support.ports import free_ports
from tests.support.wampclient import CALL, INVOCATION, PUBLISH, PUBLISHED, WAIT_S, YIELD, ConnectionEndedError, Session
from wampha.cli.configure import certs

CROWD = 5  # enough for a busy node, and two more sockets fit into the same poll


class Scene(NamedTuple):
    node: NodeProcess
    tls_port: int
    crowd: list[Session]

    def join(self, *, with_tls: bool, needs_alert: bool = False) -> Session:
        port = self.tls_port if with_tls else self.node.port
        connected = socket.create_connection(("127.0.0.1", port), WAIT_S)
        if with_tls:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname = False
            context.verify_mode = ssl.CERT_NONE
            if needs_alert:
                context.options &= ~ssl.OP_IGNORE_UNEXPECTED_EOF
            connected = context.wrap_socket(connected)
        session = Session(port, connected=connected)
        for _ in range(3):  # nothing is shared beside a new connection
            session.synchronize()
        return session

    @contextmanager
    def busy(self) -> Iterator[None]:
        """Let one poll of the node find the crowd's messages, and then those of the block in their order."""
        self.node.pause()
        try:
            for session in self.crowd:
                session.start(PUBLISH, {}, "com.example.noise")
            yield
        finally:
            self.node.resume()


@pytest.fixture(scope="module")
def scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    folder = tmp_path_factory.mktemp("ended")
    port, tls_port = free_ports(2)
    certs.write(folder, "a", *certs.Authority.new(90).sign("a", [], 90))
    settings = client_settings(port)
    tls = {"certificate": str(folder / "a.pem"), "key": str(folder / "a.key")}
    settings["listeners"] += [client_settings(tls_port)["listeners"][0] | {"tls": tls}]
    with NodeProcess(folder, "ended", port, settings).serving() as node, ExitStack() as sessions:
        scene = Scene(node, tls_port, [])
        scene.crowd.extend(sessions.enter_context(scene.join(with_tls=False)) for _ in range(CROWD))
        yield scene


def test_a_request_in_one_read_with_the_closing_alert_of_tls_is_answered(scene: Scene) -> None:
    with scene.join(with_tls=True, needs_alert=True) as publisher:
        secured: Any = publisher.connection.socket
        with scene.busy():
            request = publisher.start(PUBLISH, {"acknowledge": True}, "com.example.reading")
            secured.setblocking(False)
            with suppress(ssl.SSLWantReadError):
                secured.unwrap()
        assert publisher.answer(request)[0] == PUBLISHED
        secured.settimeout(WAIT_S)
        secured.unwrap()  # raises unless the node sends its own alert


@pytest.mark.parametrize("with_tls", [False, True])
def test_a_result_that_the_node_reads_just_before_a_half_close_arrives(scene: Scene, with_tls: bool) -> None:
    procedure = f"com.example.tls_{with_tls}".lower()
    with scene.join(with_tls=False) as callee, scene.join(with_tls=with_tls) as caller:
        callee.register(procedure)
        request = caller.start(CALL, {}, procedure)
        invocation = callee.next(INVOCATION)[1]
        callee.synchronize()  # otherwise epoll may still list the caller's socket, ahead of the callee's
        with scene.busy():
            callee.connection.send([YIELD, invocation, {}, [5]])
            socket.socket.shutdown(caller.connection.socket, socket.SHUT_WR)  # TLS must stay readable
        assert caller.answer(request)[3] == [5]
        with pytest.raises(ConnectionEndedError):
            caller.connection.receive()
