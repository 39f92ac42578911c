"""Requests to the HTTP routes for jobs, in a `World` of `jobs.py`."""

from __future__ import annotations

import json
from typing import Any

from tests.support.jobs import World
from wampha.admin.actions.job_changes import JobChanges
from wampha.admin.http.server import HttpRequest, HttpResponse
from wampha.admin.job_queues import JobQueues
from wampha.admin.lists.job_list import JobList
from wampha.admin.lists.shared_answers import SharedAnswers


def request(
    world: World, path: str, *, node: str = "b", private: bool = True, operator: Any = None, **query: object
) -> tuple[int, Any]:
    """Send a request to a node, and return its status and its JSON or text."""
    at = world[node]
    listing = JobList(at.ledger, at.router, JobQueues(at.ledger, at.router), SharedAnswers(at.clock))
    routes = {**listing.routes(private=private), **JobChanges(at.ledger, at.router).routes()}
    (handler,) = routes[path].values()
    responses: list[HttpResponse] = []
    handler(HttpRequest({name: str(value) for name, value in query.items()}, "", operator=operator), responses.append)
    world.cluster.settle()
    while not responses:
        world.run(0.05)
    (response,) = responses
    if response.status == 200:
        return response.status, json.loads(response.body)
    return response.status, response.body.decode()


def listed(world: World, **options: Any) -> Any:
    return request(world, "/jobs", **options)[1]
