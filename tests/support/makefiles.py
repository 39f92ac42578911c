"""Read the Makefile and the files that it includes."""

from __future__ import annotations

import re
from functools import cache

from tests.support.releases import ROOT


@cache
def makefiles() -> str:
    """Return the text of the Makefile, followed by that of each included file."""
    text = (ROOT / "Makefile").read_text()
    included = re.findall(r"^include (\S+)$", text, re.MULTILINE)
    return text + "".join((ROOT / name).read_text() for name in included)


def has_target(name: str) -> bool:
    return re.search(rf"^{re.escape(name)}:", makefiles(), re.MULTILINE) is not None
