"""A path has one meaning: no spelling leaves its section or reaches a longer path through a shorter one."""

from __future__ import annotations

import itertools
from urllib.parse import unquote

import pytest

from tests.support.transports import websocket_request
from tests.support.website import Website
from tests.unit.extensions.web.agent import Agent
from wampha.extensions.web.refusal import Refused
from wampha.extensions.web.server import Routes


def website() -> Website:
    return Website(
        *({"path": path, "type": "proxy", "url": "http://127.0.0.1:3000/v1"} for path in ("/", "/api")),
        *({"path": path, "type": "json", "value": 0} for path in ("/api/private", "/api/a/b")),
    )


REFUSED = r"""
    /api/.. /api/../x /api/x/../../y /api/%2e%2e/x /api/.%2E/x /api/..%2fx /api/..%5cx /api/..\x /api/..;/x /api/..%00/x
    /api//../x /api/./../x /api/x%2fy/../../z /api/;x/../y /api/..# /../x http://example.com/api/../x
    /api//private /api/./private/x /api/x/../private /api/private%2fx /api/private\x /api/private;x /api/private#
    /api/%2e/%70rivate /api/a//b /api/a%2Fb /api/a/x/../b /api//host/private /api/;x%2fy/private
    //api/x /api%2fx /./ws /ws%2f xapi/x ftp://example.com/api ?x
"""
PASSED = r"""
    /@scope%2Fname /projects/group%2Fprivate/files/src%2Fmain.py /queues/%2F/private /x/../y /x/. /x//y //x /x;id=1
    /x/private;id=1 /..x/y../... /.well-known /privateer%2fx /a%2fc /x\y /%252e%252e/x /x?next=../../private#y
"""


@pytest.mark.parametrize("path", REFUSED.split())
def test_an_ambiguous_path_is_refused(agent: Agent, path: str) -> None:
    for request in (f"GET {path} HTTP/1.1\r\nHost: a\r\n\r\n".encode(), websocket_request("wamp.2.json", path)):
        browser = website().connect()
        browser.send(request)
        assert (browser.answer().status, agent.asked) == (400, [])


@pytest.mark.parametrize("below", PASSED.split())
def test_other_paths_pass_unchanged(agent: Agent, below: str) -> None:
    website().connect().send(f"GET /api{below} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
    assert agent.asked[0][1].decode() == f"http://127.0.0.1:3000/v1{below}"


@pytest.mark.parametrize(("path", "status"), [("//staff", 400), ("/x/../staff", 400), ("http://a/staff", 403)])
def test_a_handshake_gets_the_rules_of_the_path_that_it_means(path: str, status: int) -> None:
    staff = {"path": "/staff", "type": "websocket", "origins": ("https://staff.example",)}
    browser = Website({"path": "/", "type": "websocket", "origins": ("*",)}, staff).connect()
    browser.send(websocket_request("wamp.2.json", path, "Origin: https://other.example"))
    assert browser.answer().status == status


def resolved(path: str, habit: tuple[bool, ...]) -> list[str]:
    """Read a path as a server with these habits does."""
    parameters, slash, backslash, dots, merge = habit
    path = "/".join(step.partition(";")[0] if parameters else step for step in path.split("/"))
    for wanted, written, read in ((slash, "%2f", "/"), (backslash, "\\", "/"), (dots, "%2e", ".")):
        path = path.replace(written, read) if wanted else path
    steps: list[str] = []
    for step in path[1:].split("/"):
        if step == "..":
            del steps[-1:]
        elif step != "." and (step or not merge):
            steps.append(unquote(step))
    return steps


@pytest.mark.slow
def test_no_server_resolves_an_accepted_path_to_another_section() -> None:
    routes = Routes({"/api": "api", "/api/p": "private"}, {})
    habits = list(itertools.product((False, True), repeat=5))
    accepted = 0
    for parts in itertools.product(("/", "/..", "/%2e%2e", "/.", "/p", "/x", "%2fp", "%2f..", "\\..", ";"), repeat=4):
        path = "/api/" + "".join(parts).removeprefix("/")
        try:
            found = routes.find(path.encode())
        except Refused:
            continue
        if found is not None and found.resource == "api":
            accepted += 1
            for steps in (resolved(path, habit) for habit in habits):
                assert steps[:1] == ["api"] and steps[1:2] != ["p"], path
    assert accepted > 500
