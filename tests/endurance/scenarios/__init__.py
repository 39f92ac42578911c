"""The scenarios. Each module lists its functions in `ALL`.

A function yields its rows, and `size(small, full)` picks one of two values.
"""

from collections.abc import Callable
from importlib import import_module
from pkgutil import iter_modules
from typing import Final

from tests.endurance.scenario import Rows, Size

SCENARIOS: Final[dict[str, Callable[[Size], Rows]]] = {
    each.__name__.replace("_", "-"): each
    for module in iter_modules(__path__)
    for each in import_module(f"{__name__}.{module.name}").ALL
}
