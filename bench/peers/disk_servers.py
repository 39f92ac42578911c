"""The servers of `disk.py`, each product with the same operations."""

from __future__ import annotations

import json
import random
import re
import signal
import subprocess
import sys
import time
import urllib.request
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import cache, partial
from itertools import batched
from pathlib import Path
from typing import Any, Final

from bench.peers.disk_stores import PREFIX, Store, copy_history, copy_stream, drop_page_cache
from bench.peers.stored_load import Client, NatsClient, WampClient
from bench.rig import brokers
from bench.rig.errors import BenchError
from bench.rig.process import Server
from bench.rig.routers import Wampha, leader_last, output
from bench.rig.timed import PATIENCE_S, ROLE, megabytes
from tests.support.journals import TOPICS
from tests.support.nodes import eventually
from tests.support.ports import free_ports
from tests.support.rawclients import raw_frame
from tests.support.wampclient import CALL, PUBLISH, Session
from wampha.cli.operate.admin_client import fetch_status
from wampha.state.stored_event import position_at

_FILL_BYTES: Final = 2 * 10**6  # that NATS gets before each acknowledgement
_PAGE_BYTES: Final = 10**6  # that a consumer of NATS requests at once
_PROCESS_CLOCK: Final = 2  # Linux's CPUCLOCK_SCHED


def whole_cpu_s(server: Server) -> float:
    """Return a server's exact CPU time, including that of threads that have ended."""
    return time.clock_gettime(~server.pid << 3 | _PROCESS_CLOCK)


def received_mb(server: Server) -> float:
    """Return the bytes that a server has received on its open TCP connections."""
    if brokers.program("ss") is None:
        raise BenchError("ss is not installed. On Debian, run: apt-get install iproute2")
    table = subprocess.run(["ss", "-HOtinp"], capture_output=True, text=True, check=True).stdout
    return sum(map(int, re.findall(rf"pid={server.pid},.* bytes_received:(\d+)", table))) / 10**6


def _take(client: Client) -> Any:
    while (message := client.take()) is None:
        client.fill()
    return message


class Product(ABC):
    """One or three servers with a store. Clients use the first one."""

    def __init__(self, stack: ExitStack, servers: Sequence[Server], store: Store) -> None:
        self.servers = list(servers)
        self._store: Final = store
        for server in servers:
            stack.callback(server.kill)

    def start(self) -> None:
        """Start the servers that don't run, and wait until all are ready."""
        stopped = [server for server in self.servers if not server.running()]
        for server in stopped:
            server.launch()
        for server in stopped:
            server.wait_until_serving()
            eventually(partial(self._is_ready, server), PATIENCE_S, "readiness", server.log_tail, poll_s=0.3)

    def kill(self) -> None:
        for server in self.servers:
            server.kill()

    def cpu_s(self) -> float:
        return sum(map(whole_cpu_s, self.servers))

    def memory_mb(self, field: str = "VmRSS") -> float:
        """Return the memory of the largest server."""
        return max(megabytes(server, field) for server in self.servers)

    def drop_page_cache(self) -> None:
        for server in self.servers:
            drop_page_cache(server.directory)

    def publish(self, client: Client, events: int, window: int) -> None:
        """Publish on random topics, and wait for the acknowledgements after each `window` events."""
        for samples in batched(self._store.samples(events), window, strict=False):
            client.socket.sendall(b"".join(self._publication(client, *sample) for sample in samples))
            for _ in samples:
                if not client.is_acknowledgement(answer := _take(client)):
                    raise BenchError(f"A server has refused an event: {answer!r}")

    def _is_ready(self, server: Server) -> bool:
        with suppress(OSError), urllib.request.urlopen(self._readiness_url(server), timeout=10):
            return True
        return False

    @abstractmethod
    def connect(self) -> Client: ...

    @abstractmethod
    def catch_up(self, after: int, events: int) -> int:
        """Read at least so many events of all topics, after the first `after` ones. Return their number."""

    @abstractmethod
    def _publication(self, client: Any, topic: str, payload: bytes) -> bytes: ...

    @abstractmethod
    def _readiness_url(self, server: Server) -> str: ...


class Nodes(Product):
    """Wampha's nodes with one history."""

    def __init__(self, stack: ExitStack, size: int, store: Store, history: dict[str, Any], data: Path | None) -> None:
        """Each node gets a copy of `data`."""
        router = Wampha(monitored=True, log="text")
        realm: dict[str, Any] = {"history": [history], "roles": [ROLE]}
        nodes = router.cluster(size, **realm) if size > 1 else [router.node(**realm)]
        super().__init__(stack, nodes, store)
        for node in nodes:
            node.configure(node={"data_dir": str(node.directory / "data"), "run_dir": str(node.directory / "run")})
            if size > 1:
                node.configure(cluster={"election_timeout_s": 2})  # a busy machine must not end leases
            if data:
                copy_history(data, node.directory / "data")

    def put_leader_last(self) -> None:
        self.servers = leader_last(self.servers)

    def connect(self) -> Client:
        return WampClient(self.servers[0])

    def catch_up(self, after: int, events: int) -> int:
        with self.servers[0].session("rawsocket") as session:
            subscription = session.subscribe(PREFIX, match="prefix")
            epoch = _call(session, "wampha.history.position", [])[0]["epoch"]
            position = position_at(after, 0)
            count = 0
            while count < events:
                # The generated events precede the epoch, so they need `remaining`.
                (page,) = _call(session, "wampha.history.resume", [subscription, position, epoch], {"remaining": True})
                for event in page["events"]:
                    count += 1
                    if event["publication"] != position_at(after + count, 0):
                        raise BenchError(f"The history lacks event {after + count}.")
                position = page["position"]
        return count

    def newest(self, topic: str, limit: int) -> list[Any]:
        with self.servers[0].session("rawsocket") as session:
            options = {"limit": limit, "reverse": True}
            return _call(session, "wamp.subscription.get_events", [session.subscribe(topic)], options)

    def back_up(self, file: Path) -> None:
        output(sys.executable, "-m", "wampha", "backup", file, "-c", self.servers[0].write())

    def erase(self, topic: str) -> None:
        """Delete a topic's events, and wait until they have left all files."""
        node = self.servers[0]
        with node.session("rawsocket") as session:
            _call(session, "wampha.history.clear", [topic, {"erase": True}])

        def is_erased() -> bool:
            status = fetch_status(node.directory / "run" / "admin.sock")
            return all(each["storage"] and each["storage"]["erased"] for each in status["nodes"])

        eventually(is_erased, PATIENCE_S, "the erasure", node.log_tail, poll_s=1)

    def _publication(self, client: WampClient, topic: str, payload: bytes) -> bytes:
        client.session.requests += 1
        fields = (PUBLISH, client.session.requests, random.getrandbits(64), topic.encode(), payload)
        return raw_frame(b'[%d,%d,{"acknowledge":true,"_key":"%x"},"%b",%b]' % fields)

    def _readiness_url(self, server: Server) -> str:
        return f"http://127.0.0.1:{server.settings['monitoring']['endpoint'].split(':')[1]}/readyz"


