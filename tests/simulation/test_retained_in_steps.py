"""A new subscriber gets more retained events than its queue holds, before anything else (rule 616)."""

from __future__ import annotations

import pytest

from tests.simulation.file_site import FileSite, realm
from tests.support.wampclient import EVENT, SUBSCRIBE
from wampha.limits import KIB

TOPICS = 30
OPTIONS = {"match": "prefix", "get_retained": True}


def filled() -> FileSite:
    limits = dict.fromkeys(("client_queue_bytes_max", "message_bytes_max"), 64 * KIB)
    site = FileSite(limits=limits, realms=[realm(resumable_sessions={})])
    publisher = site.join(serializer="cbor")
    for number in range(TOPICS):
        publisher.publish(f"meter.{number}", [number, {1: "x" * 20_000}], retain=True)
    return site


@pytest.mark.parametrize("is_resumable", [False, True])
def test_they_precede_live_events_and_later_answers(is_resumable: bool) -> None:
    with filled() as site:
        viewer = site.join(details={"resumable": is_resumable})
        subscription = viewer.subscribe("meter.", **OPTIONS)
        viewer.publish("meter.0", ["live"], exclude_me=False)
        viewer.unsubscribe(subscription)
        assert [event[4][0] for event in viewer.inbox] == [*range(TOPICS), "live"]


def test_a_session_that_resumes_learns_that_it_lacks_some() -> None:
    with filled() as site:
        viewer = site.join(details={"resumable": True})
        viewer.start(SUBSCRIBE, OPTIONS, "meter.")
        viewer.next(EVENT)
        viewer.close()
        site.run(0.1)
        details = {"resumable": True, "resume-session": viewer.id, "resume-token": viewer.welcome["resume_token"]}
        resumed = site.join(details=details)
        assert resumed.welcome["x_gap"]["sent"] == 1 + TOPICS
