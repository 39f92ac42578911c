"""The orders, and the outbox."""

import uuid

from django.core.serializers.json import DjangoJSONEncoder
from django.db import models


class Order(models.Model):
    dish = models.CharField(max_length=100)
    placed_at = models.DateTimeField(auto_now_add=True)
    is_confirmed = models.BooleanField(default=False)

    def describe(self) -> dict[str, object]:
        return {"id": self.pk, "dish": self.dish, "placed_at": self.placed_at, "is_confirmed": self.is_confirmed}


class OutboxMessage(models.Model):
    """An event or job that the router has not acknowledged yet. Create it in the transaction of its cause."""

    key = models.UUIDField(default=uuid.uuid4)  # a restored database would use a row's id again
    topic = models.CharField(max_length=200)
    payload = models.JSONField(encoder=DjangoJSONEncoder)  # converts datetime, Decimal and UUID
