"""Load a user's object by the names in the configuration. This module imports only the standard library."""

from __future__ import annotations

import importlib
import importlib.util
import os
import sys
from typing import Any


class CannotLoad(Exception):
    """A configured module, file or object is missing or unusable."""


def load_object(module: str | None, name: str, *, file: str | None = None) -> Any:
    """Return the object `name` from a module or a file. Exceptions from the module's own code propagate."""
    found = _import_file(file) if file is not None else _import(str(module))
    source = file or module
    for part in name.split("."):
        try:
            found = getattr(found, part)
        except AttributeError:
            raise CannotLoad(f"{source!r} has no attribute {name!r}") from None
    return found


def _import(module: str) -> Any:
    try:
        return importlib.import_module(module)
    except ModuleNotFoundError as error:
        if error.name is None or not f"{module}.".startswith(f"{error.name}."):
            raise  # the module exists, but one of its imports is missing
        prefixes = (sys.prefix, sys.base_prefix)
        directories = ", ".join(repr(entry) for entry in sys.path if entry and not entry.startswith(prefixes))
        raise CannotLoad(
            f"cannot find module {error.name!r} in {directories} or the packages of {sys.prefix}"
        ) from None


def _import_file(file: str) -> Any:
    directory, name = os.path.split(os.path.abspath(file))
    if not os.path.isfile(file):
        raise CannotLoad(f"file {file!r} does not exist")
    sys.path.insert(0, directory)
    spec = importlib.util.spec_from_file_location(os.path.splitext(name)[0].replace("-", "_"), file)
    if spec is None or spec.loader is None:
        raise CannotLoad(f"{file!r} is not a Python file")
    module = importlib.util.module_from_spec(spec)
    sys.modules[spec.name] = module
    spec.loader.exec_module(module)
    return module
