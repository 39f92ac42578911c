"""Choose the node for each connection."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import cycle
from typing import Any, Final

from wampha_client._connection import Connection
from wampha_client._host import Host
from wampha_client._race import Race
from wampha_client._rotation import Rotation, shuffled
from wampha_client._route import Route, Tunnel
from wampha_client._scope import Scope
from wampha_client._socket import Socket
from wampha_client._values import without_secrets

_HEAD_START_S: Final = 0.5  # of a connection before the next one in its race


class Dialer:
    """A client's way through its URLs.

    Without `shuffle`, their order is a preference. A race then stays at one URL, which may only be far away.
    """

    def __init__(self, host: Host, urls: Sequence[str], *, route: Route, tls: Any, shuffle: bool) -> None:
        self.failures: Final[dict[str, str]] = {}  # URL -> the reason for its latest failure, since the last session
        self._rotations: dict[str, Rotation] = {}  # by URL
        self._trying: Final[set[str]] = set()  # the URLs of an unfinished login attempt
        self.urls = list(dict.fromkeys(urls) if shuffle else urls)
        self.create_socket = Socket  # a subclass may use another serializer
        self._host: Final = host
        self._route: Final = route
        self._tls: Final = tls
        self._shuffle: Final = shuffle
        self._turn = 0  # the index of the next attempt's URL
        self._head_start_s = _HEAD_START_S

    @property
    def url(self) -> str:
        """The URL at which the next attempt begins."""
        return self.urls[self._turn]

    @property
    def reasons(self) -> str:
        """All `failures`, for a message."""
        return "; ".join(self._rotations[url].with_tried(reason) for url, reason in self.failures.items())

    def trying(self) -> list[str]:
        """Describe the URLs of an unfinished login attempt."""
        return [self._rotations[url].with_tried(without_secrets(url)) for url in sorted(self._trying)]

    def start(self) -> None:
        """Begin a run. This follows any `fork`, so each process gets its own order."""
        self._rotations = {url: Rotation(shuffle=self._shuffle) for url in self.urls}
        self._turn = 0
        self.reset()

    def reset(self) -> None:
        """Forget the failures, and shuffle again. Called when a session has begun or moved."""
        self.failures.clear()
        self._trying.clear()
        self._head_start_s = _HEAD_START_S
        for rotation in self._rotations.values():
            rotation.reset()
        if self._shuffle:
            self.urls = shuffled(self.urls)

    def continue_after(self, url: str) -> None:
        if url != self.url:  # a URL may be listed twice
            self._turn = self.urls.index(url)
        self._turn = (self._turn + 1) % len(self.urls)

    def note_failure(self, url: str, reason: str) -> None:
        shown = without_secrets(url)
        self.failures[url] = reason if reason.startswith(shown) else f"{shown}: {reason}"
        self._trying.clear()

    async def dial(self, scope: Scope, *, may_skip: bool) -> Connection:
        """Return a connection that a machine has accepted, or else a failed one. Raises the error of `scope`.

        Only with `may_skip` can that connection have another URL than `url`.
        """
        rivals = cycle(self._rival_urls(self.url) if may_skip else [self.url])

        def connect(url: str, tunnel: Tunnel | None = None) -> Connection:
            self._trying.add(url)
            return self._connect(url, tunnel)

        race = Race(connect(self.url, self._route.next(self.url)), self._head_start_s, lambda: connect(next(rivals)))
        try:
            winner = await scope.guard(race.winner)
        finally:
            if scope.error:
                race.abort("The client is closed.")
        self.failures.update({each.url: str(each.error) for each in race.runners if each.url != winner.url})
        if winner.url != self.url:
            self._head_start_s *= 2  # or a near node that gives no session would always beat a far one
        return winner

    def dial_beside(self, old: Connection, url: str) -> Race:
        """Start an attempt for a session that wants to move away from `old`."""
        first = self._connect(url, self._route.next(url))
        self._route.worked(old.tunnel)  # so the next attempt takes the same way
        rivals = cycle([each for each in self._rival_urls(url) if each != old.url] or [url])
        return Race(first, _HEAD_START_S, lambda: self._connect(next(rivals), None))

    def _rival_urls(self, url: str) -> list[str]:
        """Return the URLs for a race's further connections. The same one may lead to another node each time."""
        if not self._shuffle:
            return [url]
        after = self.urls.index(url) + 1
        return self.urls[after:] + self.urls[:after]

    def _connect(self, url: str, tunnel: Tunnel | None) -> Connection:
        rotation = Rotation(shuffle=False) if tunnel else self._rotations[url]  # a proxy's addresses are not the URL's
        connection = Connection(self._host.loop, url, self._host.heartbeat_s, rotation, self.create_socket)
        connection.open(self._tls, tunnel)
        return connection
