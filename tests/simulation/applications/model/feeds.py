"""A camera streams one live feed to several viewers, of which one has a slow link."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import suppress

from twisted.internet.defer import DeferredQueue, DeferredSemaphore

from tests.simulation.applications.model.application import FEED_URI, REGISTERING_S, Feed
from tests.simulation.applications.model.backends import Copy
from tests.simulation.applications.model.client import CALL, Client, Failed, spawn
from tests.simulation.applications.model.package import start_package
from tests.simulation.applications.model.site import BACKEND_PORT, Site
from tests.simulation.applications.model.transfers import slow_down
from tests.simulation.applications.model.users import WATCHED_S, filler

END_S = WATCHED_S - 1  # handlers must end before the run, because the garbage collector cannot close a waiting one


class FrameQueue:
    """The frames that wait for one viewer's handler. A full queue blocks the producer, as `asyncio.Queue` does."""

    def __init__(self, size: int) -> None:
        self._frames: DeferredQueue[str] = DeferredQueue()
        self._places = DeferredSemaphore(size)

    async def put(self, frame: str) -> None:
        await self._places.acquire()
        self._frames.put(frame)

    async def get(self) -> str:
        frame = await self._frames.get()
        self._places.release()
        return frame

    def close(self) -> None:
        """Unblock a producer that waits for a place, and a handler that waits for a frame."""
        self._frames.put("")
        if self._places.waiting:
            self._places.release()


class Camera(Copy):
    """A backend with the client library. One producer fills the queues of all viewers."""

    def __init__(self, site: Site, service: str, number: int) -> None:
        super().__init__(site, service, number)
        self._queues: list[FrameQueue] = []
        self._feed = site.application.feed

    async def run(self) -> None:
        registration = start_package(self, next(self._homes)).register(FEED_URI, self._watch)
        await registration.ready()
        self.has_registered = True
        await self.sleep(REGISTERING_S)  # the site's time begins when it opens
        self.reactor.callLater(END_S - self.site.now(), self._close_all)
        while self.site.now() < END_S:
            await self._produce()
            await self.sleep(1 / self._feed.frames_per_s)

    def _close_all(self) -> None:
        queues = self._queues
        self._queues = []
        for queue in queues:
            queue.close()

    async def _produce(self) -> None:
        for queue in list(self._queues):
            if queue in self._queues:  # its viewer may have left while an earlier queue was full
                await queue.put(filler(self._feed.frame_bytes))

    async def _watch(self, _: object) -> AsyncIterator[str]:
        self.site.record.invocations[self.name] += 1
        queue = FrameQueue(self._feed.queue_frames)
        self._queues.append(queue)
        try:
            while self.site.now() < END_S:
                yield await queue.get()
        finally:
            if queue in self._queues:
                self._queues.remove(queue)
                queue.close()


class SlowViewer(Client):
    """A viewer whose link is too slow for the feed. No router can serve it, so it has no outcomes."""

    def __init__(self, site: Site, feed: Feed) -> None:
        super().__init__(site, "slow_viewer", site.application.seed // 2)
        self._feed = feed

    def on_progress(self) -> None:
        pass

    async def run(self) -> None:
        """Start to watch. The run does not wait for this viewer."""
        spawn(self._follow())

    async def _follow(self) -> None:
        with suppress(Failed):
            await self.join(BACKEND_PORT)
            slow_down(self, self._feed.link_bytes_per_s)
            await self.ask(CALL, {"receive_progress": True}, FEED_URI)
