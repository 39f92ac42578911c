"""The effect of each kind of incident on a copy of a backend."""

from __future__ import annotations

from tests.simulation.applications.model.application import Incident
from tests.simulation.applications.model.backends import Copy

SLOWDOWN = 10


def begin(incident: Incident, copies: list[Copy]) -> None:
    """Start an incident among the copies of its service, and schedule its end."""
    for copy in copies:
        copy.lag_s = incident.lag_s
    for copy in copies if incident.all_copies else copies[:1]:
        _KINDS[incident.kind](incident, copy)


def _none(_: Incident, copy: Copy) -> None:
    pass


def _stop(_: Incident, copy: Copy) -> None:
    """Stop the copy's node for good, as SIGTERM does."""
    copy.site.hosts[copy.node].stop()


def _freeze(incident: Incident, copy: Copy) -> None:
    copy.process.stop()
    copy.site.timeline.after(incident.for_s, copy.process.wake)


def _crash(incident: Incident, copy: Copy) -> None:
    """Make each handler fail at once."""
    copy.error = incident.error
    copy.site.timeline.after(incident.for_s, setattr, copy, "error", None)


def _slow(incident: Incident, copy: Copy) -> None:
    copy.slowdown = SLOWDOWN
    copy.site.timeline.after(incident.for_s, setattr, copy, "slowdown", 1)


def _outage(incident: Incident, copy: Copy) -> None:
    """Make each handler wait until a remote service is back."""
    copy.hangs_until_s = incident.at_s + incident.for_s


_KINDS = {"none": _none, "stop": _stop, "freeze": _freeze, "crash": _crash, "slow": _slow, "outage": _outage}
