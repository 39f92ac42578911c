"""The first tier's real clusters. They need only Python, and their tests assert no duration."""

from __future__ import annotations

from tests.integration.conftest import fresh_cluster

__all__ = ["fresh_cluster"]
