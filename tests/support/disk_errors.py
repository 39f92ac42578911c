"""Let the lookup of one file fail, as on a broken disk or in another user's private directory."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from unittest.mock import patch


@contextmanager
def failing_stat(file: Path, code: int) -> Iterator[None]:
    """Make `os.stat` of the file raise OSError with this error number."""
    real_stat = os.stat

    def stat(path: Any, **options: Any) -> os.stat_result:
        if str(path) == str(file):
            raise OSError(code, os.strerror(code), str(file))
        return real_stat(path, **options)

    with patch.object(os, "stat", stat):
        yield
