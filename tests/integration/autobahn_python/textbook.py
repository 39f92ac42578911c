"""A program as in Autobahn's manual, whose runner runs the event loop: `textbook.py MODULE URL...`."""

import sys
from importlib import import_module
from typing import Any

module = import_module(sys.argv[1])


class Program(module.ApplicationSession):
    def onJoin(self, details: Any) -> None:  # noqa: N802 - Autobahn's name
        print("STEP joined", flush=True)

    def onLeave(self, details: Any) -> None:  # noqa: N802 - Autobahn's name
        print("STEP left", details.reason, flush=True)
        super().onLeave(details)


module.ApplicationRunner(sys.argv[2:] if sys.argv[3:] else sys.argv[2], "realm1").run(Program)
