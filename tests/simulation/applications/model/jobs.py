"""The publisher and the workers of a job queue. A job has passed when a handler has reached its end."""

from __future__ import annotations

import math
import random

from twisted.internet.defer import Deferred, gatherResults

from tests.simulation.applications.model.application import CRASH, Jobs
from tests.simulation.applications.model.backends import Copy, Invocation
from tests.simulation.applications.model.client import Client, Failed, spawn
from tests.simulation.applications.model.package import start_package
from tests.simulation.applications.model.site import Site
from wampha_client import Call, WampError

HANG_S = 3600
HOPELESS = ("hangs", "fails")  # a job with such trouble never passes


class Job:
    """The runs of one job, at all workers."""

    def __init__(self, site: Site, trouble: str) -> None:
        self._site = site
        self._trouble = trouble
        self._runs = 0
        self._needless_until_s = -math.inf
        self._once = site.record.plan("job without needless run")
        self._once.error = None
        self.finished: Deferred[None] = Deferred()

    async def run(self, worker: Worker, number: int) -> None:
        """Run the handler. That is needless after the job's end, and beside a run that is within its timeout."""
        timeout_s = self._site.application.jobs.timeout_s
        if self._site.now() < self._needless_until_s:
            self._once.error = "repeated"
        due_s = self._site.now() + timeout_s
        self._needless_until_s = due_s
        self._runs += 1
        trouble = self._trouble.removesuffix("_once") if self._runs == 1 else self._trouble
        extra_s = {"hangs": HANG_S, "overruns": 1.5 * timeout_s}.get(trouble, 0)
        try:
            await worker.work(number, CRASH if trouble == "fails" else None, extra_s)
        finally:
            self._needless_until_s = -math.inf
        if self._site.now() < due_s:
            self._needless_until_s = math.inf
        if not self.finished.called:
            self.finished.callback(None)


class Worker(Copy):
    """A copy that runs jobs, with the client package or as a plain callee."""

    def __init__(self, site: Site, service: str, number: int) -> None:
        super().__init__(site, service, number)
        self.jobs: list[Job] = []  # the publisher sets them

    async def run(self) -> None:
        library = self.site.application.jobs.library
        if library == "plain":
            await super().run()
            return
        registration = start_package(self, next(self._homes)).register(
            "app.job",
            self._run_in_package,
            invoke=self._backend.invoke,
            concurrency=self._backend.concurrency or None,
            cancelable=library == "cancelable",
        )
        await registration.ready()
        self.has_registered = True

    async def _register_all(self) -> None:
        await self._register("app.job", self._run_job)

    async def _run_job(self, call: Invocation | Call) -> None:
        _, number = call.args
        await self.jobs[number].run(self, number)

    async def _run_in_package(self, call: Call) -> None:
        self.site.record.invocations[self.name] += 1
        try:
            await self._run_job(call)
        except Failed as error:
            raise WampError(str(error)) from None


class Publisher(Client):
    """A web application that publishes the jobs with the client package."""

    def __init__(self, site: Site, jobs: Jobs, workers: list[Worker]) -> None:
        super().__init__(site, "publisher", 0)
        self._plan = jobs
        early = range(max(jobs.troubled, jobs.count // 3))  # so that later jobs meet the consequences
        self._troubled = set(random.Random(site.application.seed).sample(early, jobs.troubled))
        self._jobs = [Job(site, jobs.trouble if number in self._troubled else "none") for number in range(jobs.count)]
        for worker in workers:
            worker.jobs = self._jobs
        self._package = start_package(self, site.application.seed)

    async def run(self) -> None:
        await gatherResults([spawn(self._submit(number)) for number in range(self._plan.count)])

    async def _submit(self, number: int) -> None:
        is_troubled = number in self._troubled
        publication = self.site.record.plan("job publish")
        outcome = self.site.record.plan("troubled job" if is_troubled else "job")
        if number < self._plan.early:
            await self.sleep(self._plan.from_s * number / self._plan.early)
        else:
            await self.sleep(self._plan.from_s + self._plan.over_s * number / self._plan.count)
        finished = spawn(self.measure(outcome, self._jobs[number].finished))
        await self.measure(publication, self._publish(number))
        if not (is_troubled and self._plan.trouble in HOPELESS):
            await finished

    async def _publish(self, number: int) -> None:
        try:
            await self._package.publish("app.jobs", number)
        except WampError as error:
            raise Failed(error.uri) from None
