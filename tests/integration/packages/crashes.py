"""Stay logged in, and print each state and error: `crashes.py OPTIONS`."""

from __future__ import annotations

import asyncio
import json
import sys
from contextlib import suppress

from wampha_client import WampError
from wampha_client.asyncio import Client


async def main() -> None:
    client = Client(**json.loads(sys.argv[1]), on_error=lambda error: print(error.uri))
    client.on_state(print)
    with suppress(WampError):
        async with client:
            await client.closed()


asyncio.run(main())
