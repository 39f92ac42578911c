"""The process of one uplink. It gets its settings as one line on standard input, and stops after SIGTERM."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys

from wampha.extensions.uplinks.child.plan import Plan
from wampha.extensions.uplinks.child.status import Status
from wampha.extensions.uplinks.child.uplink import Uplink


def main() -> None:
    logging.getLogger("wampha_client").setLevel(logging.ERROR)  # the status has each outage
    asyncio.run(_run(Plan.read(sys.stdin.readline())))


async def _run(plan: Plan) -> None:
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    status = Status()
    async with asyncio.TaskGroup() as tasks:
        reporting = tasks.create_task(status.run())
        await Uplink(plan, status, os.environ["WAMPHA_SOCKET"]).run(stop)
        reporting.cancel()
