"""txaio, through which Autobahn uses either Twisted or asyncio.

It creates its functions when a program chooses the framework, so mypy cannot see them.
"""

from importlib import import_module
from typing import Any, Final

txaio: Final[Any] = import_module("txaio")
