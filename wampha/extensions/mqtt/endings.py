"""Translate the reason for closing a connection into the client's last packet, and into the router's `Ending`."""

from __future__ import annotations

from typing import Final

from wampha.extensions.mqtt.wamp_side import ASSIGNED
from wampha.extensions.mqtt.wire import writing
from wampha.extensions.mqtt.wire.packets import TEMPORARY, Reason, Refused, Violation
from wampha.routing.sessions.end_reasons import CLIENTS_SILENT, LOGINS_EXPIRED, SESSIONS_REPLACED, Ending, EndReason

LEFT: Final = Ending(EndReason.LEFT)
# Some reason codes exist only for CONNACK or only for DISCONNECT. A temporary cause must not stop reconnects.
_IN_CONNACK: Final = dict.fromkeys(
    (
        *(Reason.SHUTTING_DOWN, Reason.KEEP_ALIVE_TIMEOUT, Reason.SESSION_TAKEN_OVER),
        *(Reason.ADMINISTRATIVE_ACTION, Reason.MAXIMUM_CONNECT_TIME, *TEMPORARY),
    ),
    Reason.SERVER_UNAVAILABLE,
)
_IN_DISCONNECT: Final = {Reason.BAD_CREDENTIALS: Reason.NOT_AUTHORIZED}
_DISRUPTIONS: Final = {
    Reason.KEEP_ALIVE_TIMEOUT: CLIENTS_SILENT,
    Reason.MAXIMUM_CONNECT_TIME: LOGINS_EXPIRED,
    Reason.SESSION_TAKEN_OVER: SESSIONS_REPLACED,
}
# Each device on a mobile network meets these now and then, so a fleet with one login must not be one suspect.
_COUNTED_BY_CLIENT: Final = (Reason.KEEP_ALIVE_TIMEOUT, Reason.SESSION_TAKEN_OVER)


def refusing_connack(version: int, refused: Refused) -> bytes:
    return writing.connack(version, _IN_CONNACK.get(refused.reason, refused.reason))


def disconnect_packet(version: int, refused: Refused) -> bytes:
    return writing.disconnect(version, _IN_DISCONNECT.get(refused.reason, refused.reason))


def ending_of(refused: Refused, client_id: str) -> Ending:
    cause = EndReason.VIOLATION if isinstance(refused, Violation) else EndReason.CUT
    is_counted_by_client = refused.reason in _COUNTED_BY_CLIENT and not client_id.startswith(ASSIGNED)
    return Ending(
        cause,
        f"{refused.reason:#04x}",
        str(refused),
        is_routine=refused.reason is Reason.SHUTTING_DOWN,
        disruption=_DISRUPTIONS.get(refused.reason),
        client_id=client_id if is_counted_by_client else "",
    )
