"""The parts of a scenario. `scenarios/` has the scenarios, and `driver.py` runs one row."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tests.endurance.feature import Feature


class AtLeast(float):
    """A goal that is a lower limit. Any other goal is an upper limit."""


Goals = Mapping[str, float]  # the start of a figure's name, as a regular expression -> its goal


@dataclass(frozen=True)
class Setup:
    """A cluster in network namespaces. Each letter names a node, and a single voter is a standalone node."""

    voters: str = "abc"
    observers: str = ""
    workers: Mapping[str, int] = field(default_factory=dict)  # node -> its workers, if it has several
    election_timeout_s: float | None = None
    run_dir: bool = True  # it proves that a node's former process is dead
    proxied: bool = False  # the voters dial each other through a `Proxy`
    named: bool = False  # the nodes know each other by host names
    # The nodes have `run_dir`, `data_dir`, TLS, monitoring and token logins, and the load's clients have a realm.
    # Faults then hit all processes of a host, and the status and the logs may show no problem without a cause.
    full: bool = False
    waits_for_disks: bool = True  # `limits.acknowledge_on_disk`
    distant: bool = False  # the clients' host has a round trip of 50 ms, as it always has in a full cluster


@dataclass(frozen=True)
class Step:
    """One fault. Chance decides what it leaves open."""

    kind: str  # a key of `faults.ALL_KINDS`
    at: str = ""  # its nodes: `all`, or a name, `leader`, `follower` or `observer` for each
    seconds: float | None = None  # for a kill or a restart, the time until the node starts again
    case: str = ""  # the report that gets its figures
    goals: Goals = field(default_factory=dict)
    options: Mapping[str, Any] = field(default_factory=dict)  # for the fault's function
    watched_s: float = 0.0  # the workloads watch for at least this long after its beginning
    workloads: Sequence[Feature] = ()  # they watch only this fault


@dataclass(frozen=True)
class Row:
    """One cluster with its workloads and faults. The steps of the case "" share their figures with the whole run."""

    setup: Setup
    workloads: Sequence[Feature]
    steps: Sequence[Step]
    goals: Goals = field(default_factory=dict)  # for the cases whose steps have none
    title: str = "{}"  # names the report of each case; it may contain `{seed}`

    def only(self, *cases: str) -> Row:
        """Return the row with the steps of these cases."""
        assert set(cases) <= {step.case for step in self.steps}
        return replace(self, steps=[step for step in self.steps if step.case in cases])


Rows = Iterator[Row]
Size = Callable[[Any, Any], Any]  # `small` or `full`


def small(value: Any, _: Any) -> Any:
    return value


def full(_: Any, value: Any) -> Any:
    return value
