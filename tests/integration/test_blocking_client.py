"""The blocking Python client, with threads, `fork` and connections that break. `frameworks/` has the real servers."""

from __future__ import annotations

import gc
import os
import signal
import sys
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import pytest

from tests.chaos.proxy import running
from tests.support import warm
from tests.support.nodes import ALL_RIGHTS, MEANT, REALM, START_S, NodeProcess, eventually
from tests.support.ports import free_ports
from tests.support.proxies import BreakingLine
from tests.support.wampclient import EVENT, INVOCATION, Session
from wampha_client import Result, WampError
from wampha_client.blocking import Client

SOURCE: Final = Path(__file__).parents[2] / "clients/python/src"
LOGIN: Final[dict[str, Any]] = {"realm": REALM, "authid": "web", "ticket": "secret"}
INTERRUPT, YIELD = 69, 70


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    (port,), role = free_ports(1), ALL_RIGHTS["name"]
    auth = {"anonymous": {"role": role}, "ticket": {"principals": {"web": {"ticket": "secret", "role": role}}}}
    settings = {
        "listeners": [{"endpoint": f"tcp:{port}:interface=127.0.0.1", "auth": auth}],
        "realms": [{"name": REALM, "roles": [MEANT], "history": [{"uri": "kept.*", "ordered": True, "limit": 1000}]}],
    }
    with NodeProcess(tmp_path_factory.mktemp("node"), "node", port, settings).serving() as started:
        yield started


@pytest.fixture
def peer(node: NodeProcess) -> Iterator[Session]:
    with node.session() as session:
        eventually(lambda: logins(session) == 0, START_S, "earlier clients have left")
        yield session


def logins(peer: Session) -> int:
    """Return the number of other sessions."""
    return int(peer.call("wamp.session.count")[0][0]) - 1


def events(peer: Session, topic: str) -> list[Any]:
    """Return the first argument of each event that has arrived for a subscriber of `topic`."""
    peer.publish(topic, ["end"], exclude_me=False)
    return list(iter(lambda: peer.next(EVENT)[4][0], "end"))


def run_script(node: NodeProcess, script: str, before: str = "") -> str:
    start = f"""
import os, sys, threading, time
sys.path.insert(0, {str(SOURCE)!r})
{before}
from wampha_client.blocking import Client
client = Client(["ws://localhost:{node.port}/ws"], **{LOGIN!r})
"""
    done = warm.run([sys.executable, "-c", start + script], 4 * START_S)
    assert (done.returncode, done.stderr) == (0, "")
    return str(done.stdout).strip()


def test_threads_share_one_session_and_get_their_own_answers(node: NodeProcess, peer: Session) -> None:
    peer.register("shared.double")
    with Client([node.url], **LOGIN) as client, ThreadPoolExecutor(8) as pool:
        assert logins(peer) == 0
        answers = [pool.submit(client.call, "shared.double", number) for number in range(8)]
        for invocation in reversed([peer.next(INVOCATION) for _ in answers]):
            peer.connection.send([YIELD, invocation[1], {}, [2 * invocation[4][0]]])
        assert [answer.result() for answer in answers] == [2 * number for number in range(8)]
        assert logins(peer) == 1
    assert logins(peer) == 0
    with pytest.raises(WampError, match="The client is closed"):
        client.publish("late")


def test_results_errors_and_wrong_arguments_reach_the_calling_thread(node: NodeProcess, peer: Session) -> None:
    peer.register("values")
    with Client([node.url], **LOGIN) as client, ThreadPoolExecutor(1) as pool:
        answer = pool.submit(client.call, "values", b"\x01", kwargs={"self": 1})
        invocation = peer.next(INVOCATION)
        peer.connection.send([YIELD, invocation[1], {}, *invocation[4:]])
        assert answer.result() == Result([b"\x01"], {"self": 1})
        with pytest.raises(WampError, match="no_such_procedure") as refused:
            client.call("absent")
        assert not refused.value.may_have_run
        with pytest.raises(TypeError, match="elegible"):
            client.publish("topic", elegible=[1])
        with pytest.raises((TypeError, ValueError)):
            client.publish("topic", object())
    with pytest.raises(TypeError, match="tiket"):
        Client([node.url], realm=REALM, tiket="secret")
    with pytest.raises(TypeError, match="`token` must be a function"):
        Client([node.url], realm=REALM, token="secret")


