"""A WAMP router whose nodes form a cluster that clients see as one router. README.md is the map of its packages."""

import sys
from importlib.machinery import ModuleSpec

__version__ = "0.15.0"


class _MissingModules:
    """Python's last finder of modules. It loads the table of former names only when one of our modules is missing."""

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if not name.startswith("wampha."):
            return None
        from wampha.compat_modules import FORMER_NAMES  # noqa: PLC0415 - most processes never need the table

        return FORMER_NAMES.find_spec(name)


sys.meta_path.append(_MissingModules())
