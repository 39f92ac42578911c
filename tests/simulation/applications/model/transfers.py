"""A backend sends large calls to its devices, as for a firmware update."""

from __future__ import annotations

from collections import deque

from twisted.internet.defer import gatherResults

from tests.simulation.applications.model.application import Transfer
from tests.simulation.applications.model.backends import Copy, Task
from tests.simulation.applications.model.client import CALL, Client, spawn
from tests.simulation.applications.model.site import Site
from tests.simulation.applications.model.users import Chatter, Updater, filler

FROM_S = 2


async def send_transfer(site: Site, transfer: Transfer, copies: dict[str, list[Copy]]) -> None:
    if transfer.sender == "updater":
        sender = Updater(site, "updater", 1)
        spawn(sender.run())
    else:
        sender = copies[transfer.sender][0]
    slow, *others = copies["device"]
    slow_down(slow, transfer.link_bytes_per_s)
    activities = [Chatter(sender, "sender").run(), _send(sender, slow, transfer, "slow transfer")]
    activities += [_send(sender, device, transfer, "transfer") for device in others]
    await gatherResults([spawn(activity) for activity in activities])


def slow_down(client: Client, bytes_per_s: int) -> None:
    """Delay the paths to a client, so that TCP's window allows only this rate."""
    network = client.site.network
    delay_s = network.window_bytes / bytes_per_s
    for node in client.site.hosts:
        network.path(node, client.name).delay_s = (delay_s, delay_s)


async def _send(sender: Client, device: Copy, transfer: Transfer, kind: str) -> None:
    unsent = deque(enumerate(sender.site.record.plan(kind) for _ in range(transfer.calls)))
    options = {"timeout": transfer.timeout_s * 1000} if transfer.timeout_s else {}

    async def keep_calling() -> None:
        while unsent:
            number, outcome = unsent.popleft()
            task = Task(f"part{number}", upload=filler(transfer.call_bytes))
            await sender.measure(outcome, sender.ask(CALL, options, f"app.{device.name}", task))

    await sender.sleep(FROM_S)
    await gatherResults([spawn(keep_calling()) for _ in range(transfer.window)])
