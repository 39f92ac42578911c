"""`balance: local` on real nodes. `tests/unit/routing/rpc/choice/test_local_calls.py` has the detailed rules."""

from __future__ import annotations

from collections import Counter
from contextlib import ExitStack, suppress

import pytest

from tests.integration.rolling_restart import use_code
from tests.support.nodes import Cluster, NodeProcess, client_settings, eventually, free_ports
from tests.support.releases import COMMITS, unpacked
from tests.support.wampclient import CALL, INVOCATION

LOCAL = [{"uri": "app.*", "balance": "local"}]


def backend(stack, node):
    session = stack.enter_context(node.session())
    session.register("app.work", invoke="roundrobin")
    return session


def shares(caller, backends, calls):
    """Make one call after the other, and count them by the key of the backend that answers."""
    counts = Counter()
    for _ in range(calls):
        request = caller.start(CALL, {}, "app.work", [])
        counts[answer_one(backends)] += 1
        caller.answer(request)
    return counts


def answer_one(backends):
    for _ in range(5000):
        for key, session in backends.items():
            with suppress(TimeoutError):
                session.answer_invocation(timeout_s=0.001)
                return key
    raise AssertionError("No backend has got the call.")


@pytest.mark.defaults(None)  # release 0.10.0 refuses the key
def test_calls_stay_on_their_node_beside_an_older_one_and_leave_a_stuck_backend(tmp_path):
    cluster = Cluster(tmp_path, 1)
    new = cluster["a"]
    old = cluster.observer("b")
    new.settings["realms"][0]["procedures"] = LOCAL
    use_code([old], unpacked(COMMITS["0.10.0"], tmp_path / "old"))
    with ExitStack() as stack:
        for node in cluster:
            stack.callback(node.kill)
        cluster.start()
        backends = {node.name: backend(stack, node) for node in cluster}
        caller = stack.enter_context(new.session())
        old_caller = stack.enter_context(old.session())
        eventually(lambda: shares(old_caller, backends, 10) == {"a": 5, "b": 5}, 30, "round robin")
        eventually(lambda: shares(caller, backends, 10) == {"a": 10}, 30, "local calls")
        caller.start(CALL, {}, "app.work", [])
        backends["a"].next(INVOCATION)  # it never answers this call
        # Each answer shows that the backend works, so the attempts need pauses.
        eventually(lambda: shares(caller, backends, 10) == {"b": 10}, 30, "calls at the other node", poll_s=0.5)


def test_each_worker_keeps_its_calls(tmp_path):
    (port,) = free_ports(1)
    settings = {**client_settings(port), "node": {"name": "a", "workers": 2}}
    settings["realms"][0].update(procedures=LOCAL, session_details="crossbar")
    node = NodeProcess(tmp_path, "a", port, settings)
    with node.serving(), ExitStack() as stack:
        sessions = {}  # by worker

        def has_both_workers():
            session = stack.enter_context(node.session())
            sessions.setdefault(session.welcome["authextra"]["x_cb_worker"], session)
            return len(sessions) == 2

        eventually(has_both_workers, 30, "a session on each worker")
        for session in sessions.values():
            session.register("app.work", invoke="roundrobin")
        for worker, session in sessions.items():
            eventually(lambda: shares(session, sessions, 10) == {worker: 10}, 30, "local calls")  # noqa: B023
