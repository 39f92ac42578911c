"""The status says when one machine runs a majority of the voters."""

from __future__ import annotations

from typing import Any

import pytest
from click.testing import CliRunner

from wampha.cli.operate import status as command
from wampha.cli.operate.status import lines, problems
from wampha.observe.status import machines
from wampha.observe.status.health import cluster_problems
from wampha.observe.status.machines import machine_with_majority


def status(places: str, voters: int = 3, *, named: bool = True) -> Any:
    """Return a cluster's status. `places` has a letter for each node's machine."""
    nodes: list[dict[str, Any]] = [{"name": f"n{number}", "ready": True} for number in range(len(places))]
    for node, place in zip(nodes, places, strict=True):
        node.update({"machine": place} if named else {"machine": "localhost", "machine_id": place})
    names = [node["name"] for node in nodes[:voters]]
    report: Any = {"node": "n0", "cluster": "test", "leader": "n0", "term": 1, "voters": names, "nodes": nodes}
    return report | {"problems": cluster_problems(report)}


@pytest.mark.parametrize("named", [True, False])
@pytest.mark.parametrize(
    ("places", "voters", "is_problem"),
    [
        ("xyz", 3, False),
        ("xyx", 3, True),
        ("xyzxx", 3, False),  # observers don't count
        ("xxxy", 3, True),
        ("xxyyz", 5, False),
        ("xxxyz", 5, True),
        ("xy", 1, False),
        ("xxx", 3, False),
    ],
)
def test_a_majority_on_one_of_several_machines_is_a_problem(
    places: str, voters: int, is_problem: bool, named: bool
) -> None:
    assert bool(problems(status(places, voters, named=named))) == is_problem


def test_the_problem_names_the_machine_and_its_voters() -> None:
    (message,) = problems(status("xyx"))
    assert message.startswith("the machine x runs 2 of 3 voters (n0, n2), so its failure stops the cluster; move")


@pytest.mark.parametrize(("options", "exit_code"), [([], 0), (["--strict"], 1)])
def test_advice_changes_the_exit_status_only_with_strict(monkeypatch, options, exit_code):
    monkeypatch.setattr(command, "fetch_status", lambda *_: status("xyx"))
    assert CliRunner().invoke(command.status, ["--json", *options]).exit_code == exit_code
    advice, verdict = lines(status("xyx"), None)[-2:]
    assert advice.startswith("advice: the machine x") and verdict == "All is well."


def test_a_single_machine_gets_a_note_only_if_it_is_named() -> None:
    note, verdict = lines(status("xxx"), None)[-2:]
    assert note.startswith("note: the machine x runs 3 of 3 voters") and verdict == "All is well."
    assert machine_with_majority(status("xxx", named=False)) is None


def test_containers_on_one_kernel_share_a_machine_unless_it_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    identify = machines.own_machine.__wrapped__
    monkeypatch.delenv(machines.VARIABLE, raising=False)
    first = identify()
    monkeypatch.setattr("socket.gethostname", lambda: "container")
    assert identify() == {"machine": "container", "machine_id": first["machine_id"]}
    monkeypatch.setenv(machines.VARIABLE, "rack-7")
    assert identify() == {"machine": "rack-7"}
