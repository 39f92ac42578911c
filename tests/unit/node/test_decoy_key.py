"""The decoy key is the same on all nodes and after a restart."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from typing import Any

import pytest

from tests.support.core import Cluster, FakeClock, Node
from tests.support.threads import InlineThreads
from wampha.config.schema import Settings
from wampha.node.decoy_key import FILE, DecoyKey
from wampha.routing.access.decoy_exchange import DecoyExchange

CLUSTER = {
    "name": "c",
    "listen": "tcp:1:interface=127.0.0.1",
    "advertise": "127.0.0.1:1",
    "voters": [{"name": "a", "address": "127.0.0.1:1"}],
}


def settings(secret: str = "old", *, auth: Any = None, **more: Any) -> Settings:
    auth = auth or {"wampcra": {"users": {"joe": {"role": "user", "secret": secret, "salt": "s"}}}}
    realms = [{"name": "realm1", "roles": [{"name": "user"}]}]
    return Settings.model_validate({"realms": realms, "listeners": [{"endpoint": "tcp:1", "auth": auth}], **more})


def started(at_ms: int, given: Settings, state: Path, node: Node | None = None, reloads: Any = ()) -> bytearray:
    """Return the key of a node that starts at this time, with this state directory."""
    node, key = node or Node(), DecoyKey(bytes([255 - at_ms]) * 32, FakeClock(epoch_ms=at_ms), InlineThreads())
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("STATE_DIRECTORY", raising=False)
        patch.setenv("XDG_STATE_HOME", str(state))
        log_waits, queries = node.router.log_waits, node.router.cluster_queries
        exchange = partial(DecoyExchange, ledger=node.ledger, log_waits=log_waits, queries=queries, clock=node.clock)
        for each in (given, *reloads):
            key.prepare(each, exchange)()
    return key.value


@pytest.mark.parametrize("has_data_dir", [True, False])
def test_a_standalone_node_keeps_a_random_key_in_a_private_file(tmp_path: Path, has_data_dir: bool) -> None:
    node = {"data_dir": str(tmp_path / "data")} if has_data_dir else {}
    first = started(1, settings(node=node), tmp_path)
    assert first == started(2, settings("new", node=node), tmp_path) == bytes([254]) * 32
    (file,) = tmp_path.glob("*/*")
    assert (file, file.stat().st_mode & 0o777) == (tmp_path / ("data" if has_data_dir else "wampha") / FILE, 0o600)


@pytest.mark.slow
def test_a_cluster_derives_the_key_from_its_secret(tmp_path: Path) -> None:
    one, other = ({**CLUSTER, "secret": letter * 32} for letter in "ab")
    first = started(1, settings(cluster=one), tmp_path)
    assert first == started(2, settings("new", cluster=one), tmp_path) != started(1, settings(cluster=other), tmp_path)
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
@pytest.mark.parametrize("secret", [("b" * 32, "a" * 32), None])
def test_a_reloaded_node_has_the_key_of_a_restarted_one(tmp_path: Path, secret: Any) -> None:
    old, new = (settings(cluster={**CLUSTER, "secret": each}) for each in ("a" * 32, secret))
    assert started(1, old, tmp_path, reloads=[new]) == started(2, new, tmp_path)


def test_a_node_that_needs_no_key_writes_no_file(tmp_path: Path) -> None:
    started(1, settings(auth={"wampcra": {"users": {"joe": {"role": "user", "secret": "unsalted"}}}}), tmp_path)
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
def test_without_a_writable_directory_the_key_comes_from_the_secrets(tmp_path: Path) -> None:
    (file := tmp_path / "file").touch()
    assert started(1, settings(), file) == started(2, settings(), file) != started(1, settings("new"), file)


def test_nodes_without_a_cluster_secret_adopt_and_keep_the_oldest_key(tmp_path: Path) -> None:
    cluster, given = Cluster("a", "b", "c", "needs no key"), settings(cluster=CLUSTER)
    keys = []
    for name, at_ms in (("a", 2), ("b", 1), ("c", 3)):
        keys.append(started(at_ms, given, tmp_path / name, cluster[name]))
        cluster[name].clock.advance(0.1)
        if name == "c":
            cluster.wires.clear()  # its first question is lost
            cluster[name].clock.advance(1)
        cluster.settle()
    assert keys == [bytes([254]) * 32] * 3
    assert started(9, given, tmp_path / "c") == keys[0]


def test_a_node_whose_logins_need_no_key_is_asked_only_once(tmp_path: Path) -> None:
    cluster = Cluster("a", "needs no key")
    node = cluster["a"]
    started(1, settings(cluster=CLUSTER), tmp_path, node)
    asked = []
    for _ in range(3):
        node.clock.advance(2)
        cluster.settle()
        asked.append(node.counters.values["gathers"])
    assert asked[0] == asked[-1] > 0


@pytest.mark.parametrize(("is_fenced", "wait_s"), [(False, 0), (True, 1)])
def test_a_starting_node_asks_for_the_key_when_it_serves(tmp_path: Path, is_fenced: bool, wait_s: float) -> None:
    cluster, given = Cluster("a", "b"), settings(cluster=CLUSTER)
    oldest, b = started(1, given, tmp_path / "a", cluster["a"]), cluster["b"]
    b.ledger.serve(False)
    joined = b.ledger.tables.up.pop(b.incarnation)
    key = started(2, given, tmp_path / "b", b)
    b.clock.advance(0.1)
    cluster.settle()
    assert key != oldest
    if is_fenced:
        b.router.fenced("a test")
    b.ledger.tables.up[b.incarnation] = joined
    b.ledger.serve(True)
    b.clock.advance(wait_s)
    cluster.settle()
    assert key == oldest
