"""Payloads like those of real applications. A flat string hides the cost of nesting and of binary values."""

from __future__ import annotations

import random
from typing import Any


def orders(count: int) -> list[dict[str, Any]]:
    """Return a list of nested records. Each has about 250 bytes in JSON."""
    return [_order(number) for number in range(count)]


def _order(number: int) -> dict[str, Any]:
    customer = {"name": f"Customer {number}", "city": "Zürich", "vip": number % 2 == 0}
    items = [{"sku": f"A-{number}-{count}", "count": count, "price": 4.45 * count} for count in (1, 2, 3)]
    total = 19.95 + number
    return {"id": 1000 + number, "state": "paid", "total": total, "customer": customer, "items": items, "note": None}


def photo(size: int) -> dict[str, Any]:
    """Return a record with `size` random bytes."""
    return {"name": "photo.jpg", "data": random.Random(size).randbytes(size)}