def _call(session: Session, procedure: str, *payload: Any) -> list[Any]:
    """Return the positional results of a call that may take long."""
    result = session.answer(session.start(CALL, {}, procedure, *payload), PATIENCE_S)
    return list(result[3]) if len(result) > 3 else []


class JetStream(Product):
    """NATS servers with one stream in files."""

    def __init__(self, stack: ExitStack, size: int, store: Store) -> None:
        """Start the servers, and create the empty stream."""
        servers = brokers.Nats().jetstream(size)
        super().__init__(stack, servers, store)
        self._monitors: Final = dict[Server, int](zip(servers, free_ports(size), strict=True))
        for server in servers:
            server.command += ["-a", "127.0.0.1", "-m", str(self._monitors[server])]
        self.start()
        stream = {"name": "S", "subjects": [f"{PREFIX}>"], "storage": "file", "num_replicas": size}
        self._ask("STREAM.CREATE.S", stream)

    def fill(self) -> None:
        """Publish the store's events. Only the last one of each batch asks for an acknowledgement."""
        store = self._store
        step = min(store.events, _FILL_BYTES // store.payload_bytes)
        payloads = [payload for _, payload in store.samples(step - 1)]

        @cache
        def messages(first_topic: int) -> list[bytes]:
            return [
                b"PUB %bt%d %d\r\n%b\r\n" % (PREFIX.encode(), number % TOPICS, len(payload), payload)
                for number, payload in enumerate(payloads, first_topic)
            ]

        client = self.connect()
        with client.socket:
            for first in range(0, store.events, step):
                client.socket.sendall(b"".join(messages(first % TOPICS)[: store.events - first - 1]))
                self.publish(client, 1, 1)

    def take_stream(self, source: JetStream) -> None:
        """Stop, and give each replica the events of another server's stream. That server must not run."""
        for server in self.servers:
            eventually(partial(_stream_files, server), PATIENCE_S, "the stream's directory")
        self.stop()
        for server in self.servers:
            copy_stream(*_stream_files(source.servers[0]), *_stream_files(server))

    def stop(self) -> None:
        for server in self.servers:
            server.signal(signal.SIGINT)
        for server in self.servers:
            eventually(lambda: not server.running(), PATIENCE_S, "the end of NATS")  # noqa: B023 - called at once
        self.kill()

    def check_count(self) -> None:
        messages = self._ask("STREAM.INFO.S", {})["state"]["messages"]
        if messages < self._store.events:
            raise BenchError(f"JetStream has only {messages} of {self._store.events} events.")

    def connect(self) -> NatsClient:
        client = NatsClient(self.servers[0])
        client.subscribe("ack")
        return client

    def catch_up(self, after: int, events: int) -> int:
        start = {"deliver_policy": "by_start_sequence", "opt_start_seq": after + 1}
        consumer = {"ack_policy": "none", "num_replicas": 1, "mem_storage": True, "inactive_threshold": 30 * 10**9}
        name = self._ask("CONSUMER.CREATE.S", {"stream_name": "S", "config": consumer | start})["name"]
        client = self.connect()
        with client.socket:
            for page in batched(range(events), min(1000, _PAGE_BYTES // self._store.payload_bytes), strict=False):
                body = json.dumps({"batch": len(page)}).encode()
                client.socket.sendall(
                    b"PUB $JS.API.CONSUMER.MSG.NEXT.S.%b ack %d\r\n%b\r\n" % (name.encode(), len(body), body)
                )
                if any(len(_take(client)) != self._store.payload_bytes for _ in page):
                    raise BenchError("JetStream has delivered something else than an event.")
        return events

    def _ask(self, subject: str, value: dict[str, Any]) -> Any:
        client = NatsClient(self.servers[0])
        with client.socket:
            return client.ask(f"$JS.API.{subject}", value)

    def _publication(self, client: NatsClient, topic: str, payload: bytes) -> bytes:
        return b"PUB %b ack %d\r\n%b\r\n" % (topic.encode(), len(payload), payload)

    def _readiness_url(self, server: Server) -> str:
        return f"http://127.0.0.1:{self._monitors[server]}/healthz"


def _stream_files(server: Server) -> list[Path]:
    return list(server.directory.glob("jetstream/$G/streams/S/msgs"))
