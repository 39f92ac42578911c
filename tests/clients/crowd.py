"""Run many clients against one deployment, and measure how long each is without events and calls."""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterable
from typing import Final

from tests.clients.client import Client
from tests.clients.deployment import Deployment
from tests.clients.outcome import Outcome
from tests.clients.services import Authenticator, Ticker
from tests.clients.ways import Way

ROUTER: Final = "router"  # key for the service's own outcome
LOOK_S: Final = 0.05
FIRST_S: Final = 20.0  # timeout for every client's first answer


class Crowd:
    """Clients that receive ten numbers a second, and make a call for each. Use as a context manager."""

    def __init__(self, deployment: Deployment, ways: Iterable[Way], *, tickets: bool = False) -> None:
        """With `tickets`, an authenticator checks the logins."""
        self.deployment: Final = deployment
        self.nodes: Final = list(deployment.nodes)
        self.ticker: Final = Ticker(self.nodes)
        self.authenticator = Authenticator(self.nodes[0]) if tickets else None
        self.clients: Final = [Client(way, deployment, ticket=tickets) for way in ways]

    def __enter__(self) -> Crowd:
        try:
            for client in self.clients:
                client.wait_until_joined()
            self.ticker.start()
            self.wait_for_answers(FIRST_S)
            silent = [client.way.name for client in self.clients if not client.answered.numbers]
            assert not silent, f"joined, but without an event and a call: {silent}"
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for client in self.clients:
            client.ask_to_end()
        for client in self.clients:
            client.end()
        if self.ticker.is_alive():
            self.ticker.end()
        if self.authenticator is not None:
            self.authenticator.end()

    def wait_for_answers(self, patience_s: float) -> int:
        """Wait until every client has answered a newly published number, or until the timeout. Return that number."""
        number = len(self.ticker.published) + 1  # one may be in flight
        self.wait_until(lambda: all(client.answered.last >= number for client in self.clients), patience_s)
        return number

    def wait_until(self, holds: Callable[[], bool], patience_s: float) -> None:
        """Wait until `holds` returns True, or until the timeout."""
        deadline = time.monotonic() + patience_s
        while time.monotonic() < deadline and not holds():
            time.sleep(LOOK_S)

    def live_through(self, fault: Callable[[], object], patience_s: float) -> dict[str, Outcome]:
        """Inject the fault, and return each client's longest outage by the name of its `Way`.

        A client that does not answer within `patience_s` after the fault counts as not recovered.
        """
        began = time.monotonic()
        fault()
        number = self.wait_for_answers(patience_s)
        found = {ROUTER: Outcome(longest_gap(self.ticker.published, began))}
        for client in self.clients:
            back = client.answered.last >= number
            found[client.way.name] = client.outcome(longest_gap(client.answered.times, began) if back else None)
        return found


def longest_gap(times: list[float], since: float) -> float:
    """Return the longest gap between consecutive times that ends after `since`."""
    pairs = itertools.pairwise(list(times))
    return max((after - before for before, after in pairs if after > since), default=0.0)
