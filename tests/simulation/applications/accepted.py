"""The five conflicts between applications in which the operator chooses. No other loss is accepted.

A worse seed is accepted only if it has a conflict's traits, and is no longer worse with that conflict's setting.
Don't add a conflict or a release: a change that makes an application worse needs a setting that is off by default.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import reduce
from itertools import combinations, product
from operator import or_

from tests.simulation.applications.model.application import Application
from tests.simulation.applications.model.changes import Changes
from wampha.limits import MIB


@dataclass(frozen=True)
class Conflict:
    """Two behaviours of which each serves some applications better."""

    name: str
    release: str  # it had the other behaviour without a setting
    concerns: Callable[[Application], bool]
    settings: tuple[Changes, ...]  # the values that an operator would try


def _has_large_calls(application: Application) -> bool:
    callers = (application, application.greed, application.gateway)
    return application.transfer is not None or any(each.payload.call_bytes for each in callers if each)


def _has_queued_calls(application: Application) -> bool:
    work = application.backends.get("work")
    return bool(work and work.concurrency and application.queue)


def _has_failing_copy(application: Application) -> bool:
    has_errors = application.incident.kind == "crash" or application.refusals is not None
    return has_errors and application.jobs is None


def _has_authorizer(application: Application) -> bool:
    return "authorizer" in application.backends


def _drains_last_instance(application: Application) -> bool:
    work = application.backends.get("work")
    return application.incident.kind == "stop" and work is not None and work.is_on_one_node


CONFLICTS = (
    Conflict(
        "a gateway, or a greedy user",
        "0.11.0",
        _has_queued_calls,
        (Changes(roles={"limits": {"session_calls_max": 10_000}}),),
    ),
    Conflict(
        'a rightful error, or "no database"',
        "0.11.0",
        _has_failing_copy,
        (Changes(realm={"rest_after_errors": ["*"]}),),
    ),
    Conflict(
        "a large batch, or little memory",
        "0.11.0",
        _has_large_calls,
        tuple(Changes(limits={"calls_bytes_max": size * MIB}) for size in (16, 32, 64)),  # 1, 2 or 4 full callees
    ),
    Conflict(
        "parallel authorization, or no stale approval",
        "0.10.0",
        _has_authorizer,
        (Changes(authorized_role={"authorizer_parallel": True}),),
    ),
    Conflict(
        "long or short calls in the last instance's drain",
        "0.10.0",
        _drains_last_instance,
        (Changes(has_second_instance=True),),
    ),
)


def remedies(release: str, application: Application) -> Iterator[tuple[list[str], Changes]]:
    """Yield the names and settings of the conflicts that may explain a loss: each alone, and then together."""
    conflicts = [each for each in CONFLICTS if each.release == release and each.concerns(application)]
    for count in range(1, len(conflicts) + 1):
        for chosen in combinations(conflicts, count):
            for settings in product(*(each.settings for each in chosen)):
                yield [each.name for each in chosen], reduce(or_, settings)
