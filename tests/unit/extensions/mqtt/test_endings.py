"""The status counts only some ends of MQTT connections for each client id."""

from __future__ import annotations

import pytest

from wampha.extensions.mqtt.endings import ending_of
from wampha.extensions.mqtt.wamp_side import ASSIGNED
from wampha.extensions.mqtt.wire.packets import Reason, Refused


@pytest.mark.parametrize(
    ("reason", "client_id", "counted_for"),
    [
        (Reason.KEEP_ALIVE_TIMEOUT, "lamp", "lamp"),
        (Reason.SESSION_TAKEN_OVER, "lamp", "lamp"),
        (Reason.KEEP_ALIVE_TIMEOUT, f"{ASSIGNED}1", ""),
        (Reason.MAXIMUM_CONNECT_TIME, "lamp", ""),
    ],
)
def test_only_the_usual_faults_of_a_named_device_count_for_its_client_id(
    reason: Reason, client_id: str, counted_for: str
) -> None:
    assert ending_of(Refused("ended", reason), client_id).client_id == counted_for
