"""The tested client libraries, each with the transports and serializers that it shares with wampha."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from importlib import metadata
from pathlib import Path
from types import MappingProxyType
from typing import Final

from tests.support import warm

PROGRAMS: Final = Path(__file__).with_name("programs")
MODULES: Final = Path(__file__).parents[1] / "integration/js/node_modules"
_ALL: Final = ("json", "msgpack", "cbor")
_WEBSOCKET: Final = MappingProxyType({"websocket": _ALL})
_BOTH: Final = MappingProxyType({"websocket": _ALL, "rawsocket": _ALL})


@dataclass(frozen=True)
class Library:
    """One library in one environment, and the program that uses it."""

    name: str
    title: str
    package: str  # on PyPI, or on npm if the program is JavaScript
    program: str
    browser: bool = False
    serializers: Mapping[str, tuple[str, ...]] = field(default_factory=lambda: _BOTH)
    by_itself: bool = True  # True if the library reconnects; otherwise its program does
    keeps_open: tuple[str, ...] = ()  # transports on which it ignores the node's close; the node then waits
    cannot: Mapping[str, str] = field(default_factory=dict)  # transport/scenario -> reason to skip it

    def version(self) -> str:
        """Return the installed package's version."""
        if not self.program.endswith(".js"):
            return metadata.version(self.package)
        found: str = json.loads((MODULES / self.package / "package.json").read_text())["version"]
        return found

    @property
    def imports(self) -> tuple[str, ...]:
        """Return the modules to preload for a Python program."""
        return warm.TWISTED_CLIENTS if self.name in ("autobahn_twisted", "autobahn_runner") else warm.ASYNCIO_CLIENTS

    @property
    def command(self) -> tuple[str, ...]:
        """Return the command that runs the program, without its arguments."""
        if not self.program.endswith(".js"):
            return (sys.executable, str(PROGRAMS / self.program), self.name)
        runner = (sys.executable, str(PROGRAMS / "browser.py")) if self.browser else ("node", str(PROGRAMS / "node.js"))
        return (*runner, self.program.removesuffix(".js"))


@dataclass(frozen=True)
class Way:
    """A library over one transport with one serializer."""

    library: Library
    transport: str
    serializer: str

    @property
    def name(self) -> str:
        """Return the name for the command line and for URIs."""
        return f"{self.library.name}_{self.transport}_{self.serializer}"

    def why_not(self, scenario: str) -> str:
        """Return the reason why this library cannot run the scenario, or an empty string."""
        asked = f"{self.transport}/{scenario}"
        return next((why for what, why in self.library.cannot.items() if fnmatchcase(asked, what)), "")


_HALF_DEAF: Final = "Over RawSocket, autobahn-js notices a closed connection only when it sends."
_DEAF: Final = "Over RawSocket, swampyer never notices a closed connection and keeps reading from it."
LIBRARIES: Final = (
    Library("autobahn_twisted", "Autobahn\\|Python, Twisted", "autobahn", "autobahn_component.py"),
    Library(
        "autobahn_runner",
        "Autobahn\\|Python, ApplicationRunner",
        "autobahn",
        "autobahn_runner.py",
        serializers=_WEBSOCKET,
    ),
    Library("autobahn_asyncio", "Autobahn\\|Python, asyncio", "autobahn", "autobahn_component.py"),
    Library(
        "autobahn_js",
        "autobahn-js, Node.js",
        "autobahn",
        "autobahn.js",
        serializers={"websocket": _ALL, "rawsocket": ("json",)},
        cannot={"rawsocket/kill": _HALF_DEAF, "rawsocket/cut": _HALF_DEAF},
    ),
    Library(
        "autobahn_browser",
        "autobahn-js, Chromium",
        "autobahn-browser",
        "autobahn.js",
        browser=True,
        serializers={**_WEBSOCKET, "longpoll": ("json",)},
    ),
    Library("wampy", "wampy.js, Node.js", "wampy", "wampy.js", serializers=_WEBSOCKET),
    Library("wampy_browser", "wampy.js, Chromium", "wampy", "wampy.js", browser=True, serializers=_WEBSOCKET),
    Library(
        "kraftfahrstrasse",
        "kraftfahrstrasse, Node.js",
        "@verkehrsministerium/kraftfahrstrasse",
        "kraftfahrstrasse.js",
        serializers={"websocket": ("json", "msgpack")},
        by_itself=False,
    ),
    Library("xconn", "xconn, asyncio", "xconn", "xconn_asyncio.py", by_itself=False, keeps_open=("rawsocket",)),
    Library("xconn_core", "xconn-core, threads", "xconn-core", "xconn_core_threads.py", by_itself=False),
    Library(
        "swampyer",
        "swampyer, threads",
        "swampyer",
        "swampyer_threads.py",
        cannot={f"rawsocket/{each}": _DEAF for each in ("restart", "rolling", "kill", "pause", "cut", "login")},
    ),
)
WAYS: Final = tuple(
    Way(library, transport, serializer)
    for library in LIBRARIES
    for transport, serializers in library.serializers.items()
    for serializer in serializers
)
# One serializer per transport of a library, in rotation: recovery does not depend on the serializer.
FEW: Final = tuple(
    Way(library, transport, serializers[number % len(serializers)])
    for number, library in enumerate(LIBRARIES)
    for transport, serializers in library.serializers.items()
)
