"""The Python client exchanges data with a real authenticator, and learns the session ids that a node discloses."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from copy import deepcopy
from dataclasses import asdict
from typing import Any

from tests.support.nodes import ALL_RIGHTS, START_S, NodeProcess
from wampha_client import Call, Event
from wampha_client.asyncio import Client


def authenticate(call: Call) -> dict[str, Any]:
    _realm, _authid, details = call.args
    return {"role": ALL_RIGHTS["name"], "extra": {"room": details["authextra"]["room"] + 1}}


async def check(url: str) -> None:
    events: asyncio.Queue[Event] = asyncio.Queue()
    async with Client([url], realm="realm1") as backend:
        backend.register("com.example.authenticate", authenticate)
        backend.register("com.example.who", lambda call: call.caller_session)
        backend.subscribe("com.example.news", events.put_nowait)
        await backend.call("com.example.who")
        async with Client([url], realm="realm1", authid="ann", ticket="any", authextra={"room": 7}) as user:
            session = await user.ready()
            assert session.extra == {"room": 8}
            assert list(asdict(session)) == list(vars(session)) == ["id", "authid", "authrole", "url", "node", "extra"]
            assert deepcopy(session) == session
            assert await user.call("com.example.who") == session.id
            await user.publish("com.example.news")
            assert (await asyncio.wait_for(events.get(), START_S)).publisher_session == session.id


def test_login_data_and_session_ids_reach_the_application(fresh_node: Callable[..., NodeProcess]) -> None:
    permissions = [{**each, "disclose": {"caller": True, "publisher": True}} for each in ALL_RIGHTS["permissions"]]
    node = fresh_node(realms=[{"name": "realm1", "roles": [{**ALL_RIGHTS, "permissions": permissions}]}])
    node.settings["listeners"][0]["auth"]["ticket"] = {"type": "dynamic", "authenticator": "com.example.authenticate"}
    node.launch().wait_until_serving()
    asyncio.run(check(node.url))
