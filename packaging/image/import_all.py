"""Import every module of Wampha, and every module that its functions import later. Runs inside the finished image.

The image leaves out parts of Python and of the libraries (see assemble.py). The build fails if Wampha needs one.
"""

from __future__ import annotations

import ast
import importlib
import sys
from collections.abc import Iterator
from pathlib import Path

import wampha
from wampha.extensions.uplinks.child.library import use_own_library


def imports(package: Path) -> Iterator[tuple[str, list[str]]]:
    """Yield each module of `package` and each module that it imports, with the names after `from MODULE import`."""
    for file in sorted(package.rglob("*.py")):
        if file.stem != "__main__":  # it would run the command
            name = ".".join(file.relative_to(package.parent).with_suffix("").parts)
            yield name.removeprefix("wampha.bundled.").removesuffix(".__init__"), []
        for node in ast.walk(ast.parse(file.read_bytes())):
            if isinstance(node, ast.Import):
                yield from ((alias.name, []) for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                yield node.module, [alias.name for alias in node.names]


def main() -> None:
    """Exit with one line for each module that cannot be imported."""
    use_own_library()
    failures: dict[str, str] = {}  # error message -> the first module that fails with it
    for module, names in imports(Path(wampha.__file__).parent):
        try:
            found = importlib.import_module(module)
            for name in names:
                if not hasattr(found, name):
                    importlib.import_module(f"{module}.{name}")
        except ImportError as error:
            if error.name not in ("wasmtime", "pytest"):  # for the stage `plugins`, and for an application's tests
                failures.setdefault(str(error), module)
    if failures:
        lines = "".join(f"cannot import {module}: {error}\n" for error, module in failures.items())
        sys.exit(f"{lines}The image must keep these modules. Change the lists in packaging/image/assemble.py.")


if __name__ == "__main__":
    main()
