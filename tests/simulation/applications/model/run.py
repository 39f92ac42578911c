"""Run an application once, on the `wampha` that this process has imported."""

from __future__ import annotations

from collections.abc import Coroutine, Iterator
from typing import Any

from twisted.internet.defer import gatherResults

from tests.simulation.applications.model import incidents
from tests.simulation.applications.model.application import FEED_URI, LOAD_S, REGISTERING_S, Application
from tests.simulation.applications.model.backends import Authenticator, Authorizer, Copy, Device, Lookup, Work
from tests.simulation.applications.model.changes import Changes
from tests.simulation.applications.model.client import PATIENCE_S, spawn
from tests.simulation.applications.model.feeds import Camera, SlowViewer
from tests.simulation.applications.model.jobs import Publisher, Worker
from tests.simulation.applications.model.package import simulated_package
from tests.simulation.applications.model.record import Record
from tests.simulation.applications.model.site import Site
from tests.simulation.applications.model.transfers import send_transfer
from tests.simulation.applications.model.users import GatewaySession, Greedy, LongCaller, User, Viewer

RUN_S_MAX = LOAD_S + 2 * PATIENCE_S
SERVICES = {
    "work": Work,
    "authenticator": Authenticator,
    "authorizer": Authorizer,
    "lookup": Lookup,
    "device": Device,
    "worker": Worker,
    "camera": Camera,
}


def run(application: Application, repetition: int, changes: Changes) -> Record:
    """Run until the last client is done. Each repetition has the same clients, but other noise in network and nodes."""
    with Site(application, 100 * application.seed + repetition, changes) as site, simulated_package(site):
        site.start_all()
        site.until_serving()
        copies = _start_backends(site)
        site.opened_at = site.timeline.time
        done = gatherResults([spawn(activity) for activity in _activities(site, copies)])
        incident = application.incident
        site.timeline.after(incident.at_s, incidents.begin, incident, copies[incident.service])
        while not done.called and site.now() < RUN_S_MAX:
            site.run(1)
            if application.budget_bytes or application.checklist:
                site.record.unread_bytes = max(site.record.unread_bytes, site.unread_bytes())
    return site.record


def _activities(site: Site, copies: dict[str, list[Copy]]) -> Iterator[Coroutine[Any, Any, None]]:
    application = site.application
    for number in range(application.load.users):
        yield User(site, number).run()
    if application.greed:
        for number in range(application.greed.sessions):
            yield Greedy(site, application.greed, number).run()
    if application.stream:
        yield Viewer(site, "viewer", application.seed, "app.stream").run()
    if application.feed:
        yield SlowViewer(site, application.feed).run()
        for number in range(application.feed.viewers):
            yield Viewer(site, f"viewer{number}", number, FEED_URI).run()
    if application.long_call_s:
        yield LongCaller(site, "long", 0).run()
    if application.gateway:
        yield GatewaySession(site, application.gateway).run()
    if application.transfer:
        yield send_transfer(site, application.transfer, copies)
    if application.jobs:
        yield Publisher(site, application.jobs, copies["worker"]).run()


def _start_backends(site: Site) -> dict[str, list[Copy]]:
    """Start the copies of each service one by one, so that they register in the same order in each run."""
    services = {}
    for service, backend in site.application.backends.items():
        services[service] = [SERVICES[service](site, service, number) for number in range(backend.copies)]
        for number, copy in enumerate(services[service]):
            copy.reactor.callLater(1 + number / 4, spawn, copy.run())
    site.run(REGISTERING_S)
    missing = [copy.name for copies in services.values() for copy in copies if not copy.has_registered]
    assert not missing, f"{missing} did not register; violations: {site.record.violations}"
    return services