def test_a_lazy_receiver_list_is_read_in_the_calling_thread(node: NodeProcess, peer: Session) -> None:
    peer.subscribe("private")
    caller = threading.current_thread()
    with Client([node.url], **LOGIN) as client:
        client.publish("private", "for others", eligible=[peer.id + 1])
        client.publish("private", "mine", eligible=(peer.id for _ in range(1) if threading.current_thread() is caller))
    assert events(peer, "private") == ["mine"]


def test_an_event_whose_answer_is_lost_is_stored_once_through_the_next_url(node: NodeProcess, peer: Session) -> None:
    peer.subscribe("kept.once")
    with running(BreakingLine(node.port, [b"[17,"] * 100)) as line, Client([line.url, node.url], **LOGIN) as client:
        client.publish("kept.once", 1)
        assert client.publish("kept.once", 2, key="two") == client.publish("kept.once", 2, key="two")
    assert events(peer, "kept.once") == [1, 2]


def test_a_request_without_a_node_ends_and_names_the_cause() -> None:
    (port,) = free_ports(1)
    with Client([f"ws://127.0.0.1:{port}/ws"], **LOGIN) as client:

        def names_the_url() -> bool:
            with pytest.raises(WampError, match="timeout") as failed:
                client.publish("topic", timeout_s=0.1)
            assert not failed.value.may_have_run
            return str(port) in str(failed.value)

        eventually(names_the_url, START_S, "the error names the node")


def test_in_a_known_outage_only_the_first_request_waits() -> None:
    (port,) = free_ports(1)
    with Client([f"ws://127.0.0.1:{port}/ws"], **LOGIN, outage_s=0.5) as client:
        started_at = time.monotonic()
        with pytest.raises(WampError, match="unavailable"):
            client.publish("topic")
        assert time.monotonic() - started_at >= 0.5
        for request in (client.publish, client.call, client.request):
            with pytest.raises(WampError, match=f"unavailable.*outage_s.*{port}") as failed:
                request("uri", timeout_s=0.001)
            assert not failed.value.may_have_run


def test_an_outage_ends_with_the_next_session_and_sends_no_refused_request(node: NodeProcess, peer: Session) -> None:
    peer.subscribe("kept.outage")
    with running(BreakingLine(node.port)) as line, Client([line.url], **LOGIN, outage_s=0.2) as client:

        def publishes(text: str) -> bool:
            with suppress(WampError):
                return bool(client.publish("kept.outage", text))
            return False

        eventually(lambda: publishes("first"), START_S, "a session")
        time.sleep(0.3)
        assert publishes("a session is no outage")
        line.breaks_at = [b"[17,"] + [b"HTTP"] * 1000
        with pytest.raises(WampError, match="unavailable") as failed:
            client.publish("kept.outage", "unanswered")
        assert failed.value.may_have_run
        assert not publishes("refused")
        line.breaks_at = []
        eventually(lambda: publishes("last"), START_S, "another session")
    assert events(peer, "kept.outage") == ["first", "a session is no outage", "unanswered", "last"]


@pytest.mark.parametrize("outage_s", [0, -1, float("nan")])
def test_outage_s_must_be_positive(outage_s: float) -> None:
    with pytest.raises(ValueError, match="outage_s"):
        Client(["ws://127.0.0.1/ws"], **LOGIN, outage_s=outage_s)


def test_a_refused_login_fails_only_the_requests_until_the_router_accepts_it(node: NodeProcess) -> None:
    password = "wrong"
    with Client([node.url], realm=REALM, authid="web", token=lambda: password, on_error=lambda _: None) as client:
        with pytest.raises(WampError, match=r"authentication|not_authorized"):
            client.publish("topic")
        password = "secret"
        assert client.publish("topic")


def test_a_token_function_that_blocks_does_not_stop_the_time_limit(node: NodeProcess) -> None:
    released = threading.Event()
    with Client([node.url], realm=REALM, authid="web", token=lambda: released.wait(START_S) and "secret") as client:
        with pytest.raises(WampError, match="timeout"):
            client.publish("topic", timeout_s=0.05)
        released.set()
        assert client.publish("topic")


