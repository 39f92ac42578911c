"""Find the copy of Wampha's Python library that belongs to this router.

The library is in no package index, so the router's wheel has it inside (`tools/bundle_library.py`). An installed
`wampha-client` is a separate copy: it may have any version, and may be removed.
"""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Final

_PACKAGE: Final = Path(__file__).parents[3]
_IN_WHEEL: Final = _PACKAGE / "bundled"
_IN_CHECKOUT: Final = _PACKAGE.parent / "clients" / "python" / "src"


def use_own_library() -> None:
    """Make `import wampha_client` find the router's copy."""
    sys.path.insert(0, str(_IN_WHEEL if _IN_WHEEL.is_dir() else _IN_CHECKOUT))
