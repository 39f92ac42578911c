"""Run the Python client package of the commit under test on the simulated network."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from unittest.mock import patch

from tests.simulation.applications.model.client import Client
from tests.simulation.applications.model.site import BACKEND_PORT, PACKAGE_LOGIN, REALM, Site
from tests.simulation.nodes.sockets import Socket
from wampha_client import twisted


@contextmanager
def simulated_package(site: Site) -> Iterator[None]:
    """Give the package the site's time and random numbers, and sockets without a file."""
    clock = SimpleNamespace(monotonic=site.timeline.now, time=site.timeline.now)
    modules = [module for name, module in sys.modules.items() if name.startswith("wampha_client._")]
    with ExitStack() as stack:
        stack.enter_context(patch.object(Socket, "fileno", lambda _: -1, create=True))
        for module in modules:
            if hasattr(module, "time"):
                stack.enter_context(patch.object(module, "time", clock))
            if hasattr(module, "random"):
                stack.enter_context(patch.object(module, "random", site.chance))
        yield


def start_package(machine: Client, home: int) -> twisted.Client:
    """Start a client in a machine's process. `home` numbers the node that it tries first."""

    class Loop(twisted._Loop):
        _reactor = machine.reactor

    class Package(twisted.Client):
        _create_loop = Loop

    site = machine.site
    nodes = [site.names[(home + step) % len(site.names)] for step in range(len(site.names))]
    urls = [f"ws://{node}:{BACKEND_PORT}/ws" for node in nodes]
    package = Package(
        urls,
        realm=REALM,
        authid=PACKAGE_LOGIN,
        ticket=PACKAGE_LOGIN,
        proxy=False,
        on_error=lambda error: site.note(f"reports {error!r}"),
    )
    package.start()
    machine.node = nodes[0]
    return package
