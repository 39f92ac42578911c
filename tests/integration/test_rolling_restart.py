"""A rolling restart under load loses no acknowledged operation. Only a session's own node interrupts it, once."""

from __future__ import annotations

import re
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.integration.rolling_restart import READY_S, restart, restart_all, use_code
from tests.support.nodes import Cluster, eventually
from wampha import __version__
from wampha.links.handshake import VERSIONS, Refusal

ROOT = Path(__file__).parents[2]
UNFINISHED = shutil.ignore_patterns("*.pyc.*", "dropin.cache*")  # other processes may be writing these


@pytest.mark.leases  # a hand-over must fit into the default lease
@pytest.mark.fault(22)
def test_all_nodes_are_restarted_in_turn_and_nothing_acknowledged_is_lost(
    fresh_cluster: Callable[[], Cluster],
) -> None:
    cluster = fresh_cluster()
    for node in cluster:
        run_dir = node.log_path.parent / f"{node.name}.run"
        run_dir.mkdir()
        node.settings["node"]["run_dir"] = str(run_dir)
    outcome = restart_all(cluster.start(), clients=9)
    problems = outcome.problems()
    assert not problems, "\n".join(problems[:20])
    assert sum(len(life.heard) for life in outcome.lives) > 1000
    assert len(outcome.lives) >= 9 + 9, "every client was interrupted"


def agents(cluster: Cluster) -> set[str]:
    found = set()
    for node in cluster:
        session = node.session()
        found.add(session.welcome["agent"])
        session.leave()
    return found


def another_release(folder: Path, version: str, speaks: tuple[int, int]) -> Path:
    """Copy the current code as a release with this version, which speaks these versions of the link protocol."""
    for package in ("wampha", "twisted"):
        shutil.copytree(ROOT / package, folder / package, ignore=UNFINISHED)
    for module, name, value in (("__init__", "__version__", repr(version)), ("links/handshake", "VERSIONS", speaks)):
        path = folder / "wampha" / f"{module}.py"
        text, count = re.subn(rf"^({name}\b.*?=) .*", rf"\1 {value}".replace('"', "'"), path.read_text(), flags=re.M)
        assert count == 1, path
        path.write_text(text)
    return folder


@pytest.mark.fault(23)
def test_nodes_of_two_versions_serve_together_while_they_are_replaced_in_turn(
    fresh_cluster: Callable[[], Cluster], tmp_path: Path
) -> None:
    cluster = fresh_cluster()
    later = another_release(tmp_path, "9.0", (VERSIONS[1], VERSIONS[1] + 1))  # no earlier link version is supported
    use_code(cluster, later)
    cluster.start()
    assert agents(cluster) == {"wampha-9.0"}
    outcome = restart_all(cluster, clients=3)
    assert not outcome.problems(), "\n".join(outcome.problems()[:20])
    assert agents(cluster) == {f"wampha-{__version__}"}


@pytest.mark.fault(23)
def test_a_node_without_a_common_version_cannot_join_and_all_nodes_log_why(
    fresh_cluster: Callable[[], Cluster], tmp_path: Path
) -> None:
    cluster = fresh_cluster().start()
    first, _, third = cluster
    theirs = (VERSIONS[1] + 1, VERSIONS[1] + 2)
    newer = another_release(tmp_path, "9.0", theirs)
    third.stop()
    before = len(third.log())
    use_code(cluster, newer)
    third.launch()
    why = f"{Refusal.VERSION.value} (this node supports {VERSIONS}, the peer {theirs})"
    eventually(lambda: why in first.log(), READY_S, "the refusal", first.log)
    refused = f"refuses this node: {Refusal.VERSION.value}"
    eventually(lambda: refused in third.log(), READY_S, "the refusal", third.log)
    assert "c accepts" not in third.log()[before:]
    with first.session() as session:
        session.register("test.still")
    use_code(cluster, None)
    restart(third)
