"""Make the stores of this process pack after a few events, so that small tests reach the packed form."""

from __future__ import annotations

import pytest

from wampha.state import block_list, key_index, queued_events, topic_index


def use_tiny_blocks(monkeypatch: pytest.MonkeyPatch, events: int = 4) -> None:
    monkeypatch.setattr(block_list, "BLOCK_EVENTS", events)
    monkeypatch.setattr(topic_index, "ARRAY_IDS_MAX", 5)
    monkeypatch.setattr(topic_index, "FEW_TOPICS", 2)
    monkeypatch.setattr(key_index, "BUCKET_KEYS", 2)
    monkeypatch.setattr(queued_events, "REMOVED_MAX", 2)
