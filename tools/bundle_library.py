"""Put the part of the Python library that uplinks need into the router's wheel. setup.cfg names this build step.

The library is in no package index, so the router cannot list it as a dependency. The copy is below `wampha/bundled/`,
where it cannot clash with a `wampha-client` that an application installs.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from setuptools.command.build_py import build_py

_SOURCE: Final = Path("clients/python/src/wampha_client")
_TARGET: Final = Path("wampha/bundled/wampha_client")
_PUBLIC_MODULES: Final = ("asyncio.py", "relay.py")


class BuildWithLibrary(build_py):
    def run(self) -> None:
        super().run()
        if self.editable_mode:  # an uplink then uses the checkout's library
            return
        target = Path(self.build_lib) / _TARGET
        self.mkpath(str(target))
        for module in (*_SOURCE.glob("_*.py"), *(_SOURCE / name for name in _PUBLIC_MODULES)):
            self.copy_file(str(module), str(target / module.name))