def test_a_request_from_the_clients_own_thread_is_refused(node: NodeProcess) -> None:
    errors: list[BaseException] = []

    def report(_: BaseException) -> None:
        try:
            client.publish("errors")
        except RuntimeError as error:
            errors.append(error)

    with Client([node.url], **{**LOGIN, "ticket": "wrong"}, on_error=report) as client, pytest.raises(WampError):
        client.publish("topic")
    assert "would never end" in str(errors[0])


def test_close_fails_the_requests_of_other_threads(node: NodeProcess, peer: Session) -> None:
    peer.register("never")
    with ThreadPoolExecutor(1) as pool, Client([node.url], **LOGIN) as client:
        answer = pool.submit(client.call, "never")
        peer.next(INVOCATION)
    with pytest.raises(WampError, match="canceled") as failed:
        answer.result()
    assert failed.value.may_have_run


def test_an_exception_in_the_waiting_thread_cancels_the_call(node: NodeProcess, peer: Session) -> None:
    """Celery's soft time limit raises its exception from a signal handler, as Ctrl-C does."""
    with Session(node.port, roles={"callee": {"features": {"call_canceling": True}}}) as callee:
        callee.register("slow")
        script = """
import signal
threading.Thread(target=lambda: (client.call("ready"), signal.pthread_kill(threading.main_thread().ident, 2))).start()
signal.signal(2, signal.default_int_handler)
try:
    client.call("slow")
except KeyboardInterrupt:
    print(client.call("ready"))
"""
        peer.register("ready")
        with ThreadPoolExecutor(1) as pool:
            output = pool.submit(run_script, node, script)
            callee.next(INVOCATION, 4 * START_S)
            peer.answer_invocation()
            callee.next(INTERRUPT)
            peer.answer_invocation(["still connected"])
            assert output.result() == "still connected"


def test_a_client_that_is_dropped_leaves_and_ends_its_thread(node: NodeProcess, peer: Session) -> None:
    before = set(threading.enumerate())
    Client([node.url], **LOGIN).publish("topic")
    gc.collect()
    eventually(lambda: logins(peer) == 0 and set(threading.enumerate()) <= before, START_S, "the client has ended")


def test_children_have_their_own_sessions_and_leave_the_parents_alone(node: NodeProcess, peer: Session) -> None:
    peer.subscribe("kept.forks")
    script = """
import gc, warnings
warnings.simplefilter("ignore", DeprecationWarning)
session = lambda: client.call("wamp.session.list")
client.publish("kept.forks", "before")
first, stop = session(), threading.Event()
def keep_busy():
    while not stop.is_set():
        client.publish("noise")
(busy := threading.Thread(target=keep_busy)).start()
for number in range(3):
    if not (child := os.fork()):
        gc.collect()
        number and client.publish("kept.forks", number)
        number == 2 and client.close()
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0
stop.set()
busy.join()
client.publish("kept.forks", "after")
print(sorted(session()) == sorted(first))
"""
    assert run_script(node, script) == "True"
    assert events(peer, "kept.forks") == ["before", 1, 2, "after"]


def test_a_descendant_can_get_the_process_id_of_a_dead_ancestor(node: NodeProcess) -> None:
    script = """
import signal, warnings
warnings.simplefilter("ignore", DeprecationWarning)
client.publish("noise")
ancestor = os.getpid()
if not (child := os.fork()):
    os.getpid = lambda: ancestor
    signal.alarm(20)
    client.publish("noise")
    os._exit(0)
print(os.waitpid(child, 0)[1])
"""
    assert run_script(node, script) == "0"


def test_a_child_does_not_keep_the_session_of_its_dead_parent(node: NodeProcess, peer: Session) -> None:
    script = """
import warnings
warnings.simplefilter("ignore", DeprecationWarning)
client.publish("topic")
if child := os.fork():
    print(child, flush=True)
else:
    os.close(1), os.close(2), time.sleep(60)
os._exit(0)
"""
    child = int(run_script(node, script))
    try:
        eventually(lambda: logins(peer) == 0, 10, "the parent's session has ended")
    finally:
        os.kill(child, signal.SIGKILL)


def test_a_thread_can_connect_after_the_main_thread_has_ended(node: NodeProcess) -> None:
    script = """
import concurrent.futures.thread
def late():
    threading.main_thread().join()
    print(client.publish("topic", timeout_s=10) > 0)
threading.Thread(target=late).start()
"""
    assert run_script(node, script) == "True"
