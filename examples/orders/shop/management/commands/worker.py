"""Run the jobs that confirm orders."""

import asyncio

from django.conf import settings
from django.core.management import BaseCommand
from django.db import close_old_connections, transaction

from wampha_client import Call
from wampha_client.asyncio import Client

from ...models import Order, OutboxMessage


class Command(BaseCommand):
    help = __doc__

    def handle(self, **options: object) -> None:
        asyncio.run(serve())


async def serve() -> None:
    async with Client(settings.WAMPHA_URLS, **settings.WAMPHA_CLIENT) as client:
        client.register("orders.confirm", run_job, invoke="roundrobin", concurrency=4)
        await client.serve()


async def run_job(call: Call) -> None:
    _job, order_id = call.args
    await asyncio.to_thread(confirm, order_id)  # Django refuses queries in the event loop's thread


def confirm(order_id: int) -> None:
    """Confirm an order once, even if its job runs again."""
    close_old_connections()  # Django does this itself only for requests
    with transaction.atomic():
        order = Order.objects.select_for_update().get(pk=order_id)
        if order.is_confirmed:
            return
        order.is_confirmed = True
        order.save()
        OutboxMessage.objects.create(topic="orders.changed", payload=order.describe())
