"""Both libraries show an event's first time, and only a relay can state it."""

from __future__ import annotations

import asyncio
import json
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from tests.integration.http_bridge import PATHS, post
from tests.support import mqtt
from tests.support.nodes import START_S
from tests.support.sites import SHIP, Site
from tests.support.wampclient import EVENT, Session
from wampha_client import Event
from wampha_client.asyncio import Client

TOPIC = "log.ship1.sale"
FIRST_MS = 1_700_000_000_123


def stated_by(authid: str) -> dict[str, Any]:
    """Return the options with which an uplink states a first time."""
    return {"x_first_ms": FIRST_MS, "forward_for": [{"session": 1, "authid": authid, "authrole": "uplink"}]}


@pytest.fixture
def hub(tmp_path: Path) -> Iterator[Site]:
    """Return a site that the test must start."""
    site = Site(tmp_path, "hub")
    site.admit(SHIP)
    site.first.settings["listeners"][0]["paths"] = PATHS
    mqtt.accept_mqtt(site.first)
    yield site
    site.tear_down()


def start(site: Site) -> None:
    site.first.launch()
    site.first.wait_until_serving()


def test_the_python_library_shows_it_from_a_history_and_live(hub: Site) -> None:
    start(hub)

    async def read(relay: Session) -> list[datetime | None]:
        events = asyncio.Queue[Event]()
        async with asyncio.timeout(START_S), Client([hub.first.url], realm="realm1") as client:
            await client.subscribe(TOPIC, events.put_nowait, rewind=2).ready()
            relay.publish(TOPIC, **stated_by(SHIP))
            return [(await events.get()).first_time for _ in range(3)]

    with hub.session(SHIP) as relay:
        relay.publish(TOPIC, **stated_by(SHIP))
        relay.publish(TOPIC)
        times = asyncio.run(read(relay))
    first_time = datetime(2023, 11, 14, 22, 13, 20, 123_000, UTC)
    assert times == [first_time, None, first_time]


@pytest.mark.javascript
def test_the_javascript_library_shows_it_from_a_history_and_live(hub: Site) -> None:
    start(hub)
    command = ["node", str(Path(__file__).with_name("first_times.mjs")), hub.first.url, TOPIC, "2"]
    with hub.session(SHIP) as relay:
        relay.publish(TOPIC, **stated_by(SHIP))
        relay.publish(TOPIC)
        with subprocess.Popen(command, stdout=subprocess.PIPE) as program:
            assert program.stdout is not None
            try:
                assert program.stdout.readline() == b"subscribed\n"
                relay.publish(TOPIC, **stated_by(SHIP))
                program.wait(START_S)
            finally:
                program.kill()
            assert json.load(program.stdout) == [FIRST_MS, None, FIRST_MS]


@pytest.mark.parametrize("has_relays", [True, False])
def test_an_ordinary_publisher_cannot_state_it(hub: Site, has_relays: bool) -> None:
    hub.site_role["relay"] = has_relays
    start(hub)
    options = {**stated_by("ann"), "retain": True}
    properties = [("x_first_ms", str(FIRST_MS))]
    mqtt_topic = TOPIC.replace(".", "/")
    with hub.session("bob") as reader:
        subscription = reader.subscribe(TOPIC)
        with hub.session("ann") as publisher:
            publisher.publish(TOPIC, ["options"], **options)
            publisher.call("wamp.session.add_testament", [TOPIC, ["testament"], {}], {"publish_options": options})
        will = mqtt.Message(mqtt_topic, b"will", properties={"user": properties})
        with mqtt.connect(hub.first.port, "device", will=will) as device:
            assert device.publish(mqtt_topic, "properties", qos=1, user=properties) == 0
        assert post(hub.first, "/publish", topic=TOPIC, args=["bridge"], options=options)[0] == 200
        live = [reader.next(EVENT, START_S) for _ in range(5)]
        (page,) = reader.call("wampha.history.resume", [subscription], {"rewind": True})[0]
    assert {each[4][0] for each in live} == {"options", "testament", "will", "properties", "bridge"}
    assert len(page["events"]) == len(live)
    for details in (*(each[3] for each in live), *(each["details"] for each in page["events"])):
        assert "x_first_ms" not in details
