"""Run Wampha's Crossbar.io commands as `python -m crossbar`.

This module shares no file with Crossbar.io's package. An import never gets this module: it gets a directory named
`crossbar` from anywhere on `sys.path`, or fails. Python itself would prefer this file to a directory without
`__init__.py`.
"""

import os
import sys
from importlib.machinery import PathFinder
from importlib.util import module_from_spec


def _import_directory() -> None:
    others = [each for each in sys.path if not os.path.isfile(os.path.join(each, "crossbar.py"))]
    spec = PathFinder.find_spec("crossbar", others)
    if spec is None or spec.submodule_search_locations is None:  # programs import it to detect Crossbar.io
        raise ModuleNotFoundError(
            "No module named 'crossbar'; Wampha provides only `python -m crossbar`", name="crossbar"
        )
    module = sys.modules["crossbar"] = module_from_spec(spec)
    if spec.loader is not None:
        spec.loader.exec_module(module)


if __name__ == "__main__":
    from wampha.cli import main

    main(prog_name="crossbar")
else:
    _import_directory()
