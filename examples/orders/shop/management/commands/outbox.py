"""Publish the saved events and jobs, oldest first."""

import time

from django.conf import settings
from django.core.management import BaseCommand
from django.db import DatabaseError, close_old_connections

from wampha_client import WampError
from wampha_client.blocking import Client

from ...models import OutboxMessage

POLL_S = 0.1
RETRY_S = 2


class Command(BaseCommand):
    help = __doc__
    requires_system_checks = ()  # they fail while another process holds SQLite's write lock

    def handle(self, **options: object) -> None:
        with Client(settings.WAMPHA_URLS, **settings.WAMPHA_CLIENT) as client:
            while True:
                try:
                    publish_all(client)
                    time.sleep(POLL_S)
                except (WampError, DatabaseError) as error:
                    self.stderr.write(f"The outbox keeps its oldest message, and tries again: {error}")
                    close_old_connections()
                    time.sleep(RETRY_S)


def publish_all(client: Client) -> None:
    """Empty the outbox. Open no transaction here, because the views would then wait for the router."""
    while message := OutboxMessage.objects.order_by("id").first():
        client.publish(message.topic, message.payload, key=str(message.key))
        message.delete()  # after a crash before this line, the router recognizes the repeated key
