"""Warn if a history's `bytes_max` keeps it far below its `limit`."""

from __future__ import annotations

from typing import Final

from wampha.config.schema import Settings
from wampha.config.yaml_document import Document
from wampha.state.stored_event import OVERHEAD_BYTES

_FORMER_LIMIT: Final = 100_000  # the highest `limit` of earlier releases


def report(document: Document, settings: Settings) -> None:
    """Check the histories with settings that earlier releases lack, so that a working file gets no new warning."""
    for key, realms in (("realms", settings.realms), ("realm_templates", settings.realm_templates)):
        for index, realm in enumerate(realms):
            for at, each in enumerate(realm.history):
                is_new = each.ordered or each.topic_limit or each.age_s or each.limit > _FORMER_LIMIT
                if is_new and (room := each.bytes_max // (OVERHEAD_BYTES + len(each.uri))) < each.limit:
                    document.warn(
                        (key, index, "history", at, "limit"),
                        f"this history holds at most {room} events, because its bytes_max is {each.bytes_max}. Raise "
                        f"bytes_max: an event counts as {OVERHEAD_BYTES} bytes plus its topic, options and payload",
                    )
