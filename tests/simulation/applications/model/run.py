"""Run an application once, on the `wampha` that this process has imported."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import gatherResults

from tests.simulation.applications.model import incidents
from tests.simulation.applications.model.application import LOAD_S, Application
from tests.simulation.applications.model.backends import SERVICES, Copy
from tests.simulation.applications.model.client import PATIENCE_S, spawn
from tests.simulation.applications.model.record import Record
from tests.simulation.applications.model.site import Site
from tests.simulation.applications.model.users import Greedy, User, Viewer

REGISTERING_S = 3
RUN_S_MAX = LOAD_S + 2 * PATIENCE_S


def run(application: Application, repetition: int, realm: dict[str, Any]) -> Record:
    """Run until the last user has left. Each repetition has the same users, but other noise in network and nodes."""
    with Site(application, 100 * application.seed + repetition, realm) as site:
        site.start_all()
        site.until_serving()
        copies = _start_backends(site)
        site.opened_at = site.timeline.time
        visits = [spawn(User(site, number).run()) for number in range(application.load.users)]
        if greed := application.greed:
            visits += [spawn(Greedy(site, greed, number).run()) for number in range(greed.sessions)]
        users = gatherResults(visits)
        if application.stream:
            spawn(Viewer(site, "viewer", application.seed).run())
        incident = application.incident
        site.timeline.after(incident.at_s, incidents.begin, incident, copies[incident.service])
        while not users.called and site.now() < RUN_S_MAX:
            site.run(1)
    return site.record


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
