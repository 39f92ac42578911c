"""Convert an MQTT publisher's JSON for a hub that does not know the form of `wampha/messages/json_bytes.py`."""

from __future__ import annotations

from wampha.messages.json_bytes import JSON_BYTES
from wampha.messages.payload import Payload
from wampha.messages.values import CBOR, JSON
from wampha_client.relay import Publication, RelaySession, unpack


def for_target(target: RelaySession, publication: Publication) -> Publication:
    """Return the publication in a form that the target's router accepts.

    The own site's router always knows the form. So only a payload from that router is converted, which has checked it.
    """
    if JSON_BYTES not in publication.options or target.takes_json_bytes:
        return publication
    (text,), _ = unpack(publication.payload)
    converted = Payload(CBOR, 1, Payload(JSON, 1, text).data_in(CBOR))
    options = {name: value for name, value in publication.options.items() if name != JSON_BYTES}
    return Publication(publication.topic, options, converted.as_list())
